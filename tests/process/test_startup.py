"""The start of a local run: what each process imports, and the server that starts before its job is known."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from fedjob.local.standby import standby_server
from harness.patience import PATIENCE_SECONDS

SCRIPT = """
import gc, os, numpy, fedjob
before = gc.get_threshold(), gc.get_freeze_count()
fedjob.init({"w": numpy.zeros(2)})
assert gc.isenabled() and (gc.get_threshold(), gc.get_freeze_count()) == before
assert "OPENBLAS_THREAD_TIMEOUT" not in os.environ
while fedjob.is_running():
    fedjob.send(fedjob.FLModel(params=dict(w=fedjob.receive().params["w"] + 1), meta={"num_examples": 1}))
"""
OPTIONAL = {"aiohttp", "celpy", "jwt", "kubernetes", "pandas", "prometheus_client", "psutil", "torch"}
FOR_PEOPLE = {"jinja2", "plotly", "rich", "typer"}


def imported(log: str) -> set[str]:
    found = set(re.findall(r"^import time:.*\| +(\S+)$", log, re.MULTILINE))
    assert "pydantic" in found
    return found


def test_each_process_imports_only_what_it_needs(new_job: Callable[..., Any], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONPROFILEIMPORTTIME", "1")
    monkeypatch.delenv("OPENBLAS_THREAD_TIMEOUT", raising=False)
    job = new_job(SCRIPT, "a", workflow={"rounds": 1})
    (job / "grpc.py").write_text("raise SystemExit('the server imports from the job folder')")
    (job / "train.py").write_text("import sys; del sys.path[0]\n" + (job / "train.py").read_text())
    run = job.run()
    assert not imported(job.output) & {*OPTIONAL, "numpy", "grpc", "fedjob.workflows"}
    assert not imported(run.log("a")) & {*OPTIONAL, *FOR_PEOPLE, "yaml", "fedjob.server.rounds"}
    assert not imported(run.log("server")) & {*OPTIONAL, *FOR_PEOPLE}
    assert "fedjob.server.__main__" in imported(run.log("server"))  # as only the standby does
    assert "restarting" not in job.output


def test_the_error_of_an_early_import_is_in_the_log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "pydantic.py").write_text("import os; os.write(2, b'early\\n'); raise ImportError('damaged')")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    log = tmp_path / "server.log"
    log.write_text("former\n")
    with standby_server() as standby:
        assert standby.assign("server.json", tmp_path, log, standby.environment).wait(PATIENCE_SECONDS) == 1
        assert standby.assign("server.json", tmp_path, log, standby.environment) is None  # a restart
    assert re.fullmatch(r"former\nearly\nTraceback.*ImportError: damaged\n", log.read_text(), re.DOTALL)


def test_a_dead_standby_gets_no_job(tmp_path: Path) -> None:
    with standby_server() as standby:
        standby.process.kill()
        standby.process.wait()
        assert standby.assign("server.json", tmp_path, tmp_path / "log", standby.environment) is None


def test_a_standby_with_another_environment_gets_no_job_and_exits(tmp_path: Path) -> None:
    with standby_server() as standby:
        assert standby.assign("server.json", tmp_path, tmp_path / "log", {}) is None
        assert standby.process.wait(PATIENCE_SECONDS) == 0


def test_an_unused_standby_ends_with_the_command() -> None:
    with standby_server() as standby:
        assert standby.process.poll() is None
    assert standby.process.returncode is not None


def test_no_server_starts_early_with_a_relative_pythonpath(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONPATH", ".")
    with standby_server() as standby:
        assert standby is None
