"""The metrics of a trainer that evaluates the same model several times."""

from __future__ import annotations

import itertools
from collections.abc import Mapping
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from .exchange import ModelExchange


def add_metrics(exchange: ModelExchange, metrics: Mapping[str, float], rows: Mapping[str, int]) -> None:
    """Add an evaluation of the received model to the earlier ones. rows: the number of rows behind each metric."""
    known = exchange.metrics or {}
    suffix = choose_suffix(known, metrics)
    exchange.metrics = known | {name + suffix: value for name, value in metrics.items()}
    exchange.evaluated |= {name + suffix: count for name, count in rows.items()}


def choose_suffix(known: Mapping[str, float], new: Mapping[str, float]) -> str:
    """Return what to append to the names of an evaluation so that it replaces no value: "", "_2", "_3" and so on.

    All names get the same suffix, so that a value that happens to repeat at one site has the same name as elsewhere.
    """
    suffixes = (f"_{number}" if number > 1 else "" for number in itertools.count(1))
    return next(suffix for suffix in suffixes if not _replaces_value(known, new, suffix))


def _replaces_value(known: Mapping[str, float], new: Mapping[str, float], suffix: str) -> bool:
    # The difference is NaN if either value is, which does not count as a change.
    return any(abs(known.get(name + suffix, value) - value) > 0 for name, value in new.items())
