"""`site.yaml` of a machine: what it accepts, and what it refuses with the field and the remedy."""

from pathlib import Path

import pytest
import yaml
from typer.testing import CliRunner

from fedjob.jobfile import JobFileError
from fedjob.jobfile.load import text_of
from fedjob_site import config
from fedjob_site.cli.commands import app

HOME = Path("/home/fedjob/.local/state/fedjob-site")
TEXT = """\
# Klinikum Süd
engine: Podman
gpus: [0, 1]
data:
  - {name: scans, path: /srv/scans}
policy:
  rules:
    - name: trial
      images: [{repository: registry.example/trial}]
"""


def parse(text):
    return config.parse(text, "site.yaml", HOME)


def test_a_path_becomes_a_claim_and_the_site_always_keeps_state_audit_logs_and_outputs():
    found = parse(TEXT)
    assert found.claims[found.policy.data[0].claim] == Path("/srv/scans")
    assert found.own_claims == {name: HOME / "jobs" / name for name in ("state", "audit", "outputs")}
    assert found.file.gpus == ("0", "1")


def test_a_path_may_start_in_the_home_directory(monkeypatch):
    monkeypatch.setenv("HOME", "/home/fedjob")
    assert parse(TEXT.replace("/srv", "~")).data_folders == {"scans": Path("/home/fedjob/scans")}


@pytest.mark.parametrize(
    "content",
    [
        TEXT.replace("\n", "\r\n").encode("utf-8-sig"),
        f"---\n{TEXT}...\n".encode(),
        f"{TEXT}proxy:\nsecrets:\n".encode(),
        TEXT.rstrip().encode(),
    ],
    ids=["notepad", "markers", "empty sections", "no last line break"],
)
def test_a_file_as_editors_save_it_gives_the_same_settings(tmp_path, content):
    (tmp_path / "site.yaml").write_bytes(content)
    assert parse(text_of(tmp_path / "site.yaml")) == parse(TEXT)


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        (TEXT, "", "engine: Podman"),
        ("engine: Podman", "engine: podman", "engine"),
        ("name: trial", "name: trial\n      data: [scan]", "scan has no folder"),
        ("engine: Podman\ngpus: [0, 1]", "engine: Slurm\nslurm: {memory: 4000}", "with a unit"),
        ("gpus: [0, 1]", "environment: {PATH: '/opt/bin:$PATH'}", "every folder in full"),
        ("gpus: [0, 1]", "environment: {APPTAINER_BIND: /home}", "withholds this one"),
        ("gpus: [0, 1]", "environment: {a=b: c}", "letters, digits"),
        ("gpus: [0, 1]", "caBundle: [a]", "caBundle"),
        ("gpus: [0, 1]", "proxy: {url: proxy.example}", "HOST:PORT"),
        ("gpus: [0, 1]", "gpus: [all]", "nvidia-smi -L"),
        ("gpus: [0, 1]", "networkPolicy: {hubCIDRs: [5]}", "hubCIDRs"),
        ("gpus: [0, 1]", "gpu: [0, 1]", "gpus"),
        ("gpus: [0, 1]", "gpus: [0, 0]", "each GPU once"),
        ("gpus: [0, 1]", "slurm: {partition: gpu}", "section slurm"),
        ("engine: Podman", "engine: Slurm", "set slurm.gpus"),
        ("/srv/scans", "scans", "absolute path"),
        ("/srv/scans", '"/srv/a,readonly=false"', "absolute path"),
        ("path: /srv/scans", "claim: scans", "scans has no folder"),
        ("path: /srv/scans", "path: /srv/scans, budgett: x", "budgett"),
        ("path: /srv/scans", "path: /srv/scans, readOnly: false", "always read-only"),
        ("path: /srv/scans", "path: /srv/scans, runAsUser: 5", "runAsUser"),
        ("policy:", "policy:\n  pods: {gpuRuntimeClassName: nvidia}", "gpuRuntimeClassName: not supported with"),
        ("policy:", "policy:\n  pods: {tolerations: [{key: sku}]}", "tolerations: not supported with"),
        ("policy:", "policy:\n  pods: {runtimeClassName: kata}", "runtimeClassName: not supported with engine: Podman"),
        ("policy:", "policy:\n  peers: {namespaces: [a]}", "namespaces: not supported"),
        ("policy:", "policy:\n  limits: {pod: {queueNames: [a]}}", "queueNames: not supported"),
        ("name: trial", "name: trial\n      secrets: [token]", "token has no folder"),
        ("gpus: [0, 1]", "networkPolicy: {hubCIDRs: [hub.example]}", "a block of addresses"),
    ],
)
def test_a_mistake_is_named(old, new, message):
    with pytest.raises(JobFileError, match=message):
        parse(TEXT.replace(old, new))


def test_data_that_contains_the_sites_keys_is_found_through_links(tmp_path):
    home = tmp_path / "home" / "site"
    home.mkdir(parents=True)
    (tmp_path / "scans").symlink_to(tmp_path / "home")
    found = config.parse(TEXT.replace("/srv", str(tmp_path)), "site.yaml", home)
    [overlap] = config.find_overlaps(found, home)
    assert "overlaps the site's keys" in overlap


def test_data_within_data_with_a_budget_would_escape_that_budget():
    text = TEXT.replace(
        "policy:", "  - {name: ct, path: /srv/scans/ct, budget: b}\npolicy:\n  budgets: [{name: b, epsilon: 1}]"
    )
    [overlap] = config.find_overlaps(parse(text), HOME)
    assert "another budget" in overlap


def test_the_help_of_the_command_shows_flags_without_a_value():
    shown = CliRunner().invoke(app, ["join", "--help"]).output
    assert "--start" in shown
    assert "<bool>" not in shown


def test_a_folder_of_files_may_not_contain_a_database(tmp_path):
    database = {"name": "omop", "path": "/srv/exports/omop", "database": {"url": "sqlite:///omop.db"}}
    document = {
        "engine": "Podman",
        "policy": {"rules": []},
        "data": [database, {"name": "all", "path": "/srv/exports"}],
    }
    [overlap] = config.find_overlaps(parse(yaml.safe_dump(document)), HOME)
    assert "has the database of data omop" in overlap

    # A folder whose file system may hang is not touched, so the link in it stays unseen.
    (tmp_path / "omop.db").symlink_to("/srv/exports/omop.db")
    database["path"] = str(tmp_path)
    linked = parse(yaml.safe_dump(document))
    assert list(config.find_overlaps(linked, HOME)) == [overlap]
    assert not list(config.find_overlaps(linked, HOME, {tmp_path: tmp_path}))
