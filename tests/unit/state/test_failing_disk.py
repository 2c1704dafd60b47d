"""A file about which the disk cannot tell is not taken for a missing one."""

import errno
import os
import sys
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from fedjob.base import files
from fedjob.client.outbound import kept_state
from fedjob.cluster.downloads import list_models
from fedjob.cluster.sites import audit_files, audit_logs
from fedjob.cluster.volumes import volume_archive
from fedjob.privacy.differential_privacy.site.noised_updates import NoisedUpdates
from fedjob.privacy.secure_aggregation.site.frozen_updates import FrozenUpdates
from fedjob.server import cleanup, final_model
from fedjob.server.state import checkpoint, journal, sent_tasks
from fedjob_site.launcher import cleanup as site_cleanup
from fedjob_site.launcher import supervisor
from fedjob_site.launcher.supervised import Supervised

IO_ERROR = os.strerror(errno.EIO)


@contextmanager
def failing(path, code=errno.EIO):
    """Make looking at a path and listing it fail."""

    def guard(call):
        def guarded(target=".", *args, **options):
            if not isinstance(target, int) and Path(target).absolute() == path:
                raise OSError(code, os.strerror(code), str(path))
            return call(target, *args, **options)

        return guarded

    with patch.multiple(os, **{name: guard(getattr(os, name)) for name in ("stat", "lstat", "scandir", "listdir")}):
        yield


def create(path):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.touch()
    return path


@pytest.mark.parametrize("look_up", [files.exists, files.is_file, files.is_dir])
def test_only_what_is_missing_is_absent(look_up, tmp_path):
    file = create(tmp_path / "file")
    (tmp_path / "loop").symlink_to("loop")
    for path in (tmp_path, file, file / "below", tmp_path / "missing", tmp_path / "loop", tmp_path / "a\0"):
        assert look_up(path) == getattr(path, look_up.__name__)()
    for code in (errno.EIO, errno.ESTALE, errno.EACCES):
        with failing(file, code), pytest.raises(OSError, match=os.strerror(code)):
            look_up(file)


@pytest.mark.parametrize("pattern", ["*", "a*", "a*a", "a*b", "*/x", "*/*/*.csv", "a/b/*", "missing/*", "file/*"])
def test_matches_are_those_of_glob(pattern, tmp_path):
    for name in ("file", ".hidden", "a/x", "a/b/c.csv", "a/b/C.CSV", "ab/x"):
        create(tmp_path / name)
    assert sorted(files.list_matches(tmp_path, pattern)) == sorted(tmp_path.glob(pattern))
    assert files.list_matches(tmp_path / "missing", pattern) == []


def test_only_a_closed_subfolder_is_left_out(tmp_path):
    found, closed = create(tmp_path / "a" / "x"), create(tmp_path / "lost+found" / "x").parent
    with failing(closed, errno.EACCES):
        assert files.list_matches(tmp_path, "*/x") == [found]
        with pytest.raises(PermissionError):
            files.list_matches(closed, "*")


def is_untouched(folder):
    return NoisedUpdates(SimpleNamespace(noise=object(), work=folder, privacy_folder=None), print).is_untouched


def may_open(folder):
    return FrozenUpdates(folder).may_open(SimpleNamespace(job="job", round=0, digest=b""))


@pytest.mark.parametrize(
    ("stored", "broken", "use"),
    [
        pytest.param("noised/spending", "", is_untouched, id="spent epsilon"),
        pytest.param("opened.json", "", may_open, id="opened roster"),
        pytest.param("checkpoint.json", "", lambda top: checkpoint.load(top, dict), id="checkpoint"),
        pytest.param("journal", "", lambda top: journal._read(top / "journal"), id="journal"),
        pytest.param("task.a.sent", "", lambda top: sent_tasks.record(top, "a", 1), id="sent task"),
        pytest.param("round-1/x", "round-1", sent_tasks.have_diverged, id="diverged round"),
        pytest.param("model", "", lambda top: final_model.published(top / "model"), id="final model"),
        pytest.param("work/keep-1", "work", lambda top: kept_state.last_file(top / "work", 1), id="kept state"),
        pytest.param(
            "run/sites/a/model.safetensors",
            "run/sites",
            lambda top: cleanup.clean(top, is_complete=False),
            id="results of a deleted job",
        ),
        pytest.param("a/held/model", "a/held", site_cleanup._has_weights, id="a site's only weights"),
        pytest.param("lock", "", lambda top: Supervised(top).has_started, id="started container"),
        pytest.param("stop", "", lambda _: supervisor._is_cut(), id="relay of a stopped script"),
        pytest.param("run/model.safetensors", "", lambda top: list(volume_archive._walk(top)), id="backup"),
        pytest.param("sites/a/model", "sites", lambda top: list_models.hash_models(top / "sites"), id="site models"),
        pytest.param("audit/a.jsonl", "audit", audit_files._below, id="audit logs"),
    ],
)
def test_an_error_is_raised(stored, broken, use, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    create(tmp_path / stored)
    with failing(tmp_path / (broken or stored)), pytest.raises(OSError, match=IO_ERROR):
        use(tmp_path)


@pytest.mark.parametrize("broken", ["job/code", "job/code/client.jsonl"])
def test_no_audit_log_of_a_claim_is_left_out(broken, tmp_path, monkeypatch, capfdbinary):
    create(tmp_path / "job/code/client.jsonl")
    monkeypatch.setattr(sys, "argv", ["-c", str(tmp_path), "100", audit_files.FILES_ON_CLAIM["client"]])
    with failing(tmp_path / broken), pytest.raises(SystemExit, match=f"{broken}: {IO_ERROR}"):
        exec(audit_logs._AS_TAR, {})
