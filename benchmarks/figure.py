"""Settings and results of measures, with shared statistics."""

from __future__ import annotations

import statistics
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from folders import BUILD

MIB, GIB = 1 << 20, 1 << 30
WARM_UP_ROUNDS = 2  # not counted: they allocate the memory and files that later rounds reuse


@dataclass(frozen=True)
class Settings:
    """The extent of each measure. All sizes are in bytes.

    peers: other frameworks to compare with.
    folder: working folder of the measures; the result is written next to it.
    round_trip_seconds: of the emulated links, except those of replayed.py.
    fine_tunes: whether replayed weights come from fine-tuning; if not, all are random.
    exchanges: params/dtype of each job of `traffic`.
    tree_rows, tree_rounds: the two numbers of rows on which boosted trees are trained, and the number of trees.
    table_rows: of the CSV files that `tables` reads. `queries` reads ten times as many.
    scored_rows: the numbers of rows at each site that `scores` evaluates.
    against: the commit with which the measures of against.py compare the working tree.
    releases: whose operators `placement` compares with; the first one sets the goal.

    `run.py --help` describes the other fields.
    """

    peers: tuple[str, ...] = ()
    folder: Path = BUILD / "bench"
    rounds: int = 200
    peer_rounds: int = 10
    starts: int = 3
    transfers: int = 5
    model: int = GIB
    large: int = 4 * GIB
    model_rounds: int = 7
    peer_model_rounds: int = 4
    grid: tuple[tuple[int, int], ...] = tuple((s * GIB, n) for s, n in ((1, 2), (1, 4), (1, 8), (1, 16), (4, 2), (4, 4), (8, 2)))  # fmt: skip
    grid_rounds: int = 3
    sizes: tuple[int, int] = (GIB, 8 * GIB)
    clients: tuple[int, int] = (2, 16)
    client_model: int = GIB
    object: int = 128 * GIB
    cuts: int = 20
    seed: int = 1
    sites: int = 64
    site_rounds: int = 60
    idle_seconds: float = 30.0
    crowds: tuple[tuple[int, int], ...] = ((MIB // 64, 1000), (16 * MIB, 32))
    aggregators: int = 4
    links: tuple[str, ...] = ("default-buffers", "lossy-default-buffers")
    gateway_job: tuple[int, int] = (512 * MIB, 8)
    remote_job: tuple[int, int] = (64 * MIB, 64)
    far_model: int = GIB
    turns: int = 0
    fine_tunes: bool = True
    buffers: int = 0
    round_trip_seconds: float = 0.2
    exchanges: tuple[str, ...] = ("Full/Keep", "Diff/BF16", "Int8Diff/BF16")
    example_seeds: int = 3
    masked_values: int = 10_000_000
    simulated_sites: int = 100
    simulated_rounds: int = 10
    tree_rows: tuple[int, int] = (100_000, 1_000_000)
    tree_rounds: int = 100
    table_rows: int = 1_000_000
    scored_rows: tuple[int, ...] = (1000, 30_000, 1_000_000)
    placed_jobs: int = 1000
    placements: int = 3
    slow_links: tuple[tuple[float, int], ...] = ((1, 5 * MIB), (5, 12 * MIB), (5, 24 * MIB))  # Mbit/s, and a model
    listed_jobs: int = 1000
    against: str = ""
    releases: tuple[str, ...] = ("20a10a60",)


@dataclass(frozen=True)
class Figure:
    """The result of one measure. `value` and `peers` are in `unit`. goal: "" if the measure has none.

    foreign_cores: that others used on average while it ran.
    remarks: what a reader needs to judge the figure. further: more rows of the same measure.
    """

    title: str
    value: float
    unit: str
    goal: str
    met: bool
    peers: dict[str, float] = field(default_factory=dict)
    detail: dict[str, Any] = field(default_factory=dict)
    foreign_cores: float = 0.0
    remarks: list[str] = field(default_factory=list)
    further: list[Figure] = field(default_factory=list)


def load_text(foreign_cores: float) -> str:
    """Format the foreign load of a measure, with a warning above half a core."""
    return f"{foreign_cores:.2f}" + (" (disturbed)" if foreign_cores > 0.5 else "")


def p95(values: list[float]) -> float:
    """Return the 95th percentile of at least two values."""
    return statistics.quantiles(values, n=20, method="inclusive")[-1]


def milliseconds(seconds: float) -> float:
    return round(seconds * 1000, 3)


def mib(size: float) -> float:
    return round(size / MIB, 1)


def gib_per_second(size: int, seconds: float) -> float:
    return round(size / GIB / seconds, 3)


def size_text(size: int) -> str:
    """Format a size: 1 GiB, 16 MiB, 10 KiB."""
    for unit, name in ((GIB, "GiB"), (MIB, "MiB"), (1 << 10, "KiB")):
        if size >= unit:
            return f"{size / unit:g} {name}"
    return f"{size} bytes"


def spread(values: Iterable[float], digits: int = 3) -> dict[str, float]:
    """Return median, minimum and maximum, rounded."""
    kept = list(values)
    return {name: round(f(kept), digits) for name, f in (("median", statistics.median), ("min", min), ("max", max))}
