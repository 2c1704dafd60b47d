"""A FedAvg round with a large model and two clients: its CPU against bare gRPC, its duration against the peers."""

from __future__ import annotations

import os
import statistics
from dataclasses import replace
from typing import Any

import bare_grpc
import ours
from comparison import compared, peer_runs
from figure import GIB, WARM_UP_ROUNDS, Figure, Settings, gib_per_second, size_text, spread
from peers import Work
from processes import MeasureError
from usage import cpu_seconds

CLIENTS = 2
GOAL_OF_BARE, GOAL_OF_NVFLARE = 1.25, 3.7
_PEER_SECONDS_PER_GIB = 120.0  # timeout of a round


def measure(settings: Settings) -> Figure:
    """Run rounds at full speed and in turns with bare ones; then with BF16, with the peers, and with a larger model."""
    run, bare, turns = _beside_bare(settings)
    free, count = run.marks.round_seconds(CLIENTS)[: len(bare)], settings.peer_model_rounds - 1
    seconds = {"fp32": statistics.median(free[WARM_UP_ROUNDS:]), "BF16": _bf16_seconds(settings)}
    of_bare = spread(turn["cpu"] / turn["bare_cpu"] for turn in turns)
    runs, failed = peer_runs(settings, _peer_work(settings), tuned=True)
    title = f"FedAvg round, {size_text(settings.model)} model, {CLIENTS} clients"
    figure = compared(title, free[:count], runs, failed, {"nvflare": GOAL_OF_NVFLARE})
    bare_seconds, cpu = round(statistics.median(bare[:count]), 3), of_bare["median"]
    remarks = [*figure.remarks, f"bare gRPC: {bare_seconds:g} s", f"medians of the first {count} rounds"]
    further = [Figure(f"CPU of a {title}", cpu, "× bare gRPC", f"≤ {GOAL_OF_BARE:g} ×", cpu <= GOAL_OF_BARE)]
    if large := _large(settings) if settings.large else None:
        further.append(Figure(f"job with a {large['size']} model", 0.0, "", "completes", "error" not in large))
    return replace(
        figure,
        remarks=remarks,
        further=further,
        detail={
            **figure.detail,
            "bare_seconds": bare_seconds,
            "size": size_text(settings.model),
            "clients": CLIENTS,
            "cpu_of_bare": of_bare,
            "turns": {what: spread(turn[what] for turn in turns) for what in turns[0]},
            "first_round_seconds": [round(each, 2) for each in free[:WARM_UP_ROUNDS]],
            "round_seconds": spread(free[WARM_UP_ROUNDS:]),
            "seconds_by_dtype": {dtype: round(each, 3) for dtype, each in seconds.items()},
            "usage": run.usage.summary(),
            "large": large,
        },
    )


def _beside_bare(settings: Settings) -> tuple[ours.OurRun, list[float], list[dict[str, float]]]:
    """Run a job's first rounds, as many bare ones, and then both in turns.

    Returns the job, the seconds of the first bare rounds, and what each turn cost.
    """
    first = max(settings.model_rounds, settings.peer_model_rounds)
    job = ours.large(settings.model, CLIENTS, first + settings.transfers + 1, library="torch")
    waiting = {"BENCH_WAIT": "receive", "BENCH_WAIT_FROM": str(first)}
    with ours.running(settings.folder / "round", replace(job, variables=waiting)) as run:
        run.until("ready", first)
        os.sync()  # else the server would sync its checkpoint during the bare rounds
        with bare_grpc.connected(run.log.parent / "bare", job.work.size, CLIENTS) as bare:
            seconds = [bare.seconds("round") for _ in range(first - 1)]
            turns = [_turn(run, bare, first + number) for number in range(settings.transfers)]
        run.marks.let_go(CLIENTS)
        return ours.finished(run), seconds, turns


def _turn(run: ours.Running, bare: bare_grpc.BareGrpc, number: int) -> dict[str, float]:
    """Run a round of each. All CPU seconds count, including those of a checkpoint that is synced during the bare round."""
    roles = {"server_cpu": run.usage.pids("server"), "client_cpu": run.usage.pids("client"), "bare_cpu": bare.pids}
    before = {role: cpu_seconds(pids) for role, pids in roles.items()}
    run.marks.let_go(CLIENTS)
    run.until("ready", number + 1)
    seconds = bare.seconds("round")
    used = {role: cpu_seconds(pids) - before[role] for role, pids in roles.items()}
    return {**used, "cpu": used["server_cpu"] + used["client_cpu"], "bare_seconds": seconds}


def _bf16_seconds(settings: Settings) -> float:
    job = ours.large(settings.model, CLIENTS, settings.model_rounds, library="torch")
    run = ours.run(settings.folder / "round-bf16", replace(job, exchange={"dtype": "BF16"}))
    return statistics.median(run.marks.round_seconds(CLIENTS)[WARM_UP_ROUNDS:])


def described(run: ours.OurRun) -> dict[str, Any]:
    """Return round times, phases as reported by the server, memory and CPU of a run."""
    seconds = run.marks.intervals()
    phases = {name: [line["phases"][name] for line in run.train] for name in run.train[0]["phases"]}
    moved = 2 * run.work.clients * run.work.size
    return {
        "size": size_text(run.work.size),
        "clients": run.work.clients,
        "rounds": run.work.rounds,
        "round_seconds": spread(seconds),
        "gib_per_second_moved": gib_per_second(moved, statistics.median(seconds)),
        "phases": {name: spread(each) for name, each in phases.items()},
        "usage": run.usage.summary(),
        "cpu_seconds_per_round": cpu_per_round(run),
    }


def cpu_per_round(run: ours.OurRun) -> dict[str, dict[str, float]]:
    """Return user and system CPU seconds per round and role, between the first and the last model at a client."""
    received = run.marks.of("received")
    begin, end = received[0].seconds, received[-1].seconds
    found = {}
    for role in ("server", "client"):
        user, system = run.usage.cpu(role, begin, end)
        rounds = run.work.rounds - 1
        found[role] = {"user": round(user / rounds, 2), "system": round(system / rounds, 2)}
    return found


def _large(settings: Settings) -> dict[str, Any]:
    try:
        if why := ours.lacking(settings.folder, settings.large, CLIENTS):
            raise MeasureError(why)
        return described(ours.run(settings.folder / "round-large", ours.large(settings.large, CLIENTS, 3)))
    except MeasureError as e:
        return {"size": size_text(settings.large), "error": str(e)}


def _peer_work(settings: Settings) -> Work:
    seconds = 180.0 + settings.peer_model_rounds * (30.0 + settings.model / GIB * _PEER_SECONDS_PER_GIB)
    return Work(CLIENTS, settings.peer_model_rounds, 64, settings.model // 4 // 64, seconds)
