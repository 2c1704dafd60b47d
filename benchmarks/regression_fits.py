"""Regression: the CPU time of all sites together, with their disclosure checks, for several models and tables."""

from __future__ import annotations

import json
import sys
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
from figure import Figure, Settings, spread
from folders import ROOT, emptied
from processes import contained, start, succeed

SITES, RUNS = 4, 3
_LEVELS = 5  # of a categorical predictor
_SCRIPT = Path(__file__).parent / "fits" / "with_fedjob.py"
_SECONDS = 1800.0


@dataclass(frozen=True)
class Case:
    """A model. scale: a factor on the rows. is_pooled: whether it has pooled thresholds, and so masks."""

    family: str = "Logistic"
    scale: float = 1
    numeric: int = 20
    categorical: int = 0
    is_pooled: bool = False


CASES = {
    "logistic": Case(),
    "small": Case(scale=0.01),
    "large": Case(scale=10),
    "categories": Case(numeric=4, categorical=4),
    "wide": Case(numeric=100),
    "pooled": Case(scale=0.3, is_pooled=True),
    "linear": Case("Linear"),
    "poisson": Case("Poisson"),
    "cox": Case("Cox"),
}


def measure(settings: Settings) -> Figure:
    """Return a row for each case. Raises MeasureError."""
    first, *further = (measure_case(settings, case) for case in CASES.values())
    return replace(first, further=further)


def measure_case(settings: Settings, case: Case, runtime: Path = ROOT / "runtime") -> Figure:
    """Run a case's job a few times. runtime: has the package fedjob. Raises MeasureError."""
    folder = emptied(settings.folder / "regression-fits")
    rows = max(round(settings.table_rows / 10 * case.scale), 1000)
    _write_sites(folder, case, rows)
    _write_job(folder, case)
    seconds = spread(_measure_sites(folder, runtime) for _ in range(min(RUNS, settings.transfers)))
    predictors = f"{case.numeric} numeric and {case.categorical} categorical predictors"
    thresholds = ", pooled thresholds" if case.is_pooled else ""
    title = f"CPU of {SITES} sites in a regression: {case.family}, {rows:,} rows, {predictors}{thresholds}"
    return Figure(title, seconds["median"], "s", goal="", met=True, detail=seconds)


def _write_sites(folder: Path, case: Case, rows: int) -> None:
    """Write independent predictors, of which the numeric ones determine a noisy outcome."""
    random = np.random.default_rng(0)
    size = rows // SITES
    for number in range(SITES):
        table = {f"x{at}": random.standard_normal(size) for at in range(case.numeric)}
        risk = sum(table.values()) / np.sqrt(case.numeric)
        table |= {f"c{at}": random.integers(_LEVELS, size=size) for at in range(case.categorical)}
        table["y"] = {
            "Linear": risk + random.standard_normal(size),
            "Logistic": risk + random.logistic(size=size) > 0,
            "Poisson": random.poisson(np.exp(risk / 2)),
            "Cox": random.random(size) < 0.7,
        }[case.family]
        table["days"] = np.ceil(random.exponential(365 * np.exp(-risk / 2)))
        np.savez(folder / f"site-{number}.npz", **table)


def _write_job(folder: Path, case: Case) -> None:
    numeric = [{"name": f"x{at}"} for at in range(case.numeric)]
    categorical = [{"name": f"c{at}", "categories": list(map(str, range(_LEVELS)))} for at in range(case.categorical)]
    options: dict[str, Any] = {"family": case.family, "outcome": "y", "predictors": numeric + categorical}
    spec = {
        "workflow": {"type": "Regression", "options": options},
        "trainer": {"command": ["python", str(_SCRIPT), str(folder)]},
        "sites": [{"name": f"site-{number}"} for number in range(SITES)],
    }
    if case.family == "Cox":
        options["time"] = "days"
    if case.is_pooled:
        options["thresholds"] = "Pooled"
        spec["privacy"] = {"secureAggregation": "Masks"}
    job = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "fit"}, "spec": spec}
    (folder / "job.json").write_text(json.dumps(job), encoding="utf-8")


def _measure_sites(folder: Path, runtime: Path) -> float:
    """Run the job, and return the CPU time that its sites have spent in `fit_regression`."""
    log = folder / "fedjob.log"
    with contained():
        command: list[str | Path] = [Path(sys.executable).with_name("fedjob"), "run", "job.json"]
        succeed(start(command, log, cwd=folder, env={"PYTHONPATH": str(runtime)}), log, _SECONDS)
    return sum(float(path.read_text(encoding="utf-8")) for path in folder.glob("*.seconds"))
