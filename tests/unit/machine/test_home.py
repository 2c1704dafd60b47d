"""What a machine stores: the format of its state, its systemd unit, and the cleanup of old folders."""

import asyncio
import contextlib
import json
import shutil
import sqlite3
import subprocess
import time
from types import SimpleNamespace

import pytest

from fedjob.errors import StateError
from fedjob_operator import names
from fedjob_site import config, folders, systemd
from fedjob_site.home import NAMESPACE, Home
from fedjob_site.launcher import cleanup
from fedjob_site.store.database import FORMAT, Database

DAY = 86_400
INHERITED = {"PATH": '/opt/my "tools":/usr/bin', "https_proxy": "http://ward\\nurse:p%40@proxy:1"}


def test_a_newer_store_is_refused_unchanged(tmp_path):
    path = tmp_path / "site.db"
    Database(path).close()
    with contextlib.closing(sqlite3.connect(path)) as connection:
        assert connection.execute("PRAGMA user_version").fetchone() == (FORMAT,) == (1,)
        connection.execute("PRAGMA user_version = 2")
    before = path.read_bytes()
    with pytest.raises(StateError, match=r"site\.db.*2"):
        Database(path)
    assert path.read_bytes() == before


def test_a_damaged_store_is_named(tmp_path):
    (tmp_path / "site.db").write_text("not a database" * 100)
    with pytest.raises(StateError, match=r"site\.db: file is not a database"):
        Database(tmp_path / "site.db")


@pytest.mark.integration
@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="needs systemd-analyze: hack/packages systemd")
def test_systemd_accepts_the_unit(tmp_path):
    text = systemd.describe_unit(Home(tmp_path / "a $site"), {"TOKEN": "secret", "PYTHONPATH": "/opt"}, INHERITED)
    (unit := tmp_path / "fedjob-site.service").write_text(text)
    done = subprocess.run(["systemd-analyze", "verify", unit], capture_output=True, text=True, check=False)
    assert (done.returncode, [line for line in done.stderr.splitlines() if "fedjob" in line]) == (0, [])
    assert "secret" not in text


def test_the_variables_of_an_earlier_unit_stay_until_the_settings_replace_them(tmp_path, monkeypatch):
    def write(**environment):
        settings = config.parse(json.dumps({"engine": "Podman", "environment": environment}), "site.yaml", home.path)
        return systemd.write_unit(home, settings), systemd.find_inherited(home, settings)

    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    home = Home(tmp_path / "site")
    assert write() == write(https_proxy="http://other:1") == (False, {})
    unit = systemd.name_unit_file(home)
    earlier = r"""Environment="PATH=/opt/my \"tools\":/usr/bin"
Environment="https_proxy=http://ward\\nurse:p%%40@proxy:1"
"""
    unit.write_text(unit.read_text().replace("Restart=", f"{earlier}Restart="))
    assert write() == (False, INHERITED)
    assert write(https_proxy="", PYTHONPATH="/opt") == (True, {"PATH": INHERITED["PATH"]})
    assert 'Environment="PYTHONPATH=/opt"' in unit.read_text()
    assert write() == (True, {"PATH": INHERITED["PATH"]})


def test_only_the_state_and_logs_of_long_deleted_jobs_are_cleaned_up(tmp_path):
    home = Home(tmp_path / "site")
    home.create()
    settings = config.parse("engine: Podman", "site.yaml", home.path)
    present, deleted = (settings.state_folder / name / "kept" for name in ("fj-present", "fj-deleted"))
    never = [settings.state_folder / names.PRIVACY_FOLDER / "spent", settings.audit_folder / "fj-deleted" / "log"]
    never += [settings.claims["outputs"] / "fj-deleted" / "model", tmp_path / "data" / "scan"]
    logs = [home.logs / job / "run.log" for job in ("present", "deleted")]
    for path in (present, deleted, *never, *logs):
        path.parent.mkdir(parents=True)
        path.touch()
    deleted.with_name("link").symlink_to(tmp_path / "data")
    deleted.parent.chmod(0o500)
    metadata = {"name": "fj-present", "namespace": NAMESPACE, "labels": {names.JOB_LABEL: "present"}}

    with contextlib.closing(Database(home.database_file)) as database:
        database.apply({"apiVersion": names.API_VERSION, "kind": names.SITE_JOB.name, "metadata": metadata, "spec": {}})
        machine = SimpleNamespace(config=settings, home=home, database=database)
        for days, is_left in ((0, True), (13, True), (15, False)):
            asyncio.run(cleanup.clean(machine, time.time() + days * DAY))
            assert (deleted.exists(), logs[1].exists()) == (is_left, is_left)
    assert all(path.exists() for path in (present, logs[0], *never))


def test_the_state_of_complete_jobs_is_cleaned_up_unless_it_has_the_only_copy_of_a_model(tmp_path):
    home = Home(tmp_path / "site")
    home.create()
    settings = config.parse("engine: Podman", "site.yaml", home.path)
    failed = {names.ENDED_ANNOTATION: "true"}
    complete = {**failed, names.COMPLETE_ANNOTATION: "true"}
    private = {"workflow": {"type": "Swarm", "options": {"publish": False}}}
    site_jobs = {"fj-complete": (complete, {}), "fj-failed": (failed, {}), "fj-private": (complete, private)}
    for name in (*site_jobs, "fj-never-seen"):
        (held := settings.state_folder / name / "code" / "held").mkdir(parents=True)
        (held / "digest").touch()

    with contextlib.closing(Database(home.database_file)) as database:
        for name, (marks, spec) in site_jobs.items():
            metadata = {"name": name, "namespace": NAMESPACE, "annotations": marks}
            database.apply({"apiVersion": names.API_VERSION, "kind": "SiteJob", "metadata": metadata, "spec": spec})
        machine = SimpleNamespace(config=settings, home=home, database=database)
        for days, left in ((0, 4), (13, 4), (15, 3), (400, 3)):
            asyncio.run(cleanup.clean(machine, time.time() + days * DAY))
            assert len(list(settings.state_folder.iterdir())) == left
    assert not (settings.state_folder / "fj-complete").exists()


def test_personal_weights_stay_after_their_job_is_deleted(tmp_path):
    home = Home(tmp_path / "site")
    home.create()
    settings = config.parse("engine: Podman", "site.yaml", home.path)
    specs = {"fj-shared": {"exchange": {}}, "fj-personal": {"exchange": {"include": ["!head.*"]}}}
    with contextlib.closing(Database(home.database_file)) as database:
        for name, spec in specs.items():
            (folder := settings.state_folder / name / "code").mkdir(parents=True)
            (folder / "keep-000003-000-digest").touch()
            metadata = {"name": name, "namespace": NAMESPACE}
            database.apply({"apiVersion": names.API_VERSION, "kind": "SiteJob", "metadata": metadata, "spec": spec})
        machine = SimpleNamespace(config=settings, home=home, database=database)
        asyncio.run(cleanup.clean(machine, time.time()))
        for site_job in database.select(names.SITE_JOB.name, NAMESPACE):
            database.remove(site_job)
        for days in (0, 15):
            asyncio.run(cleanup.clean(machine, time.time() + days * DAY))
    assert [path.name for path in settings.state_folder.iterdir()] == ["fj-personal"]


@pytest.mark.security
def test_no_mount_is_prepared_through_a_link_that_a_script_has_left(tmp_path):
    (tmp_path / "state").mkdir()
    (tmp_path / "state" / "job").symlink_to(tmp_path)
    (tmp_path / "key").write_text("private")
    (tmp_path / "state" / "message").symlink_to(tmp_path / "key")
    with pytest.raises(OSError, match="job"):
        folders.make_below(tmp_path / "state", "job/work")
    assert not (tmp_path / "work").exists()
    assert folders.read_end(tmp_path / "state" / "message", 100) == b""
