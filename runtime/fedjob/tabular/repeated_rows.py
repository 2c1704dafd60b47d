"""Whether a site's table has the same patients several times, as after a join to visits or a repeated export.  PURE

Equal rows alone prove nothing, since different patients can agree in a few coarse columns. The proof rests on the *key*,
the column with the most distinct values. If ties in it were chance, most tied rows would differ in another column.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, Final

import numpy as np

from ..api.defects import Defect
from ..tensors.tree import Block
from . import columns

_PROBED_ROWS: Final = 2000
_MOST_ROWS: Final = 200_000  # with the probed values of the key; beyond that, no value is rare
_FEWEST_REPEATED: Final = 10
_SMALLEST_SHARE: Final = 0.01  # of the patients; fewer repetitions change no result
_MOST_IDS: Final = 8
_FEWEST_TIES: Final = 3
_COARSE_VALUES: Final = 10
_MOST_AGREEING: Final = 0.15  # share of the neighbours


def find_repeated_rows(table: Any, used: Collection[str] = ()) -> list[Defect]:
    """Return the defect `RepeatedRows` if the table has it. The message has no value and no count.

    used: the columns that the job reads. Repetitions count in these even if a join has added a column that varies.
    """
    try:
        named = columns.by_name(table, "the table")
    except ValueError, TypeError:  # no table; reading the job's columns names what is wrong
        return []
    plain = {name: column for name, column in named.items() if _is_plain(column)}
    rows = max(map(len, plain.values()), default=0)
    whole = {name: column for name, column in plain.items() if len(column) == rows}

    for selected in (list(whole.values()), *_pair_with_ids(whole, used)):
        codes = _sample_by_key(selected)
        if codes is not None and _has_repeated_patients(codes):
            return [Defect("RepeatedRows", "the table has rows that repeat more often than chance explains")]
    return []


def _pair_with_ids(table: Mapping[str, Any], used: Collection[str]) -> Iterator[list[Any]]:
    """Yield the job's columns together with each other column that could be the patient's ID.

    The job's columns alone prove nothing: different patients can share the values of their area or their day.
    """
    own = [column for name, column in table.items() if name in used]
    if not own:
        return
    probed = _probe(len(own[0]))
    variety = {name: _rank(column, probed).max() for name, column in table.items()}
    most_used = max(variety[name] for name in table if name in used)
    candidates = [name for name in table if variety[name] > most_used and not _has_fractions(table[name], probed)]
    for name in sorted(candidates, key=lambda name: -variety[name])[:_MOST_IDS]:
        yield [table[name], *own]


def _has_fractions(column: Any, rows: Block) -> bool:
    values = _take(column, rows)
    return values.dtype.kind == "f" and bool((values > np.floor(values)).any())


def _is_plain(column: Any) -> bool:
    """Return whether a column has one simple value in each row, as far as a sample shows."""
    try:
        _rank(column, _probe(len(column)))
    except ValueError, TypeError, IndexError:
        return False
    return True


def _probe(rows: int) -> Block:
    probed: Block = np.unique(np.linspace(0, rows - 1, _PROBED_ROWS).astype(np.int64))
    return probed


def _sample_by_key(table: Sequence[Any]) -> Block | None:
    """Return the ranks [rows, columns] of all rows with some values of the key, which is the first column.

    Returns None if the key proves that too few rows repeat, or if no value of it is rare.
    """
    if len(table) < 2 or len(table[0]) < 2 * _FEWEST_REPEATED:
        return None
    probed = _probe(len(table[0]))
    variety = [_rank(column, probed).max() for column in table]
    key, *others = (table[at] for at in np.argsort(variety, kind="stable")[::-1])

    values = np.asarray(key)
    if values.dtype == object:
        wanted = set(map(str, values[probed].tolist()))
        selected = np.flatnonzero([str(value) in wanted for value in values.tolist()])
    else:
        selected = np.flatnonzero(np.isin(values, values[probed]))
    key_ranks = _rank(values, selected)
    if len(selected) > _MOST_ROWS or (np.bincount(key_ranks) > 1).sum() < _FEWEST_REPEATED:
        return None
    return np.column_stack([key_ranks, *(_rank(column, selected) for column in others)])


def _rank(column: Any, rows: Block) -> Block:
    """Return the position of some rows' values among their distinct values."""
    taken = _take(column, rows)
    if taken.ndim != 1:
        raise ValueError("no column")
    ranks: Block = np.unique(taken.astype(str) if taken.dtype == object else taken, return_inverse=True)[1]
    return ranks


def _take(column: Any, rows: Block) -> Block:
    return np.asarray(column.take(rows) if hasattr(column, "take") else [column[at] for at in rows.tolist()])


def _has_repeated_patients(codes: Block) -> bool:
    """codes: [rows, columns], the ranks of the values, with the key first."""
    distinct, counts = np.unique(codes, axis=0, return_counts=True)
    is_tie = distinct[1:, 0] == distinct[:-1, 0]  # for each pair of neighbours
    is_alone = ~(np.append(is_tie, False) | np.append(False, is_tie))
    repeated = (is_alone & (counts > 1)).sum()
    if repeated < max(_FEWEST_REPEATED, _SMALLEST_SHARE * len(distinct), is_tie.sum()):
        return False

    # A column that follows from the key, or seldom varies, is also equal by chance. Neighbours then agree in it.
    coarse = distinct[:, 1:] * _COARSE_VALUES // (distinct[:, 1:].max(axis=0) + 1)
    differences = (coarse[1:] != coarse[:-1]).sum(axis=1)
    if (differences == 0).mean() > _MOST_AGREEING:
        return False
    # Rows that share the key but differ in a single column show that the key names a group, such as a postcode.
    compared = differences[is_tie] if is_tie.sum() >= _FEWEST_TIES else differences
    return bool(np.median(compared) >= 2)
