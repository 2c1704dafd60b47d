"""Boosted trees with four sites.

The CPU of a whole job, against XGBoost on the pooled rows. And the bytes and the time of a tree on
a table of mostly discrete columns, over a link that the sites share.
"""

from __future__ import annotations

import importlib.util
import json
import resource
import statistics
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
from far_loopback import far_loopback
from figure import Figure, Settings, spread
from folders import ROOT, emptied
from high_latency import DEFAULT
from peers.environment import environment
from processes import contained, start, succeed

SITES, FEATURES, PAIRS = 4, 30, 3
OPTIONS = {"maxDepth": 6, "bins": 256, "learningRate": 0.1}
GOAL_SMALL, GOAL_LARGE = 6.0, 5.0  # times the CPU of XGBoost
GOAL_GROWTH = 1.1  # of the CPU per row, from the smaller table to the larger
CONTINUOUS = 8  # features of the discrete table; the others have two to five values
LINK = replace(DEFAULT, bytes_per_second=100e6 / 8, round_trip_seconds=0.05, queue_bytes=2_500_000)
COSTS = {"s": "Time of a tree", "MB": "Upload of a site for a tree"}  # by unit
_LINK_ROUNDS = 8
_SCRIPTS = Path(__file__).parent / "trees"
_SECONDS = 1800.0


def measure(settings: Settings) -> Figure:
    """Train on two numbers of rows. The systems take turns."""
    has_xgboost = importlib.util.find_spec("xgboost") is not None
    python = Path(sys.executable) if has_xgboost else environment("xgboost-cpu", "3.2.0", torch=False) / "bin/python"
    (few, many), rounds = settings.tree_rows, settings.tree_rounds
    small, large = (_compare(settings, rows, python) for rows in settings.tree_rows)
    growth = large["fedjob"]["median"] / many / (small["fedjob"]["median"] / few)
    return Figure(
        title=f"CPU of {rounds} boosted trees, {many:,} rows × {FEATURES} features, {SITES} sites",
        value=large["fedjob"]["median"],
        unit="s",
        goal=f"≤ {GOAL_LARGE:g} × pooled XGBoost; ≤ {GOAL_SMALL:g} × on {few:,} rows, and at most linear from there",
        met=small["ratio"]["median"] <= GOAL_SMALL and large["ratio"]["median"] <= GOAL_LARGE and growth <= GOAL_GROWTH,
        peers={"xgboost": large["xgboost"]["median"]},
        detail={"rounds": rounds, "sizes": [small, large]},
    )


def measure_on_link(settings: Settings) -> Figure:
    """Train on the discrete table. Raises NoLinkError or MeasureError."""
    runs = [measure_tree(settings) for _ in range(min(PAIRS, settings.transfers))]
    table = f"{CONTINUOUS} continuous and {FEATURES - CONTINUOUS} discrete features"
    link = f"{LINK.bytes_per_second * 8 / 1e6:g} Mbit/s and {LINK.round_trip_seconds * 1000:g} ms"
    rows = []
    for unit, title in COSTS.items():
        cost = spread(run[unit] for run in runs)
        subject = f"{title}: {table}, {SITES} sites sharing {link}"
        rows.append(Figure(subject, cost["median"], unit, goal="", met=True, detail=cost))
    return replace(rows[0], further=rows[1:])


def measure_tree(settings: Settings, runtime: Path = ROOT / "runtime") -> dict[str, float]:
    """Return a tree's median `COSTS`, without the first round, which finds the bins. runtime: has the package fedjob."""
    folder = emptied(settings.folder / "boosted-trees-link")
    _write_sites(folder, settings.tree_rows[0], continuous=CONTINUOUS)
    command = _write_job(folder, min(_LINK_ROUNDS, settings.tree_rounds))
    log = folder / "fedjob.log"
    with far_loopback(LINK, settings.seed), contained():
        succeed(start(command, log, cwd=folder, env={"PYTHONPATH": str(runtime)}), log, _SECONDS)
    lines = next(folder.glob("runs/*/history.jsonl")).read_text(encoding="utf-8").splitlines()
    trees = [json.loads(line) for line in lines[1:-1]]
    return {
        "s": statistics.median(tree["seconds"] for tree in trees),
        "MB": statistics.median(tree["sites"]["site-0"]["bytesUp"] for tree in trees) / 1e6,
    }


def _compare(settings: Settings, rows: int, python: Path) -> dict[str, Any]:
    folder = emptied(settings.folder / "boosted-trees")
    _write_sites(folder, rows, continuous=FEATURES)
    run = _write_job(folder, settings.tree_rounds)
    commands: dict[str, list[str | Path]] = {
        "fedjob": run,
        "masked": [*run, "--set", "spec.privacy.secureAggregation=Masks"],
        "xgboost": [python, _SCRIPTS / "with_xgboost.py", folder, str(settings.tree_rounds), json.dumps(OPTIONS)],
    }
    turns = [
        {name: _cpu_seconds(command, folder / f"{name}.log") for name, command in commands.items()}
        for _ in range(min(PAIRS, settings.transfers))
    ]
    history = next(folder.glob("runs/*/history.jsonl")).read_text(encoding="utf-8").splitlines()
    losses = json.loads(history[-1])["metrics"]["train_loss"], float((folder / "loss").read_text(encoding="utf-8"))
    return {
        "rows": rows,
        **{name: spread((turn[name] for turn in turns), 1) for name in commands},
        "ratio": spread((turn["fedjob"] / turn["xgboost"] for turn in turns), 2),
        "loss": {name: round(loss, 4) for name, loss in zip(("fedjob", "xgboost"), losses, strict=True)},
    }


def _write_job(folder: Path, rounds: int) -> list[str | Path]:
    """Write the job for the sites in a folder, and return the command that runs it."""
    spec = {
        "workflow": {"type": "BoostedTrees", "rounds": rounds, "options": OPTIONS},
        "trainer": {"command": ["python", str(_SCRIPTS / "with_fedjob.py"), str(folder)]},
        "sites": [{"name": f"site-{number}"} for number in range(SITES)],
    }
    job = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "trees"}, "spec": spec}
    (folder / "job.json").write_text(json.dumps(job), encoding="utf-8")
    return [Path(sys.executable).with_name("fedjob"), "run", folder / "job.json"]


def _write_sites(folder: Path, rows: int, *, continuous: int) -> None:
    """Write normal features, of which twelve determine a noisy label. All but the first so many are then coarsened."""
    random = np.random.default_rng(0)
    for number in range(SITES):
        x = random.standard_normal((rows // SITES, FEATURES), np.float32)
        y = x[:, :10].sum(axis=1) / 2 + x[:, 10] * x[:, 11] + random.standard_normal(len(x)) > 0
        for at in range(continuous, FEATURES):
            x[:, at] = np.digitize(x[:, at], np.linspace(-1, 1, 1 + at % 4))
        np.savez(folder / f"site-{number}.npz", x=x, y=y)


def _cpu_seconds(command: list[str | Path], log: Path) -> float:
    """Return the CPU time of a command and of all processes that it starts."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    with contained():
        succeed(start(command, log, cwd=log.parent, env={}), log, _SECONDS)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
