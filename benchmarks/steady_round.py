"""The duration of a FedAvg round over loopback after warm-up, against that of bare gRPC."""

from __future__ import annotations

import os
from dataclasses import replace
from typing import Any

import bare_grpc
import ours
from figure import WARM_UP_ROUNDS, Figure, Settings, size_text, spread
from large_round import CLIENTS
from usage import cpu_seconds

GOAL = 1.45
_SAMPLE_SECONDS = 0.5  # sampling costs CPU time, which the bare rounds do not pay


def measure(settings: Settings) -> Figure:
    """Run the rounds of each at full speed, so that a checkpoint is synced during the next round, as in a real job."""
    systems = {"fedjob": _run_fedjob(settings)}
    os.sync()
    systems["bare"] = _run_bare(settings)
    ratio = round(systems["fedjob"]["seconds"]["median"] / systems["bare"]["seconds"]["median"], 2)
    size = size_text(settings.model)
    return Figure(
        f"steady FedAvg round, {size} model, {CLIENTS} clients",
        ratio,
        "× bare gRPC",
        f"≤ {GOAL:g} ×",
        ratio <= GOAL,
        remarks=[
            f"{name}: {run['seconds']['median']:g} s, {run['cpu_seconds']:g} s of CPU" for name, run in systems.items()
        ],
        detail={"size": size, "clients": CLIENTS, "systems": systems},
    )


def _run_fedjob(settings: Settings) -> dict[str, Any]:
    job = ours.large(settings.model, CLIENTS, settings.model_rounds, library="torch")
    job = replace(job, sample_seconds=_SAMPLE_SECONDS)
    run = ours.run(settings.folder / "steady-round", job)
    seconds = run.marks.round_seconds(CLIENTS)[WARM_UP_ROUNDS:]
    end = run.marks.of("received")[-1].seconds
    cpu = sum(sum(run.usage.cpu(role, end - sum(seconds), end)) for role in ("server", "client"))
    return _describe(seconds, cpu)


def _run_bare(settings: Settings) -> dict[str, Any]:
    with bare_grpc.connected(settings.folder / "steady-round" / "bare", settings.model, CLIENTS) as bare:
        for _ in range(WARM_UP_ROUNDS):
            bare.seconds("round")
        before = cpu_seconds(bare.pids)
        seconds = [bare.seconds("round") for _ in range(WARM_UP_ROUNDS + 1, settings.model_rounds)]
        return _describe(seconds, cpu_seconds(bare.pids) - before)


def _describe(seconds: list[float], cpu: float) -> dict[str, Any]:
    return {"seconds": spread(seconds), "cpu_seconds": round(cpu / len(seconds), 2)}
