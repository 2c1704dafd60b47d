"""Records that a dataset serves more than once, each time with a clip and a sampling chance of its own.

A repeat is the same row of an inner dataset, or the same memory. Equal values alone prove nothing, because two patients
may have the same row; `copies` decides when they do.
"""

from __future__ import annotations

import copy
import logging
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import numpy as np
from numpy.typing import NDArray
from torch.utils.data import ConcatDataset, Dataset, Subset

from .. import random_state
from .records import digest_values, read_values
from .survey import READING_SECONDS, Survey

Rows = NDArray[np.int64]
log = logging.getLogger("fedjob")
_REPEATS = (
    "private(): dataset repeats records, but epsilon holds only for one that occurs once; instead of oversampling, "
    "weight each record's loss by its class"
)
_COPIES = (
    "private(): dataset repeats records: many have exactly the same features and label, as after oversampling, but "
    "epsilon holds only for a record that occurs once. Drop the duplicates, and weight each record's loss by its class. "
    "If they are different people, let the dataset return each one's ID too"
)


def check(dataset: Any, survey: Survey) -> None:
    """Raise ValueError if the dataset shows a repeat."""
    with random_state.preserved():
        if survey.shares_memory or _repeats_rows(dataset):
            raise ValueError(_REPEATS)
    if survey.are_copied:
        raise ValueError(_COPIES)
    if survey.equal:
        log.info(
            "%d of %d records have the same values as another; epsilon holds for different people with equal records, "
            "but not for duplicates of one record", survey.equal, survey.records,
        )  # fmt: skip


def _repeats_rows(dataset: Any) -> bool:
    rows_by_source: defaultdict[int, list[Rows]] = defaultdict(list)
    for source, rows in _resolve(dataset, np.arange(len(dataset))):
        rows_by_source[id(source)].append(rows)
    return any(_find_twins(np.concatenate(parts)) for parts in rows_by_source.values())


def _resolve(dataset: Any, rows: Rows) -> Iterator[tuple[Any, Rows]]:
    """Yield the innermost datasets that these rows come from, each with its own rows."""
    if isinstance(dataset, Subset):
        indices = np.fromiter(map(int, dataset.indices), np.int64)
        inner: Any = dataset.dataset
        yield from _resolve(inner, indices[rows] % len(inner))
    elif isinstance(dataset, ConcatDataset):
        start = 0
        for part, end in zip(dataset.datasets, dataset.cumulative_sizes, strict=True):
            if len(inside := rows[(start <= rows) & (rows < end)]):
                yield from _resolve(part, inside - start)
            start = end
    elif (selection := _read_selection(dataset)) is not None:
        yield dataset, selection[rows]
    elif (wrapped := _unwrap(dataset, rows)) is not None:
        yield from _resolve(*wrapped)
    else:
        yield dataset, rows


def _read_selection(dataset: Any) -> Rows | None:
    """Return the rows that `select` has chosen from the table of a Hugging Face dataset."""
    if not _is_table(dataset) or dataset._indices is None:
        return None
    return np.asarray(dataset._indices.column(0), np.int64)


def _is_table(dataset: Any) -> bool:
    return type(dataset).__module__.startswith("datasets.") and hasattr(dataset, "_indices")


class _RowRequestedError(Exception):
    """Carries the row that a wrapper has asked for."""


class _Informer:
    """Takes the place of an inner dataset, and tells the requested row instead of reading it."""

    def __init__(self, length: int) -> None:
        self._length = length

    def __len__(self) -> int:
        return self._length

    def __getitem__(self, row: Any) -> Any:
        raise _RowRequestedError(range(self._length)[row])


def _unwrap(dataset: Any, rows: Rows) -> tuple[Any, Rows] | None:
    """Return the one dataset inside a wrapper, and the rows that it serves from there; None if that is not evident."""
    attributes = getattr(dataset, "__dict__", {})
    names = [name for name, value in attributes.items() if isinstance(value, Dataset) or _is_table(value)]
    if len(names) != 1:
        return None
    inner = attributes[names[0]]
    requested = _list_requests(dataset, names[0], rows)
    if requested is None:
        return None
    # Several rows may use one inner row in different ways, as the slices of a scan do.
    twins = _find_twins(requested)
    if twins and not _are_equal(dataset, *rows[twins].tolist()):
        return None
    return inner, requested


def _list_requests(dataset: Any, name: str, rows: Rows) -> Rows | None:
    """Return the row of an attribute that a wrapper reads first for each of its own, for as many as time allows."""
    requested = []
    deadline = time.monotonic() + READING_SECONDS
    # This is the script's code on a stand-in. If it fails there, the wrapper shows nothing.
    with suppress(Exception):
        stand_in = copy.copy(dataset)
        setattr(stand_in, name, _Informer(len(getattr(dataset, name))))
        for row in rows.tolist():
            try:
                stand_in[row]
                return None
            except _RowRequestedError as request:
                requested.append(int(request.args[0]))
            if time.monotonic() > deadline:
                break
        return np.array(requested, np.int64)
    return None


def _find_twins(rows: Rows) -> list[int]:
    """Return two positions with the same value, or none."""
    order = np.argsort(rows, kind="stable")
    equal = np.flatnonzero(np.diff(rows[order]) == 0)
    return [int(order[equal[0]]), int(order[equal[0] + 1])] if len(equal) else []


def _are_equal(dataset: Any, one: int, other: int) -> bool:
    """Return whether two rows have the same content under the same random augmentation."""
    with random_state.preserved():
        first = digest_values(read_values(dataset[one]))
    return first is not None and first == digest_values(read_values(dataset[other]))
