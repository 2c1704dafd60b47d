"""Records that a dataset serves more than once, each time with a clip and a sampling chance of its own.

A repeat is the same row of an inner dataset, or the same memory. Equal values alone prove nothing, because two patients
may have the same row; `copies` decides when they do.
"""

from __future__ import annotations

import copy
import logging
import time
from collections import defaultdict
from collections.abc import Hashable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import numpy as np
import torch
from numpy.typing import NDArray
from torch.utils.data import ConcatDataset, DataLoader, Dataset, Subset, get_worker_info

from .. import random_state
from . import copies
from .records import digest_halves, digest_record, list_values

Rows = NDArray[np.int64]
log = logging.getLogger("fedjob")
_READING_SECONDS = 2.0  # for each of the two checks that run a dataset's own code
_REPEATS = (
    "private(): dataset repeats records, but epsilon holds only for one that occurs once; instead of oversampling, "
    "weight each record's loss by its class"
)
_COPIES = (
    "private(): dataset repeats records: many have exactly the same features and label, as after oversampling, but "
    "epsilon holds only for a record that occurs once. Drop the duplicates, and weight each record's loss by its class. "
    "If they are different people, let the dataset return each one's ID too"
)


@dataclass(frozen=True)
class _Reading:
    """What the records that were read show. equal: how many have the same values as an earlier one."""

    records: int = 0
    equal: int = 0
    are_copied: bool = False
    shares_memory: bool = False


def check(dataset: Any, options: Mapping[str, Any]) -> None:
    """Raise ValueError if the dataset shows a repeat. options: those of its loader."""
    with random_state.preserved():
        if _repeats_rows(dataset):
            raise ValueError(_REPEATS)
        reading = _read_in_worker(dataset, options) if options.get("num_workers") else _read(dataset)

    if reading.shares_memory:
        raise ValueError(_REPEATS)
    if reading.are_copied:
        raise ValueError(_COPIES)
    if reading.equal:
        log.info(
            "%d of %d records have the same values as another; epsilon holds for different people with equal records, "
            "but not for duplicates of one record", reading.equal, reading.records,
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
    deadline = time.monotonic() + _READING_SECONDS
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
        first = digest_record(dataset[one])
    return first is not None and first == digest_record(dataset[other])


def _read(dataset: Any) -> _Reading:
    """Read as many records as time allows, in random order."""
    rows_by_digest: defaultdict[bytes, list[int]] = defaultdict(list)
    first_rows: dict[tuple[bytes, Hashable], int] = {}
    deadline = time.monotonic() + _READING_SECONDS
    for row in map(int, np.random.default_rng(0).permutation(len(dataset))):
        record = dataset[row]
        digest = digest_record(record)
        if digest is None or time.monotonic() > deadline:
            break
        rows_by_digest[digest].append(row)
        address = _locate(record)
        earlier = first_rows.setdefault((digest, address), row)
        # Freed memory is reused, so only two records that exist at once can be compared.
        if address is not None and earlier != row and _locate(dataset[earlier]) == address:
            return _Reading(shares_memory=True)

    occurrences = [len(rows) for rows in rows_by_digest.values()]
    are_copied = False
    if copies.are_frequent(occurrences):
        halves = [digest_halves(dataset[rows[0]]) for rows in rows_by_digest.values()]
        are_copied = copies.exclude_chance(halves)
    return _Reading(records=sum(occurrences), equal=sum(occurrences) - len(occurrences), are_copied=are_copied)


def _read_in_worker(dataset: Any, options: Mapping[str, Any]) -> _Reading:
    """Read in a loader's worker: the dataset may open files on first use, which workers must not inherit."""
    loader = DataLoader(
        dataset,
        batch_sampler=[[0]],
        collate_fn=_read_dataset_of_worker,
        num_workers=1,
        worker_init_fn=options.get("worker_init_fn"),
    )
    reading: _Reading = next(iter(loader))
    return reading


def _read_dataset_of_worker(_batch: Any) -> _Reading:
    worker = get_worker_info()
    assert worker is not None
    return _read(worker.dataset)


def _locate(record: Any) -> Hashable:
    """Return the addresses of a record that has only arrays, else the identity of its container; None for a value.

    A record with other values too may share an array rightly, as a placeholder or a row of a lookup table.
    """
    addresses = []
    for value in list_values(record):
        if isinstance(value, torch.Tensor) and value.numel():
            addresses.append(value.data_ptr())
        elif isinstance(value, np.ndarray) and value.size:
            addresses.append(value.ctypes.data)
        else:
            return id(record) if isinstance(record, dict | list | tuple) else None
    return tuple(addresses)
