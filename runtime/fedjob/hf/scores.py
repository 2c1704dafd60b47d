"""Which of a trainer's metrics and logged values reach the job: numbers that describe the model."""

from __future__ import annotations

import logging
import math
import re
from collections.abc import Iterator, Mapping
from itertools import islice
from typing import Any

from ..client import Client
from ..model import values
from ..telemetry.warnings import VALUES_DROPPED

log = logging.getLogger("fedjob")

# What transformers adds about time, memory and progress. A metric of the script may end in `_time` or `epoch` too.
_BOOKKEEPING = re.compile(
    r"epoch|num_input_tokens_seen|grad_norm|learning_rate|total_flos|before_init_mem_[cg]pu"
    r"|.*_(runtime|(samples|steps|tokens)_per_second|(model_preparation|jit_compilation)_time|mem_[cg]pu_\w+_delta)"
)
_MOST_ITEMS = 512  # of one metric; a larger array is more likely a prediction than a score


def numbers(client: Client, found: Mapping[str, Any], rows: int | None = None) -> dict[str, float]:
    """Return the scores among what a trainer returns or logs, with a name for each item of a dict or an array.

    rows: the number of evaluated rows. Without it, nothing tells an array of scores from one with a value for each
    record, so arrays stay at the site.
    """
    kept: dict[str, float] = {}
    for name, value in found.items():
        if _BOOKKEEPING.fullmatch(name):
            continue
        try:
            kept |= _split_metric(name, value, rows)
        except _NotASummaryError as e:
            client.warn(VALUES_DROPPED, f"the metric {name} stays at the site, as it has {e}; return a summary")
    return kept


class _NotASummaryError(Exception):
    """A metric may describe single records. The text says what it has."""


def _split_metric(name: str, value: Any, rows: int | None) -> dict[str, float]:
    items = dict(islice(_list_items(name, value, rows), _MOST_ITEMS + 1))
    if len(items) > _MOST_ITEMS:
        raise _NotASummaryError(f"more than {_MOST_ITEMS} values")
    return items


def _list_items(name: str, value: Any, rows: int | None) -> Iterator[tuple[str, float]]:
    """Yield the numbers in a value under names such as eval_f1/2."""
    if rows is not None and hasattr(value, "tolist") and math.prod(getattr(value, "shape", ())) > 1:
        value = value.tolist()
    if rows is not None and isinstance(value, list | tuple):
        value = dict(enumerate(value))
    if not isinstance(value, Mapping):
        try:
            yield name, values.number(value, name)
        except (TypeError, ValueError) as e:  # it names the type, never the value
            log.info("not sent as a score: %s", e)
        return
    if len(value) == rows:
        raise _NotASummaryError("a value for each row")
    for key, item in value.items():
        yield from _list_items(f"{name}/{key}", item, rows)
