"""Boosted trees: the CPU of a whole job with four sites, against XGBoost on the pooled rows and the last release."""

from __future__ import annotations

import importlib.util
import json
import resource
import sys
from pathlib import Path
from typing import Any

import numpy as np
import release
from figure import Figure, Settings, spread
from folders import emptied
from peers.environment import environment
from processes import contained, start, succeed

SITES, FEATURES, PAIRS = 4, 30, 3
OPTIONS = {"maxDepth": 6, "bins": 256, "learningRate": 0.1}
GOAL_SMALL, GOAL_LARGE = 6.0, 5.0  # times the CPU of XGBoost
GOAL_GROWTH = 1.1  # of the CPU per row, from the smaller table to the larger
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
        remarks=[
            f"{each['rows']:,} rows: {each['toRelease']['median']} × {release.VERSION}" for each in (small, large)
        ],
        detail={"rounds": rounds, "sizes": [small, large]},
    )


def _compare(settings: Settings, rows: int, python: Path) -> dict[str, Any]:
    folder = emptied(settings.folder / "boosted-trees")
    _write_sites(folder, rows)
    spec = {
        "workflow": {"type": "BoostedTrees", "rounds": settings.tree_rounds, "options": OPTIONS},
        "trainer": {"command": ["python", str(_SCRIPTS / "with_fedjob.py"), str(folder)]},
        "sites": [{"name": f"site-{number}"} for number in range(SITES)],
    }
    job = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "trees"}, "spec": spec}
    (folder / "job.json").write_text(json.dumps(job), encoding="utf-8")
    run: list[str | Path] = [Path(sys.executable).with_name("fedjob"), "run", folder / "job.json"]
    commands: dict[str, list[str | Path]] = {
        "fedjob": run,
        "release": ["env", f"PYTHONPATH={release.extract_runtime()}", *run],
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
        "toRelease": spread((turn["fedjob"] / turn["release"] for turn in turns), 2),
        "loss": {name: round(loss, 4) for name, loss in zip(("fedjob", "xgboost"), losses, strict=True)},
    }


def _write_sites(folder: Path, rows: int) -> None:
    """Write normal features, of which twelve determine a noisy label."""
    random = np.random.default_rng(0)
    for number in range(SITES):
        x = random.standard_normal((rows // SITES, FEATURES), np.float32)
        y = x[:, :10].sum(axis=1) / 2 + x[:, 10] * x[:, 11] + random.standard_normal(len(x)) > 0
        np.savez(folder / f"site-{number}.npz", x=x, y=y)


def _cpu_seconds(command: list[str | Path], log: Path) -> float:
    """Return the CPU time of a command and of all processes that it starts."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    with contained():
        succeed(start(command, log, cwd=log.parent, env={}), log, _SECONDS)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
