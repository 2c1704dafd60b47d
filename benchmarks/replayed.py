"""FedAvg jobs whose sites replay prepared weights, run side by side with different settings or versions."""

from __future__ import annotations

import contextlib
import os
import statistics
import sys
import time
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import ours
import weights
from far_loopback import far_loopback
from figure import GIB, MIB, Settings, mib, size_text
from folders import ROOT, emptied, lightened
from high_latency import DEFAULT
from link import Conditions
from peers import ROUND_SECONDS, START_SECONDS, Work
from processes import MeasureError
from usage import cpu_seconds, read_main_thread_seconds

from fedjob.telemetry.records import RoundRecord, read_history

FAR = DEFAULT
SLOW = replace(FAR, bytes_per_second=1e8 / 8, round_trip_seconds=0.01, queue_bytes=FAR.queue_bytes // 10)
HOSPITAL = replace(SLOW, round_trip_seconds=0.05)
FAR_AND_SLOW = replace(FAR, bytes_per_second=FAR.bytes_per_second / 4, queue_bytes=FAR.queue_bytes // 4)
LARGE_BUFFERS = replace(FAR, send_bytes=64 * MIB, receive_bytes=64 * MIB)
_TENSORS = 64
_SECONDS_PER_GIB = 600.0  # timeout of a round


@dataclass(frozen=True)
class Case:
    """A job and its link, which all sites share; None for loopback.

    fraction: the model's size, relative to `Settings.far_model`. kind: of the weights.
    warm_up: rounds before the `rounds` that count. turns: how often each arm runs.
    pause: the time for which the sites "train" in each round, relative to `Settings.idle_seconds`.
    """

    link: Conditions | None
    fraction: float = 1.0
    kind: str = weights.BFLOAT16
    sites: int = 1
    warm_up: int = 0
    rounds: int = 3
    turns: int = 1
    pause: float = 0.0
    sample_seconds: float = 0.5  # sampling memory more often would take CPU time from the job

    def time_round(self, round_seconds: list[float]) -> float:
        """Return the mean of the rounds that count, or of all if a run has ended during the warm-up."""
        return statistics.mean(round_seconds[self.warm_up :] or round_seconds)


@dataclass(frozen=True)
class Arm:
    """One side of a comparison.

    deltas: the job's losslessDeltas. overlaps: its option overlap. runtime: the directory with the package fedjob.
    """

    deltas: str = "Auto"
    overlaps: bool = False
    runtime: Path = ROOT / "runtime"


@dataclass(frozen=True)
class Run:
    """The figures of one job. round_seconds: of all rounds. digests: of the last model that each site received.

    seconds, download_seconds, upload_seconds: medians of the rounds that count.
    share: of the bytes that was sent after the warm-up; without one, it includes the first download.
    cpu_seconds, loop_seconds: per round that counts, of the server and the sites, and of the server's event loop.
    """

    round_seconds: list[float]
    seconds: float
    download_seconds: float
    upload_seconds: float
    share: float
    cpu_seconds: float
    loop_seconds: float
    server_peak_mib: float
    digests: list[str]


def run_arms(settings: Settings, name: str, case: Case, arms: dict[str, Arm]) -> dict[str, list[Run]]:
    """Run each arm in each turn; every other turn reverses their order.

    Raises NoLinkError, or MeasureError, also if the models of the runs without overlap differ.
    """
    folder, work = emptied(settings.folder / name), plan_work(settings, case)
    runs: dict[str, list[Run]] = {label: [] for label in arms}
    try:
        weights.write_weights(folder, _choose_weights(settings, case), work)
        for turn in range(settings.turns or case.turns):
            for label in reversed(arms) if turn % 2 else arms:
                run = _run_job(folder / f"{label}-{turn + 1}", case, work, arms[label], settings.seed + turn)
                print(f"  {label}: {describe_run(run)}", file=sys.stderr, flush=True)
                runs[label].append(run)
    finally:
        lightened(folder)
    synchronous = [label for label, arm in arms.items() if not arm.overlaps]  # overlap gives each site a local model
    if len({digest for label in synchronous for run in runs[label] for digest in run.digests}) > 1:
        raise MeasureError(f"the runs of {' and '.join(synchronous)} ended with different models; see {folder}")
    return runs


def plan_work(settings: Settings, case: Case) -> Work:
    """Return the job of a case. Its last round only delivers the model that ends the round before."""
    size, rounds = int(settings.far_model * case.fraction), case.warm_up + case.rounds + 1
    pause_seconds = settings.idle_seconds * case.pause
    seconds = START_SECONDS + rounds * (ROUND_SECONDS + pause_seconds + case.sites * size / GIB * _SECONDS_PER_GIB)
    return Work(case.sites, rounds, _TENSORS, size // 4 // _TENSORS, seconds, case.link, pause_seconds)


def describe_case(settings: Settings, case: Case) -> dict[str, str]:
    """Return the conditions of a case in words: its job, weights and link."""
    work = plan_work(settings, case)
    job = f"{size_text(work.size)}, {case.sites} site{'s' * (case.sites > 1)}"
    if case.pause:
        job += f", {work.pause_seconds:g} s of training"
    return {"job": job, "weights": _choose_weights(settings, case), "link": _describe_link(case.link)}


def describe_run(run: Run) -> str:
    """Return the figures of a run as one line."""
    rounds = ", ".join(f"{seconds:.2f}" for seconds in run.round_seconds)
    return (
        f"rounds of {rounds} s; up {run.upload_seconds:g} s, down {run.download_seconds:g} s, "
        f"{run.share:.0%} of the bytes; CPU {run.cpu_seconds:g} s, event loop {run.loop_seconds:g} s; "
        f"server {run.server_peak_mib:g} MiB"
    )


def list_runs(runs: dict[str, list[Run]]) -> dict[str, Any]:
    """Return the runs for a result file."""
    return {
        label: [{name: value for name, value in vars(run).items() if name != "digests"} for run in found]
        for label, found in runs.items()
    }


def _choose_weights(settings: Settings, case: Case) -> str:
    return case.kind if settings.fine_tunes else weights.RANDOM


def _describe_link(link: Conditions | None) -> str:
    if link is None:
        return "loopback"
    megabits = link.bytes_per_second * 8 / 1e6
    rate = f"{megabits / 1000:g} Gbit/s" if megabits >= 1000 else f"{megabits:g} Mbit/s"
    return f"{rate}, {link.round_trip_seconds * 1000:g} ms" + (", lossy" if link.loss else "")


def _run_job(folder: Path, case: Case, work: Work, arm: Arm, seed: int) -> Run:
    job = ours.Job(
        work,
        "replay.py",
        (str(folder.parent), str(work.pause_seconds)),
        sample_seconds=case.sample_seconds,
        exchange={"losslessDeltas": arm.deltas},
        options={"overlap": True} if arm.overlaps else {},
        model={"initial": {"path": str(folder.parent / weights.INITIAL)}},
        runtime=arm.runtime,
    )
    os.sync()  # or the job would wait for the files of the one before
    network = far_loopback(case.link, seed) if case.link else contextlib.nullcontext()
    with network, ours.running(folder, job) as run:
        cpu_before, loop_before = _read_cpu_at(run, case.warm_up)
        cpu_after, loop_after = _read_cpu_at(run, work.rounds - 1)
        run.marks.let_go(work.clients)
        run.until("hashed", work.rounds - 1)
        history = _await_history(run, work.rounds - 1)
    lightened(folder)

    parts = [part for record in history[case.warm_up :] for part in record.sites.values()]
    sent = sum(part.bytes_down + part.bytes_up for part in parts)
    seconds = run.marks.round_seconds(work.clients)
    downloads, uploads = _time_calls(run, "receiving", "received"), _time_calls(run, "sending", "sent")
    return Run(
        round_seconds=[round(each, 3) for each in seconds],
        seconds=round(statistics.median(seconds[case.warm_up :]), 3),
        download_seconds=round(statistics.median(downloads[case.warm_up + 1 :]), 3),
        upload_seconds=round(statistics.median(uploads[case.warm_up :]), 3),
        share=round(sent / (sent + sum(part.bytes_saved for part in parts)), 3),
        cpu_seconds=round((cpu_after - cpu_before) / case.rounds, 3),
        loop_seconds=round((loop_after - loop_before) / case.rounds, 3),
        server_peak_mib=mib(run.usage.peak("server")),
        digests=[path.read_text(encoding="utf-8") for path in folder.glob("*.sha256")],
    )


def _time_calls(run: ours.Running, begin: str, end: str) -> list[float]:
    """Return the seconds between two events at the slowest site of each round."""
    began = run.marks.at(begin)
    slowest: dict[int, float] = {}
    for mark in run.marks.of(end):
        seconds = mark.seconds - began[mark.site, mark.round].seconds
        slowest[mark.round] = max(seconds, slowest.get(mark.round, 0.0))
    return list(slowest.values())


def _read_cpu_at(run: ours.Running, number: int) -> tuple[float, float]:
    """Wait until all sites have a round's model; return the CPU seconds of the job and of the server's event loop."""
    run.until("received", number)
    run.usage.look()
    servers, sites = run.usage.pids("server"), run.usage.pids("client")
    if len(servers) != 1:
        raise MeasureError(f"the job has had {len(servers)} servers, expected 1; see {run.log}")
    return cpu_seconds(servers + sites), read_main_thread_seconds(servers[0])


def _await_history(run: ours.Running, rounds: int) -> list[RoundRecord]:
    """Return the records of the first rounds, which the server may write after the next round has begun."""
    path = run.log.parent / "runs" / f"{ours.NAME}-01" / "history.jsonl"
    deadline = time.monotonic() + START_SECONDS
    while len(history := read_history(path)) < rounds:
        if time.monotonic() > deadline:
            raise MeasureError(f"{path} has {len(history)} rounds, expected {rounds}")
        run.let_pass(0.1)
    return history[:rounds]
