"""Tables: the CPU time and memory of `read_table`, against those of `pandas.read_csv`."""

from __future__ import annotations

import csv
import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import numpy as np
from figure import Figure, Settings, mib, spread
from folders import emptied
from processes import MeasureError

GOAL_CPU, GOAL_MEMORY, GOAL_SCHEMA = 3.0, 2.0, 1.3
READERS = ("pandas", "fedjob", "schema")
DIALECTS: dict[str, dict[str, Any]] = {
    "plain": {},
    "quoted": {"quoting": csv.QUOTE_ALL},
    "German": {"sep": ";", "decimal": ",", "lineterminator": "\r\n", "encoding": "cp1252"},
}
_SCRIPT = Path(__file__).parent / "table_readers" / "read_once.py"


def measure(settings: Settings) -> Figure:
    """Read the same table in each dialect. The readers take turns, each in a new process."""
    folder = emptied(settings.folder / "tables")
    files = [_compare(path, settings.transfers) for path in _write_files(folder, settings.table_rows)]
    slowest = max(files, key=lambda file: file["cpu_ratio"]["median"])
    return Figure(
        title=f"CPU of reading 4 of 11 columns, {settings.table_rows:,} rows, {slowest['dialect']} CSV",
        value=slowest["seconds"]["fedjob"],
        unit="s",
        goal=f"≤ {GOAL_CPU:g} × pandas' CPU, {GOAL_MEMORY:g} × its memory; with a schema, {GOAL_SCHEMA:g} × that",
        met=all(map(_meets_goals, files)),
        peers={"pandas": slowest["seconds"]["pandas"]},
        detail={"rows": settings.table_rows, "files": files},
    )


def _write_files(folder: Path, rows: int) -> list[Path]:
    """Write an ID, eight measurements, a ward and a label."""
    import pandas as pd

    random = np.random.default_rng(0)
    table = pd.DataFrame({"id": [f"P-{number:07}" for number in range(rows)]})
    for i in range(8):
        table[f"x{i}"] = random.normal(50, 10, rows).round(i % 3 + 1)
    table["ward"] = random.choice(["Nord", "Süd", "Intensiv"], rows)
    table["label"] = random.integers(2, size=rows)
    for dialect, options in DIALECTS.items():
        table.to_csv(folder / f"{dialect}.csv", index=False, **options)
    return [folder / f"{dialect}.csv" for dialect in DIALECTS]


def _compare(path: Path, turns: int) -> dict[str, Any]:
    runs = [{reader: _read_once(reader, path) for reader in READERS} for _ in range(turns)]
    if len({result["sum"] for turn in runs for result in turn.values()}) > 1:
        raise MeasureError(f"the readers disagree on the values of {path}")
    return {
        "dialect": path.stem,
        "seconds": {reader: spread(turn[reader]["seconds"] for turn in runs)["median"] for reader in READERS},
        "mib": {reader: mib(spread(turn[reader]["peak"] for turn in runs)["median"]) for reader in READERS},
        "cpu_ratio": spread((turn["fedjob"]["seconds"] / turn["pandas"]["seconds"] for turn in runs), 2),
        "schema_ratio": spread((turn["schema"]["seconds"] / turn["fedjob"]["seconds"] for turn in runs), 2),
    }


def _read_once(reader: str, path: Path) -> dict[str, float]:
    done = subprocess.run([sys.executable, _SCRIPT, reader, path], capture_output=True, encoding="utf-8", check=False)
    if done.returncode:
        raise MeasureError(f"{reader} could not read {path}: {done.stderr[-300:]}")
    return dict(json.loads(done.stdout))


def _meets_goals(file: dict[str, Any]) -> bool:
    memory = file["mib"]
    return bool(
        file["cpu_ratio"]["median"] <= GOAL_CPU
        and memory["fedjob"] <= GOAL_MEMORY * memory["pandas"]
        and file["schema_ratio"]["median"] <= GOAL_SCHEMA
        and memory["schema"] <= GOAL_SCHEMA * memory["fedjob"]
    )
