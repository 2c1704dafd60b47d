"""A later FedAvg round with and without lossless deltas, and the bfloat16 one against the peers."""

from __future__ import annotations

import contextlib
import statistics
import subprocess
import sys
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import fine_tuning
import ml_dtypes
import numpy as np
import ours
from comparison import PEERS, compared, peer_runs
from far_loopback import far_loopback
from figure import GIB, Figure, Settings, size_text
from folders import emptied, lightened
from high_latency import DEFAULT, link_text
from peers import START_SECONDS, Work
from peers.environment import CACHE
from processes import MeasureError

from fedjob.telemetry.records import read_history
from fedjob.transport.objects.tensor_file import write_values

GOAL_OF_PEERS = 15.0
_UPDATES = 7
_TRIAL_ROUNDS = 2  # from download to download: these have the first coded download and the first coded upload
_TENSORS = 64
_SECONDS_PER_GIB = 900.0  # timeout


@dataclass(frozen=True)
class Case:
    """Weights on a link. goal: the least speed-up through deltas. megabits: per second; 0 for loopback."""

    dtype: Any
    goal: float
    is_trained: bool = True
    megabits: int = 1000


CASES = {
    "bfloat16": Case(ml_dtypes.bfloat16, 2.2),
    "float32": Case(np.float32, 1.3),
    "random": Case(np.float32, 1 / 1.03, is_trained=False),
    "loopback": Case(ml_dtypes.bfloat16, 1 / 1.03, megabits=0),
    # For a processor that cannot run both ends and the emulator at 1 Gbit/s.
    "bfloat16-250": Case(ml_dtypes.bfloat16, 2.2, megabits=250),
    "float32-250": Case(np.float32, 1.3, megabits=250),
}


def measure(settings: Settings) -> Figure:
    """Return a row for each case, and one for the peers. Raises NoLinkError or MeasureError."""
    cases = {name: _run_case(settings, name) for name in settings.delta_cases or CASES}
    rows = [_make_row(name, found) for name, found in cases.items()]
    detail: dict[str, Any] = {"size": size_text(settings.far_job[0]), "clients": settings.far_job[1], "cases": cases}
    if settings.peers and "bfloat16" in cases:
        rows.append(_compare_with_peers(settings, cases["bfloat16"]["deltas"]["seconds"]))
        detail["peers"] = rows[-1].detail["peers"]
    return replace(rows[0], detail=detail, further=rows[1:])


def _make_row(name: str, found: dict[str, Any]) -> Figure:
    case = CASES[name]
    title = f"later round with deltas, {name}, {found['link']}"
    remarks = [
        f"{arm}: {found[arm]['seconds']:g} s, {found[arm]['share']:g} of the bytes" for arm in ("plain", "deltas")
    ]
    goal = f"≥ {case.goal:.2f} ×"
    return Figure(title, found["speed_up"], "× faster", goal, found["speed_up"] >= case.goal, remarks=remarks)


def _describe_link(settings: Settings, case: Case) -> str:
    return f"{case.megabits:,} Mbit/s, {settings.round_trip_seconds * 1000:g} ms" if case.megabits else "loopback"


def _describe_work(settings: Settings, rounds: int, megabits: int = 1000) -> Work:
    size, sites = settings.far_job
    link = replace(
        DEFAULT,
        round_trip_seconds=settings.round_trip_seconds,
        bytes_per_second=megabits * 1e6 / 8,
        queue_bytes=DEFAULT.queue_bytes * megabits // 1000,
    )
    seconds = START_SECONDS + sites * size / GIB * _SECONDS_PER_GIB
    return Work(sites, rounds, _TENSORS, size // 4 // _TENSORS, seconds, link)


def _compare_with_peers(settings: Settings, seconds: float) -> Figure:
    """The peers get random float32 of the same size: they do not compress, and Flower's arrays have no bfloat16."""
    runs, failed = peer_runs(replace(settings, folder=settings.folder / "deltas"), _describe_work(settings, 2))
    title = f"later round with deltas, bfloat16, {link_text(settings)}"
    return compared(title, [seconds], runs, failed, dict.fromkeys(PEERS, GOAL_OF_PEERS))


def _run_case(settings: Settings, name: str) -> dict[str, Any]:
    case, folder = CASES[name], emptied(settings.folder / f"deltas-{name}")
    _write_weights(folder, case, settings.far_job[0])
    plain = _run_job(settings, case, folder, "Never")
    deltas = _run_job(settings, case, folder, "Auto")
    for path in (*folder.glob("*.npy"), folder / "initial.safetensors"):
        path.unlink()
    if plain.pop("digests") != deltas.pop("digests"):
        raise MeasureError(f"{name}: the models with deltas differ from those without")
    speed_up = round(plain["seconds"] / deltas["seconds"], 2)
    return {"link": _describe_link(settings, case), "plain": plain, "deltas": deltas, "speed_up": speed_up}


def _write_weights(folder: Path, case: Case, size: int) -> None:
    """Write the bits of each round's weights, and the initial model. Chunks are coded alone, so repeating gains nothing."""
    item = np.dtype(case.dtype).itemsize
    for number in range(_UPDATES + 1):
        if case.is_trained:
            weights = np.load(fine_tuning.locate_weights(_train_once(), number))
        else:
            weights = np.random.default_rng(number).standard_normal(min(size // item, 10**8), np.float32)
        np.save(fine_tuning.locate_weights(folder, number), weights.astype(case.dtype).view(f"u{item}"))
    bits = np.resize(np.load(fine_tuning.locate_weights(folder, 0)), (_TENSORS, size // item // _TENSORS))
    model = {f"layer{number:02d}": layer.view(case.dtype) for number, layer in enumerate(bits)}
    write_values(folder / "initial.safetensors", model)


def _train_once() -> Path:
    """Return the folder with the fine-tuned weights, which is kept for later runs."""
    folder = CACHE / f"fine-tuning-{_UPDATES}x{fine_tuning.SCALE}"
    if not (folder / ".complete").exists():
        command = [sys.executable, fine_tuning.__file__, str(emptied(folder)), str(_UPDATES)]
        if subprocess.run(command, check=False).returncode:
            raise MeasureError(f"cannot fine-tune {fine_tuning.MODEL}; run `make .venv/.trainers` for its packages")
        (folder / ".complete").touch()
    return folder


def _run_job(settings: Settings, case: Case, weights: Path, deltas: str) -> dict[str, Any]:
    """Return the median seconds of the later rounds and of their steps, and the share of the bytes that was sent."""
    work = _describe_work(settings, _UPDATES + 1, case.megabits)
    initial = {"initial": {"path": str(weights / "initial.safetensors")}}
    job = ours.Job(work, "replay.py", (str(weights),), exchange={"losslessDeltas": deltas}, model=initial)
    folder = weights / deltas.lower()
    assert work.link is not None
    network = far_loopback(work.link, settings.seed) if case.megabits else contextlib.nullcontext()
    with network, ours.running(folder, job) as run:
        run.until("received", _UPDATES)
    history = read_history(folder / "runs" / f"{ours.NAME}-01" / "history.jsonl")[:_UPDATES]
    lightened(folder)

    later = [part for record in history[_TRIAL_ROUNDS:] for part in record.sites.values()]
    sent = sum(part.bytes_down + part.bytes_up for part in later)
    seconds = run.marks.round_seconds(work.clients)
    return {
        "first_seconds": round(sum(seconds[:_TRIAL_ROUNDS]), 3),
        "seconds": round(statistics.median(seconds[_TRIAL_ROUNDS:]), 3),
        "round_seconds": [round(each, 3) for each in seconds],
        "download_seconds": round(statistics.median(part.seconds_down for part in later), 3),
        "upload_seconds": round(statistics.median(part.seconds_up for part in later), 3),
        "share": round(sent / (sent + sum(part.bytes_saved for part in later)), 3),
        "server_peak_bytes": run.usage.peak("server"),
        "digests": [record.model_digest for record in history],
    }
