"""Rounds of the working tree beside those of an earlier commit: `run.py --against REV`."""

from __future__ import annotations

import compileall
import io
import statistics
import subprocess
import tarfile
import tempfile
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path

import boosted_trees
import ours
import regression_fits
from figure import WARM_UP_ROUNDS, Figure, Settings, milliseconds
from folders import BUILD, ROOT
from processes import MeasureError
from replayed import FAR, Arm, Case, Run, describe_case, run_arms

GOAL_RATIO = 1.05
_CURRENT = "working tree"
_TURNS = 4  # over loopback, where rounds vary most
_COSTS: dict[str, Callable[[Run], float]] = {
    "Later round": lambda run: run.seconds,
    "First two rounds": lambda run: sum(run.round_seconds[:WARM_UP_ROUNDS]),
    "CPU of a later round": lambda run: run.cpu_seconds,
    "CPU of the server's event loop": lambda run: run.loop_seconds,
}


def compare_empty_rounds(settings: Settings) -> Figure:
    """Compare the median round with a model of 10 KB. Raises MeasureError."""

    def measure(runtime: Path) -> float:
        job = replace(ours.empty(settings.rounds), runtime=runtime)
        run = ours.run(settings.folder / "against-empty-round", job)
        return milliseconds(statistics.median(run.marks.round_seconds(job.work.clients)))

    return _compare("Empty round: 10 KB, 2 sites, loopback", _alternate(settings, measure), "ms")


def compare_replayed_rounds(name: str, case: Case, settings: Settings) -> Figure:
    """Return a row for each cost of a case. Raises NoLinkError, or MeasureError, also if the models differ."""
    arms = {version: Arm(runtime=runtime) for version, runtime in _list_runtimes(settings).items()}
    runs = run_arms(settings, f"against-{name}", case, arms)
    conditions = ", ".join(describe_case(settings, case).values())
    rows = []
    for cost, read in _COSTS.items():
        seconds = {version: [read(run) for run in found] for version, found in runs.items()}
        rows.append(_compare(f"{cost}: {conditions}", seconds, "s"))
    return replace(rows[0], further=rows[1:])


def compare_trees(settings: Settings) -> Figure:
    """Compare the time and the bytes of a tree on a hospital's link. Raises NoLinkError or MeasureError."""
    runs = _alternate(settings, partial(boosted_trees.measure_tree, settings))
    rows = []
    for unit, title in boosted_trees.COSTS.items():
        rows.append(_compare(title, {version: [run[unit] for run in found] for version, found in runs.items()}, unit))
    return replace(rows[0], further=rows[1:])


def compare_regression(settings: Settings) -> Figure:
    """Compare the sites' CPU time in a logistic regression. Raises MeasureError."""
    measure = partial(regression_fits.measure_case, replace(settings, transfers=1), regression_fits.CASES["logistic"])
    runs = _alternate(settings, lambda runtime: measure(runtime).value)
    return _compare("CPU of the sites in a logistic regression", runs, "s")


def _alternate[T](settings: Settings, measure: Callable[[Path], T]) -> dict[str, list[T]]:
    """Return the results of each version. Every other turn reverses their order."""
    runtimes = _list_runtimes(settings)
    found: dict[str, list[T]] = {version: [] for version in runtimes}
    for turn in range(settings.turns or _TURNS):
        for version in reversed(runtimes) if turn % 2 else runtimes:
            found[version].append(measure(runtimes[version]))
    return found


def _list_runtimes(settings: Settings) -> dict[str, Path]:
    """Return the directory with the package fedjob of each version, the earlier one first."""
    commit = _run_git("rev-parse", "--short", f"{settings.against}^{{commit}}").decode().strip()
    runtimes = {commit: _extract_runtime(commit), _CURRENT: ROOT / "runtime"}
    for runtime in runtimes.values():
        compileall.compile_dir(runtime, quiet=1)  # or its first job would pay for that
    return runtimes


def _extract_runtime(commit: str) -> Path:
    """Return the directory `runtime` of a commit, which is kept for later runs."""
    runtime = BUILD / f"runtime-{commit}"
    if not runtime.exists():
        BUILD.mkdir(exist_ok=True)
        archived = io.BytesIO(_run_git("archive", commit, "runtime"))
        with tempfile.TemporaryDirectory(dir=BUILD) as scratch, tarfile.open(fileobj=archived) as archive:
            archive.extractall(scratch, filter="data")
            Path(scratch, "runtime").rename(runtime)
    return runtime


def _run_git(*arguments: str) -> bytes:
    done = subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, check=False)
    if done.returncode:
        raise MeasureError(f"git {' '.join(arguments)} failed: {done.stderr.decode().strip()}")
    return done.stdout


def _compare(title: str, runs: dict[str, list[float]], unit: str) -> Figure:
    """Return the ratio of the versions' medians. runs: a value in `unit` for each run, the earlier version first."""
    commit, _ = runs
    ratio = round(statistics.median(runs[_CURRENT]) / statistics.median(runs[commit]), 3)
    remarks = [f"{version}: {', '.join(f'{each:.2f}' for each in found)} {unit}" for version, found in runs.items()]
    return Figure(title, ratio, f"× {commit}", f"≤ {GOAL_RATIO:g} ×", ratio <= GOAL_RATIO, remarks=remarks)


_CASES = {
    "round": Case(None, 1 / 2, sites=2, warm_up=WARM_UP_ROUNDS, rounds=5, turns=_TURNS),
    "far-round": Case(FAR, 1 / 4, warm_up=WARM_UP_ROUNDS, rounds=3, turns=2),
}
MEASURES: dict[str, Callable[[Settings], Figure]] = {
    "empty-round": compare_empty_rounds,
    **{name: partial(compare_replayed_rounds, name, case) for name, case in _CASES.items()},
    "boosted-trees-link": compare_trees,
    "regression": compare_regression,
}
