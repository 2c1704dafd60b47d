"""Bytes on the wire in a round, by `spec.model.exchange`, and the accuracy that int8 updates cost."""

from __future__ import annotations

import json
import statistics
from dataclasses import replace
from pathlib import Path
from typing import Any

import ours
from figure import Figure, Settings, mib, size_text
from folders import ROOT, emptied
from processes import contained, start, succeed

GOAL_BF16, GOAL_INT8, GOAL_POINTS = 0.51, 0.27, 0.5
FULL, BF16, INT8 = "Full/Keep", "Diff/BF16", "Int8Diff/BF16"  # params/dtype
EXAMPLES = ("mnist/job.yaml", "workflows/scaffold.yaml")
_ROUNDS = 2  # the last is measured: it has a residual
_EXAMPLE_SECONDS = 600.0


def measure(settings: Settings) -> Figure:
    """Return the bytes that a site sends with int8 updates, as a share of the float32 model."""
    rounds = {exchange: _round(settings, exchange) for exchange in settings.exchanges}
    shares = {exchange: each["shares"] for exchange, each in rounds.items()}
    halved = BF16 in shares and max(shares[BF16].values()) <= GOAL_BF16
    accuracy = {example: _accuracies(settings, example) for example in EXAMPLES if settings.example_seeds}
    accurate = bool(accuracy) and all(abs(each["points_gained"]) <= GOAL_POINTS for each in accuracy.values())
    return Figure(
        title=f"bytes of an int8 upload, {size_text(settings.model)} of fp32 (both ways: {shares[INT8]['both']:.2f} ×)",
        value=shares[INT8]["up"],
        unit="×",
        goal=f"≤ {GOAL_INT8:g} × up, accuracy within {GOAL_POINTS:g} point; BF16 ≤ {GOAL_BF16:g} × both ways",
        met=shares[INT8]["up"] <= GOAL_INT8 and halved and accurate,
        detail={"rounds": rounds, "accuracy": accuracy},
    )


def _round(settings: Settings, exchange: str) -> dict[str, Any]:
    """Return the TCP payload of one site's round, and the peak memory of both ends."""
    job = ours.large(settings.model, 1, _ROUNDS)
    arguments = str(job.work.tensors), str(job.work.values), str(Path(__file__).parent)
    job = replace(job, script="relayed.py", arguments=arguments, exchange=_fields(exchange))
    run = ours.run(settings.folder / "traffic" / exchange, job)
    up, down = (run.marks.of(way)[-1].value for way in ("up", "down"))
    sizes = {"up": up, "down": down, "both": (up + down) / 2}
    [base] = run.marks.of("interpreter")
    return {
        "mib": {"up": mib(up), "down": mib(down), "both": mib(up + down)},
        "shares": {way: round(size / settings.model, 3) for way, size in sizes.items()},
        "seconds": run.train[-1]["seconds"],
        "server_peak_mib": mib(run.usage.peak("server")),
        "client_peak_mib": mib(run.usage.peak(f"client/{base.site}") - base.value),
    }


def _accuracies(settings: Settings, example: str) -> dict[str, Any]:
    """Return an example's accuracy with each seed, and the mean difference that int8 makes."""
    full, int8 = (
        [_accuracy(settings, example, exchange, seed) for seed in range(settings.example_seeds)]
        for exchange in (FULL, INT8)
    )
    return {FULL: full, INT8: int8, "points_gained": round(statistics.mean(int8) - statistics.mean(full), 2)}


def _accuracy(settings: Settings, example: str, exchange: str, seed: int) -> float:
    """Run an example, and return the accuracy of its final model in percent."""
    folder = emptied(settings.folder / "traffic" / exchange / f"{Path(example).parent}-{seed}")
    changes = "--set", f"workflow.seed={seed}", "--set", f"model.exchange={json.dumps(_fields(exchange))}"
    command, log = (ours.COMMAND, "run", ROOT / "examples" / example, "--runs", folder, *changes), folder / "run.log"
    with contained():
        succeed(start(command, log, cwd=folder, env={}), log, _EXAMPLE_SECONDS)
    [history] = folder.glob("*-01/history.jsonl")
    evaluation = json.loads(history.read_text(encoding="utf-8").splitlines()[-1])
    return round(100 * float(evaluation["metrics"]["accuracy"]), 2)


def _fields(exchange: str) -> dict[str, str]:
    return dict(zip(("params", "dtype"), exchange.split("/"), strict=True))
