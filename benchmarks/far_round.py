"""The same FedAvg rounds over an emulated link in fedjob and in the peers, with and without training."""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import partial

from comparison import PEERS, compared, peer_runs
from deltas import ARMS
from figure import WARM_UP_ROUNDS, Figure, Settings, size_text
from plot import NAMES, OURS
from replayed import FAR, HOSPITAL, LARGE_BUFFERS, Arm, Case, describe_case, list_runs, plan_work, run_arms

_PEER_RUNS = ("nvflare-far", "flower-far")
_STEADY_ROUNDS = 4


@dataclass(frozen=True)
class Goal:
    """What fedjob should reach, with overlap if its sites train.

    speed_ups: how many times faster than each peer. utilization: the share of a round in which the sites train.
    """

    speed_ups: dict[str, float]
    utilization: float = 0.0


_HOSPITAL = Case(HOSPITAL, 1 / 16, sites=3, warm_up=WARM_UP_ROUNDS, rounds=_STEADY_ROUNDS)
_CASES = {
    "hospital": (_HOSPITAL, Goal({})),
    "hospital-training": (replace(_HOSPITAL, pause=1 / 3), Goal(dict.fromkeys(PEERS, 3.0), utilization=0.95)),
    "far-round": (Case(FAR, 1 / 2, rounds=2), Goal(dict.fromkeys(PEERS, 5.0))),
    "far-buffers": (Case(LARGE_BUFFERS, 1 / 2), Goal(dict.fromkeys(PEERS, 4.5))),
    "far-sites": (replace(_HOSPITAL, link=LARGE_BUFFERS, fraction=1 / 8, pause=1.0), Goal({"nvflare": 1.8})),
}


def measure(name: str, settings: Settings) -> Figure:
    """Compare the same rounds of each system. Raises NoLinkError or MeasureError.

    If the sites train, a further row compares fedjob with overlap with the same runs of the peers.
    The peers send as many bytes of random float32: they do not compress, and Flower's arrays have no bfloat16.
    """
    case, goal = _CASES[name]
    work = plan_work(settings, case)
    arms = {**ARMS, "overlap": Arm(overlaps=True)} if case.pause else ARMS
    ours = run_arms(replace(settings, turns=1), name, case, arms)
    runs, failed = peer_runs(replace(settings, folder=settings.folder / name), work, _PEER_RUNS)

    conditions = describe_case(settings, case)
    buffers = size_text(LARGE_BUFFERS.send_bytes) if case.link == LARGE_BUFFERS else "default"
    conditions["buffers"] = f"{buffers} TCP buffers"
    title = f"FedAvg round, {', '.join(conditions.values())}"
    plain_seconds = round(case.time_round(ours["plain"][0].round_seconds), 3)

    def compare(arm: str, title: str, goal: Goal) -> Figure:
        figure = compared(title, ours[arm][0].round_seconds, runs, failed, goal.speed_ups, case.time_round)
        detail = {**conditions, "compared_rounds": case.rounds, "training_seconds": work.pause_seconds}
        figure = replace(figure, detail=figure.detail | detail)
        return _add_utilization(figure, work.pause_seconds, goal.utilization) if case.pause else figure

    if case.pause:
        overlapping = compare("overlap", f"{title}, with overlap", goal)
        figure = replace(compare("deltas", title, Goal({})), further=[overlapping])
    else:
        figure = compare("deltas", title, goal)
    return replace(
        figure,
        detail={**figure.detail, "plain_seconds": plain_seconds, "runs": list_runs(ours)},
        remarks=[f"fedjob without deltas: {plain_seconds:g} s", *figure.remarks],
    )


def _add_utilization(figure: Figure, training_seconds: float, goal: float) -> Figure:
    """Return a figure with each system's utilization as a remark, and with fedjob's as part of the goal."""
    rounds = {OURS: figure.value, **figure.peers}
    shares = [f"{NAMES.get(system, system)} {training_seconds / seconds:.1%}" for system, seconds in rounds.items()]
    goals = [figure.goal, f"utilization ≥ {goal:.0%}"] if goal else [figure.goal]
    return replace(
        figure,
        goal=", ".join(goals),
        met=figure.met and training_seconds / figure.value >= goal,
        remarks=[f"utilization: {', '.join(shares)}", *figure.remarks],
    )


MEASURES = {name: partial(measure, name) for name in _CASES}
