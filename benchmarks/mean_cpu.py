"""The server's CPU time from a round's stored updates to the next task's file."""

from __future__ import annotations

import json
import statistics
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

from figure import GIB, WARM_UP_ROUNDS, Figure, Settings, mib, size_text
from folders import emptied, lightened

_CASES = (("Full", 3), ("Diff", 3), ("Int8Diff", 3), ("Full", 1))  # spec.model.exchange.params, and the sites
_PROGRAM = Path(__file__).with_name("mean_rounds.py")


def measure(settings: Settings) -> Figure:
    """Return a row for each case. Raises subprocess.CalledProcessError."""
    first, *further = (_measure_case(settings, *case) for case in _CASES)
    return replace(first, further=further)


def _measure_case(settings: Settings, params: str, sites: int) -> Figure:
    size = settings.model // 4
    folder = emptied(settings.folder / "mean-cpu")
    arguments = (folder, size, sites, params, WARM_UP_ROUNDS + settings.model_rounds)
    output = subprocess.check_output([sys.executable, _PROGRAM, *map(str, arguments)], encoding="utf-8")
    lightened(folder)
    rounds = [json.loads(line) for line in output.splitlines()[WARM_UP_ROUNDS:]]

    def per_gib(key: str) -> float:
        return round(statistics.median(each[key] for each in rounds) * GIB / size, 2)

    title = f"CPU of the mean, {size_text(size)} bfloat16 model, {sites} site{'s' * (sites > 1)}, {params}"
    detail = {"seconds_per_gib": per_gib("seconds"), "peak_mib": mib(rounds[-1]["peakBytes"])}
    return Figure(title, per_gib("cpuSeconds"), "s per GiB", "", True, detail=detail)
