"""Scenarios: faults that need their own setup, such as a full disk or a site that misses the deadline.

Each scenario runs in a folder and returns an observation, or raises Violation.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import shutil
from collections.abc import AsyncIterator, Callable, Coroutine
from functools import partial
from pathlib import Path
from typing import Any

from harness.chaos import processes
from harness.chaos.checks import Sample, violations
from harness.chaos.clocks import Clocks
from harness.chaos.disk import Disk, disk, own_mounts
from harness.chaos.faults import Violation
from harness.chaos.job_fixture import Federation, federation
from harness.chaos.plan import SERVER, SITES, Shape
from harness.chaos.runner import sampled, undisturbed
from harness.patience import scale

# An update takes 6 MB, a state 8 MB. A round needs three states, three updates and the task, which barely fit.
_SHAPE = Shape("stage", 1_000_000, 8)
_DISK_MEBIBYTES = 64
_END_SECONDS = 120.0
_FULL_SECONDS = 2.5
_SLOW_FOR, _QUICK_FOR = 0.25, 0.05
_DEADLINE_SECONDS = scale(4)
_LATENCY_SECONDS = 0.6


async def full_disk(folder: Path) -> str:
    """Fill the disk of the server's state twice. The status reports it, and the job then continues."""
    said: set[str] = set()

    async def disturb(job: Federation, space: Disk) -> None:
        await _fill_and_free(job, space, said, "DiskFull")

    async with _on_a_disk(folder, "state") as stage:
        await stage(disturb)
    if "DiskFull" not in said:
        raise Violation(f"status.json does not report the full disk; its conditions: {sorted(said)}")
    return "disk full twice, and reported"


async def full_run_folder(folder: Path) -> str:
    """Fill the disk of the whole run folder twice, including logs and status. The job then continues."""

    async def disturb(job: Federation, space: Disk) -> None:
        await _fill_and_free(job, space, set())

    async with _on_a_disk(folder, "runs") as stage:
        await stage(disturb)
    return "disk full twice"


async def slow_disk(folder: Path) -> str:
    """Block writes five sixths of the time. The job takes longer and has the same result."""
    frozen = 0

    async def disturb(job: Federation, space: Disk) -> None:
        nonlocal frozen
        while job.exit_code is None:
            space.freeze()
            try:
                await asyncio.sleep(_SLOW_FOR)
            finally:
                space.thaw()
            frozen += 1
            await asyncio.sleep(_QUICK_FOR)

    async with _on_a_disk(folder, "runs") as stage:
        await stage(disturb)
    return f"frozen {frozen} times for {_SLOW_FOR} s"


async def silence(folder: Path) -> str:
    """Disconnect a site for one round. The round closes at its deadline without it, and the next includes it."""
    spec: dict[str, Any] = {"workflow": {"rounds": 4, "quorum": 2, "roundTimeoutSeconds": _DEADLINE_SECONDS}}
    shape = Shape("silence", 20_000, 4)
    async with federation(folder / "skips", shape, {"SKIPS": "c:2"}, **spec) as job:
        job.start()
        await _end(job)
        expected = [r.model_digest for r in job.history]
    async with federation(folder / "silent", shape, **spec) as job:
        (gate := job.folder / "hold-c-2").touch()  # or c might answer before its line stops
        job.start()
        await processes.until(lambda: len(job.history) >= 2, _END_SECONDS, "two rounds are complete")
        job.lines["c"].stop()
        gate.unlink()
        await processes.until(
            lambda: len(job.history) >= 3, 3 * _DEADLINE_SECONDS, "the round closes at its deadline", scaled=False
        )
        job.lines["c"].go_on()
        await _end(job)
        history = job.history
    without = [sorted(set(SITES) - set(r.contributors)) for r in history]
    missing = [[], [], ["c"], [], []]  # in four rounds and the final evaluation
    if without != missing or [r.model_digest for r in history] != expected:
        raise Violation(f"sites missing by round: {without}{job.story()}")
    return f"one result missing: {history[2].missing[0].reason}"


async def long_distance(folder: Path) -> str:
    """Add 0.6 s of latency in each direction. The job takes longer and has the same result."""
    shape = Shape("distance", 20_000, 3)
    expected = await undisturbed(shape, folder / "undisturbed")
    samples: list[Sample] = []
    async with federation(folder / "far", shape) as job, sampled(job, samples):
        for line in job.lines.values():
            line.latency = _LATENCY_SECONDS
        job.start()
        await _end(job)
        made = max(line.made for line in job.lines.values())
        if wrong := violations(job, expected, samples):
            raise Violation(f"{'; '.join(wrong)}{job.story()}")
    return f"at most {made} connections per site"


async def wrong_clock(folder: Path) -> str:
    """Change clocks by an hour. Open connections survive; new ones fail and log the wrong clock."""
    shape = Shape("clock", 20_000, 12)
    expected = await undisturbed(shape, folder / "undisturbed")
    clocks = Clocks(folder / "clocks")
    everybody = (SERVER, *SITES)
    samples: list[Sample] = []
    async with (
        federation(folder / "job", shape, clocks.environment(SERVER), clocks.environment) as job,
        sampled(job, samples),
    ):
        job.start()
        for begun, seconds in ((4, 3600), (8, -3600), (12, 0)):
            started = partial(_has_trained, job, begun)
            await processes.until(started, _END_SECONDS, f"training {begun} starts", pause=0.005)
            clocks.set(seconds, *everybody)
        await processes.until(lambda: job.trainings >= 16, _END_SECONDS, "training 16 starts", pause=0.005)
        if " lost" in job.log(SERVER):
            raise Violation(f"a site was lost when the clocks changed{job.story()}")
        for wrong, words in (("b", "not yet valid"), (SERVER, "not valid yet")):
            clocks.set(-3600, wrong)
            job.lines["b"].cut("RST")
            await processes.until(lambda w=wrong, t=words: t in job.log(w), _END_SECONDS, f"{wrong} logs: {words}")  # type: ignore[misc]
            clocks.set(0, wrong)
            length = len(job.history)
            grown = partial(_has_more_rounds, job, length)
            await processes.until(grown, _END_SECONDS, "a round completes with the correct clock")
        await _end(job)
        if found := violations(job, expected, samples):
            raise Violation(f"{'; '.join(found)}{job.story()}")
    return "no site was lost, and both sides logged the clock"


SCENARIOS: dict[str, Callable[[Path], Coroutine[Any, Any, str]]] = {
    "full-disk": full_disk,
    "full-run-folder": full_run_folder,
    "slow-disk": slow_disk,
    "silence": silence,
    "long-distance": long_distance,
    "wrong-clock": wrong_clock,
}

Disturb = Callable[[Federation, Disk], Coroutine[Any, Any, None]]
Stage = Callable[[Disturb], Coroutine[Any, Any, None]]


@contextlib.asynccontextmanager
async def _on_a_disk(folder: Path, where: str) -> AsyncIterator[Stage]:
    """Run a job with its run folder, or only its state, on a separate disk. Yields a function that disturbs it."""
    own_mounts()
    expected = await undisturbed(_SHAPE, folder / "undisturbed")
    samples: list[Sample] = []

    async def stage(disturb: Disturb) -> None:
        await disturb(job, space)
        await _end(job)
        if wrong := violations(job, expected, samples):
            raise Violation(f"{'; '.join(wrong)}{job.story()}")

    async with federation(folder / "job", _SHAPE) as job, sampled(job, samples):
        if where == "state":  # the runner creates this folder, so mount the disk after the first round
            job.start()
            await processes.until(lambda: job.history, _END_SECONDS, "the first round is complete", pause=0.005)
            await job.kill_runner()
            job.state.rename(job.run / "moved")
        place = job.state if where == "state" else job.folder / "runs"
        with disk(place, job.folder / "disk", _DISK_MEBIBYTES) as space:
            if where == "state":
                caches = shutil.ignore_patterns("deltas", "*delta-base*")  # they were made for a larger disk
                shutil.copytree(job.run / "moved", job.state, ignore=caches, dirs_exist_ok=True)
                shutil.rmtree(job.run / "moved")
            job.start(*(["--resume"] if where == "state" else []))
            yield stage


async def _fill_and_free(job: Federation, space: Disk, said: set[str], awaited: str = "") -> None:
    """Fill the disk twice, and add the conditions meanwhile to `said`. awaited: one that may take longer to appear."""

    def reported() -> bool:
        said.update(_conditions(job))
        return awaited in said or job.exit_code is not None

    for begun in (6, 14):
        await processes.until(lambda n=begun: job.trainings >= n, _END_SECONDS, f"training {begun} starts", pause=0.005)  # type: ignore[misc]
        async with _full(space):
            await asyncio.sleep(_FULL_SECONDS)
            if not reported() and awaited and begun == 14:
                await processes.until(reported, _END_SECONDS, f"status.json reports {awaited}")
        length = len(job.history)
        await processes.until(lambda n=length: len(job.history) > n, _END_SECONDS, "a round completes with free space")  # type: ignore[misc]


@contextlib.asynccontextmanager
async def _full(space: Disk) -> AsyncIterator[None]:
    """Keep the disk full inside the block."""

    async def keep() -> None:
        while True:
            space.fill()
            await asyncio.sleep(0.02)

    keeping = asyncio.create_task(keep())
    try:
        yield
    finally:
        keeping.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await keeping
        space.clear()


def _conditions(job: Federation) -> set[str]:
    """Return the conditions in status.json."""
    path = job.run / "status.json"
    status = json.loads(path.read_text()) if path.exists() else {}
    return {c["type"] for c in status.get("conditions", ())}


async def _end(job: Federation) -> None:
    try:
        await processes.until(lambda: job.exit_code is not None, _END_SECONDS, "the job ends")
    except processes.TooLate as e:
        raise Violation(f"{e}{job.story()}") from None


def _has_trained(job: Federation, count: int) -> bool:
    return job.trainings >= count


def _has_more_rounds(job: Federation, count: int) -> bool:
    return len(job.history) > count
