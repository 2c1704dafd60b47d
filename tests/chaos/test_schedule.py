"""A short run of `make chaos`, and tests of its checks."""

from __future__ import annotations

import asyncio
import io
import os
import subprocess
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
from rich.console import Console

from harness.chaos import processes
from harness.chaos.checks import Reference, Sample, reference, violations
from harness.chaos.job_fixture import Federation, federation
from harness.chaos.plan import Shape, plan
from harness.chaos.report import Report
from harness.chaos.run import campaign
from harness.chaos.runner import sampled
from harness.patience import SCALE

pytestmark = pytest.mark.integration

SEED = 20261
FAULTS = 8
ROOT = Path(__file__).parents[2]


@pytest.mark.timeout(300)  # for busy machines
@pytest.mark.parametrize("number", [0, pytest.param(1, marks=pytest.mark.nightly)])
def test_jobs_under_faults_end_with_the_same_bytes(number: int, tmp_path: Path) -> None:
    said = io.StringIO()
    report = Report(SEED, Console(file=said, width=160), tmp_path / "chaos.json")
    shapes = (Shape("short", 1_500_000, 8),)  # 9 MB
    plans = iter([plan(SEED, number, shapes, brief=True)])
    asyncio.run(campaign(plans, FAULTS, report, tmp_path))
    assert not [v for o in report.outcomes for v in o.violations], said.getvalue()
    assert report.struck > FAULTS // 2, said.getvalue()


@pytest.mark.nightly
@pytest.mark.timeout(300)
def test_a_full_disk_only_delays_a_job(tmp_path: Path) -> None:
    """Skipped on machines that cannot mount a disk."""
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
    command = [sys.executable, "-m", "harness.chaos.run", "--only", "full-disk", "--result", str(tmp_path / "json")]
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=280 * SCALE)
    if "full-disk: skipped" in done.stdout:
        pytest.skip(done.stdout.splitlines()[0].strip())
    assert done.returncode == 0, done.stdout
    assert "full-disk: held" in done.stdout


@pytest.mark.nightly
def test_every_violation_is_detected(tmp_path: Path) -> None:
    """Check a good run again with one thing altered at a time."""

    async def scene() -> None:
        samples: list[Sample] = []
        async with federation(tmp_path, Shape("tiny", 1_000, 2)) as job, sampled(job, samples):
            job.start()
            await processes.until(lambda: job.exit_code is not None, 60, "the job ends")
            expected = reference(job, samples)
            assert violations(job, expected, samples) == []
            for words, wrong in _alterations(job, expected, samples).items():
                assert any(words in said for said in wrong()), words

    asyncio.run(scene())


def _alterations(job: Federation, expected: Reference, samples: list[Sample]) -> dict[str, Callable[[], list[str]]]:
    """Return the expected message -> a check of a run with this violation."""
    last = samples[-1]
    leaking = replace(last, usage=replace(last.usage, files=last.usage.files + 100))
    growing = replace(last, usage=replace(last.usage, anonymous=last.usage.anonymous + (1 << 30)))
    clinging = replace(last, usage=replace(last.usage, sockets=expected.sockets + last.made + 1))

    def with_file(path: Path) -> Callable[[], list[str]]:
        def judge() -> list[str]:
            path.touch()
            wrong = violations(job, expected, samples)
            path.unlink()
            return wrong

        return judge

    def with_process() -> list[str]:
        environment = {**os.environ, processes.MARK: job.mark}
        with subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment) as left:
            assert left.stdin is not None
            assert left.stdout is not None
            left.stdin.write(b"\n")
            left.stdin.flush()
            left.stdout.readline()  # the kernel shows a program's environment only some time after exec
            wrong = violations(job, expected, samples)
            left.kill()
        return wrong

    return {
        "other bytes": lambda: violations(job, replace(expected, model="0" * 64), samples),
        "after rounds [1]": lambda: violations(job, replace(expected, digests=(expected.digests[0], "")), samples),
        "left in the run folder": with_file(job.run / "leftover"),
        "left in state/:": with_file(job.state / "leftover"),
        "left in state/checkpoint/": with_file(job.state / "checkpoint" / "leftover"),
        "left in TMPDIR": with_file(job.scratch / "leftover"),
        "processes left": with_process,
        "files open": lambda: violations(job, expected, [*samples, leaking]),
        "sockets open": lambda: violations(job, expected, [*samples, clinging]),
        "MiB": lambda: violations(job, expected, [*samples, growing]),
    }
