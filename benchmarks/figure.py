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
    rounds, peer_rounds: rounds of the job without training, of fedjob and of each peer (P3).
    starts: starts of a job (P4).
    transfers: transfers in each direction (P1), and rounds (P2), in turns with those of bare gRPC.
    model: size of the model of P1, P2 and the profile.
    large: size of an additional model of P2, for fedjob alone; 0 to skip it.
    model_rounds, peer_model_rounds: rounds of a job with a large model, of fedjob (P2, profile) and of each
    peer (P2). grid: combinations of model size and number of clients (P5). grid_rounds: rounds of each job
    of P5 and P7. sizes: the two model sizes that P7 compares. clients, client_model: the two numbers of
    clients that P7 compares, with a model of this size. object, cuts, seed: size of the object of P6, the
    number of connection resets, and their seed. sites, site_rounds, idle_seconds: number of sites, rounds
    and idle time of P9. crowds, aggregators: model sizes with numbers of sites, and the aggregators of W4.
    links, round_trip_seconds: the links of P10, empty for all, and their round trip. It uses `model` and `seed` too.
    exchanges, example_seeds: params/dtype of each job of P11, and the seeds with which it runs each example.
    masked_values: numbers in the model whose secure sum is timed. Its memory is measured with `model`.
    simulated_sites, simulated_rounds: the size of the simulated job.
    tree_rows, tree_rounds: the two numbers of rows on which boosted trees are trained, and the number of trees.
    """

    peers: tuple[str, ...] = ()
    folder: Path = BUILD / "bench"
    rounds: int = 200
    peer_rounds: int = 10
    starts: int = 5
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
    links: tuple[str, ...] = ()
    round_trip_seconds: float = 0.2
    exchanges: tuple[str, ...] = ("Full/Keep", "Diff/BF16", "Int8Diff/BF16")
    example_seeds: int = 3
    masked_values: int = 10_000_000
    simulated_sites: int = 100
    simulated_rounds: int = 10
    tree_rows: tuple[int, int] = (100_000, 1_000_000)
    tree_rounds: int = 100


@dataclass(frozen=True)
class Figure:
    """The result of one measure. `value` and `peers` are in `unit`. goal: "" if the measure has none.

    foreign_cores: that others used on average while it ran.
    """

    title: str
    value: float
    unit: str
    goal: str
    met: bool
    peers: dict[str, float] = field(default_factory=dict)
    detail: dict[str, Any] = field(default_factory=dict)
    foreign_cores: float = 0.0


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
