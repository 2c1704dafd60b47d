"""One reading of a site's dataset before private training, for equal records and for unusual ones."""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Hashable, Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np
from torch.utils.data import DataLoader, get_worker_info

from .. import random_state
from . import copies
from .records import digest_halves, digest_values, locate_record, read_values
from .unusual import describe_values, find_unusual

READING_SECONDS = 2.0


@dataclass(frozen=True)
class Survey:
    """What the records that were read show.

    equal: how many have the same values as an earlier one. unusual_rows: see `find_unusual`.
    """

    records: int = 0
    equal: int = 0
    are_copied: bool = False
    shares_memory: bool = False
    unusual_rows: tuple[int, ...] = ()


class Surveyor:
    """Remembers the latest survey, because a script may call `fedjob.private` in every round."""

    def __init__(self) -> None:
        self._dataset: Any = None
        self._length = 0
        self._survey = Survey()

    def examine(self, dataset: Any, options: Mapping[str, Any]) -> Survey:
        """Read as many records as time allows. options: those of the dataset's loader."""
        if dataset is not self._dataset or len(dataset) != self._length:
            self._survey = _take_survey(dataset, options)
            self._dataset, self._length = dataset, len(dataset)
        return self._survey


def _take_survey(dataset: Any, options: Mapping[str, Any]) -> Survey:
    with random_state.preserved():
        if not options.get("num_workers"):
            return _read(dataset)
        # The dataset may open files on first use, which the loader's workers must not inherit from this process.
        loader = DataLoader(
            dataset,
            batch_sampler=[[0]],
            collate_fn=_read_dataset_of_worker,
            num_workers=1,
            worker_init_fn=options.get("worker_init_fn"),
        )
        survey: Survey = next(iter(loader))
        return survey


def _read_dataset_of_worker(_batch: Any) -> Survey:
    worker = get_worker_info()
    assert worker is not None
    return _read(worker.dataset)


def _read(dataset: Any) -> Survey:
    order = np.random.default_rng(0).permutation(len(dataset))
    profiles = []
    rows_by_digest: defaultdict[bytes, list[int]] = defaultdict(list)
    first_rows: dict[tuple[bytes, Hashable], int] = {}
    deadline = time.monotonic() + READING_SECONDS
    for row in map(int, order):
        record = dataset[row]
        values = read_values(record)
        profiles.append(describe_values(values))
        if (digest := digest_values(values)) is not None:
            rows_by_digest[digest].append(row)
            address = locate_record(record)
            earlier = first_rows.setdefault((digest, address), row)
            # Freed memory is reused, so only two records that exist at once can be compared.
            if address is not None and earlier != row and locate_record(dataset[earlier]) == address:
                return Survey(shares_memory=True)
        if time.monotonic() > deadline:
            break

    groups = list(rows_by_digest.values())
    return Survey(
        records=len(profiles),
        equal=sum(len(rows) - 1 for rows in groups),
        are_copied=_are_copied(dataset, groups),
        unusual_rows=tuple(int(order[at]) for at in find_unusual(profiles)),
    )


def _are_copied(dataset: Any, groups: list[list[int]]) -> bool:
    """Return whether the equal records are copies. groups: the rows of each distinct record."""
    occurrences = [len(rows) for rows in groups]
    if not copies.are_frequent(occurrences):
        return False
    halves = [digest_halves(read_values(dataset[rows[0]])) for rows in groups]
    return copies.exclude_chance(occurrences, halves)
