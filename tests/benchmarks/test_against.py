"""Jobs that compare versions run the version that they name."""

from __future__ import annotations

import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

pytestmark = pytest.mark.nightly

ROOT = Path(__file__).parents[2]


def compare(folder: Path, revision: str) -> subprocess.CompletedProcess[str]:
    options = ["--smoke", "--against", revision, "--only", "empty-round,round", "--folder", folder]
    return subprocess.run(
        [sys.executable, ROOT / "benchmarks/run.py", *options], capture_output=True, text=True, check=False
    )


@pytest.mark.skipif(not (ROOT / ".git").exists(), reason="needs the repository's history")
def test_a_commit_runs_beside_the_working_tree_and_leaves_no_result(tmp_path):
    done = compare(tmp_path / "bench", "HEAD")
    assert done.returncode == 0, done.stdout + done.stderr
    imported = {Path(path.read_text("utf-8")) for path in tmp_path.glob("bench/against-round/*/imports/*")}
    [earlier] = imported - {ROOT / "runtime/fedjob"}
    assert len(imported) == 2
    assert f"× {earlier.parent.name.removeprefix('runtime-')}" in done.stdout
    assert not (tmp_path / "bench.json").exists()


def test_an_unknown_commit_is_reported(tmp_path):
    done = compare(tmp_path / "bench", "no-such-commit")
    assert done.returncode == 1
    assert "git rev-parse --short no-such-commit^{commit} failed" in done.stderr


def test_a_job_that_falls_back_to_the_installed_version_fails(benchmark, tmp_path):
    replayed = benchmark("replayed")
    settings = replace(benchmark("run").SMOKE, folder=tmp_path)
    with pytest.raises(benchmark("processes").MeasureError, match="the server imported fedjob from"):
        replayed.run_arms(settings, "case", replayed.Case(None), {"old": replayed.Arm(runtime=tmp_path / "absent")})
