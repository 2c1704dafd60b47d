"""What a site says of its data in federated statistics, and the server's check of it.  PURE

A summary has a row for each feature. In the first round, a row is count, mean and sum of squared deviations. In the
second, it is counts: below the range, in each bin, above the range, suppressed. Each count is 0 or at least `minCount`.
Beside its rows, a summary has a `Remarks` for each feature.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import Any

import numpy as np

from ...api.limits import ANSWER_TEXT
from ...api.v1alpha1.workflows.statistics import LARGEST
from ...tensors.tree import Block
from .. import placeholders
from ..small_groups import count_differing, is_dominated, is_small, is_small_group
from . import grids

NUMBER, DURATION, DATE, INSTANT = UNITS = ("", "days", "days since 1970-01-01", "days since 1970-01-01 UTC")
WHOLE, NOT_NEGATIVE, AT_MOST_ONE = TRAITS = ("whole", ">=0", "<=1")
DIVERSE = "diverse"  # a trait in the first round: no other site has these moments by chance
MODE_ONLY = "modeOnly"  # a trait in the second round: the grid leaves out the few values that differ from the rest
DIVERSE_VALUES = 20  # distinct ones
MIN_COUNT = "minCount"  # in a result's meta: the site's threshold, if it is above the job's
CHECKS_DOMINANCE = "checksDominance"  # in the meta of a first result: whether the site has its part of `is_dominated`
WITH_GRIDS = "grids"  # in a task's meta: whether the server reads the sites' own quantiles
TOO_FEW, RARE = WITHHELD = ("TooFewValues", "RareValues")
SUPPRESSED = "Suppressed"  # one of those two, in a checkpoint that does not say which
UNITS_DIFFER = "UnitsDiffer"  # why the server leaves a site out
_COUNT_BYTES, _FLOAT_BYTES, _REMARKS_BYTES = 11, 26, 180  # in JSON, at most


@dataclass(frozen=True)
class Column:
    """A feature at a site. values: float64 [n], finite. missing: number of further rows, which have no value."""

    values: Block
    unit: str = NUMBER
    missing: int = 0


@dataclass(frozen=True)
class Remarks:
    """What a site says of a row; a message has the fields that differ from their defaults.

    withheld: why the row is empty. missing: rows without a value, rounded down to a multiple of the site's threshold.
    traits: what the values have in common, for quantiles. step, marks: the cell of every step-th suppressed value.
    marker: a frequent value that may stand for missing ones, from the fixed list of `placeholders`.
    grid: in the second round, some of the site's own quantiles; see `grids`.
    """

    unit: str = NUMBER
    withheld: str = ""
    missing: int = 0
    traits: Sequence[str] = ()
    step: int = 0
    marks: Sequence[int] = ()
    marker: str = ""
    grid: grids.Grid = ()


def summary(column: Column, edges: Block | None, min_count: int) -> tuple[list[float], Remarks]:
    """Return a feature's row and remarks: of the first round, or with edges of the second."""
    values = column.values
    if edges is not None:
        return summarize_tally(tally(values, edges), column.unit, min_count)
    row = moments(values, min_count)
    if len(values) < min_count:
        return row, Remarks(withheld=TOO_FEW)
    if not row[0]:
        return row, Remarks(column.unit, RARE)
    traits = (DIVERSE,) if len(np.unique(values)) >= DIVERSE_VALUES else ()
    marker = placeholders.find_marker(values, min_count)
    return row, Remarks(column.unit, missing=column.missing // min_count * min_count, traits=traits, marker=marker)


def add_grid(
    summarized: tuple[list[float], Remarks], values: Block, min_count: int, features: int
) -> tuple[list[float], Remarks]:
    """Return the second round's row and remarks with the quantiles that the site's threshold allows.

    features: the number of those that share the room in the result.
    """
    row, remarks = summarized
    if not any(row):
        return summarized
    if not is_small_group(len(values), count_differing(values), min_count):  # a dominant value moves no quantile
        room = ANSWER_TEXT.value // features - _COUNT_BYTES * len(row) - _REMARKS_BYTES
        return row, replace(remarks, grid=grids.make_grid(values, min_count, most=room // _FLOAT_BYTES) or ())

    # Too few values differ from the most frequent one to show any of them, so it stands for all.
    distinct, counts = np.unique(values, return_counts=True)
    if counts.max() < min_count:
        return summarized
    grid = [float(distinct[counts.argmax()])] * len(grids.QUARTILES)
    return row, replace(remarks, traits=(*remarks.traits, MODE_ONLY), grid=grid)


def tally(values: Block, edges: Block) -> Block:
    """Return the cells of a histogram, then the number of values without each of `TRAITS`. Tallies add up."""
    return np.append(_cells(values, edges), [(values % 1 != 0).sum(), (values < 0).sum(), (values > 1).sum()])


def summarize_tally(counts: Block, unit: str, min_count: int) -> tuple[list[float], Remarks]:
    """Return the second round's row and remarks. counts: from `tally`."""
    cells, (fractional, negative, above_one) = np.split(counts, [-len(TRAITS)])
    row = _suppress_bins(cells, min_count)
    if not any(row):
        return row, Remarks(withheld=TOO_FEW)
    # A few values beyond 0 or 1 do not count: the trait would reveal them.
    has = not fractional, negative < min_count, above_one < min_count
    traits = tuple(trait for trait, holds in zip(TRAITS, has, strict=True) if holds)
    marks = _marks(cells, row, min_count)
    return row, Remarks(unit, traits=traits, step=min_count if marks else 0, marks=marks)


def moments(values: Block, min_count: int) -> list[float]:
    """Return the first round's row, which is empty if it must be withheld. values: float64 [n], finite."""
    if is_small_group(len(values), count_differing(values), min_count):
        return [0, 0, 0]
    row = measure_moments(values)
    _, mean, squares = row
    if squares and is_dominated(len(values), np.square(values - mean).max() / squares):
        return [0, 0, 0]
    return row


def measure_moments(values: Block) -> list[float]:
    """Return count, mean and sum of squared deviations, whatever they reveal."""
    if not len(values):
        return [0, 0, 0]
    if values.min() == values.max():
        return [len(values), float(values[0]), 0.0]  # a computed mean of 0.1 is not exact, and would give a variance
    mean = values.mean()
    return [len(values), float(mean), float(np.square(values - mean).sum())]


def merge_moments(a: Sequence[Any], b: Sequence[Any]) -> Sequence[Any]:
    """Return count, mean and sum of squared deviations of two samples together."""
    (n_a, mean_a, squares_a), (n_b, mean_b, squares_b) = a, b
    n, delta = n_a + n_b, mean_b - mean_a
    return n, mean_a + delta * n_b / n, squares_a + squares_b + delta**2 * n_a * n_b / n


def histogram(values: Block, edges: Block, min_count: int) -> list[float]:
    """Return the second round's row. edges: [bins + 1]; a bin includes its lower edge, the last one both."""
    return _suppress_bins(_cells(values, edges), min_count)


def _suppress_bins(cells: Block, min_count: int) -> list[float]:
    total = int(cells.sum())
    if total < min_count:
        return [0] * (len(cells) + 1)
    counts = np.where(cells < min_count, 0, cells)
    if is_small(total - counts.sum(), min_count):  # the total would reveal a small cell, so the next one goes too
        counts[min(np.flatnonzero(counts), key=counts.item)] = 0
    return [*counts.tolist(), total - int(counts.sum())]


def _cells(values: Block, edges: Block) -> Block:
    return np.array([(values < edges[0]).sum(), *np.histogram(values, edges)[0], (values > edges[-1]).sum()])


def _marks(cells: Block, row: Sequence[float], step: int) -> tuple[int, ...]:
    """Return the cell of every step-th suppressed value that has as many above it; none if a small count would follow."""
    hidden = cells - np.array(row[:-1])
    if hidden.max() >= step:
        return ()
    marks = tuple(np.searchsorted(hidden.cumsum(), range(step, int(row[-1]) - step + 1, step)).tolist())
    if not marks:
        return ()
    least, most = (np.append(0, each) for each in _suppressed_up_to(row, step, marks))
    known = np.maximum(least[1:] - most[:-1], 0) == np.minimum(most[1:] - least[:-1], step - 1)
    return () if (known & (hidden > 0)).any() else marks


def counts_up_to(row: Sequence[float], remarks: Remarks) -> tuple[Block, Block]:
    """Return the least and the most values that a site can have up to the end of each cell of its histogram."""
    least, most = _suppressed_up_to(row, remarks.step, remarks.marks)
    shown = np.cumsum(row[:-1], dtype=np.float64)
    return shown + least, shown + most


def _suppressed_up_to(row: Sequence[float], step: int, marks: Sequence[int]) -> tuple[Block, Block]:
    *counts, total = row
    passed = np.searchsorted(np.array(marks, int), range(len(counts)), "right").astype(np.float64)
    least, most = passed * step, np.where(passed < len(marks), (passed + 1) * step - 1, total)
    room = np.cumsum([0 if count else step - 1 if marks else total for count in counts], dtype=np.float64)
    least[-1], most = total, np.minimum(most, room)
    for at in range(1, len(counts)):
        most[at] = min(most[at], most[at - 1] + room[at] - room[at - 1])
    for at in reversed(range(1, len(counts))):
        least[at - 1] = max(least[at - 1], least[at] - (room[at] - room[at - 1]))
    return least, most


def problem(task: Mapping[str, Any], result: Mapping[str, Any]) -> str:
    """Return why no honest site sends this summary, or "". task, result: their meta."""
    rows, binned = result.get("rows"), "ranges" in task
    width = task["bins"] + 3 if binned else 3
    if not isinstance(rows, list) or len(rows) != task["features"]:
        return "expected a row for each feature: call fedjob.send_statistics(columns)"
    threshold = result.get(MIN_COUNT, task["minCount"])
    if not (type(threshold) is int and threshold >= task["minCount"]):
        return f"expected a threshold of at least {task['minCount']}"
    for at, row in enumerate(rows):
        if not (isinstance(row, list) and len(row) == width and all(type(x) in (int, float) for x in row)):
            return f"features[{at}]: expected {width} numbers"
        counts = row if binned else row[:1]
        if not all(type(n) is int and (n == 0 or n >= threshold) for n in counts):
            return f"features[{at}]: expected whole counts, each 0 or at least {threshold}"
        if sum(counts) > task["maxCount"]:
            return f"features[{at}]: expected at most {task['maxCount']} values (spec.workflow.maxExamples)"
        if not (binned or (abs(row[1]) <= LARGEST and 0 <= row[2] <= row[0] * LARGEST**2)):
            return f"features[{at}]: expected mean and variance of values within ±{LARGEST:g}"
    return _remarks_problem(task, rows, result.get("remarks"))


def read_remarks(said: Mapping[str, Any]) -> Remarks:
    """Return the remarks in a message, without those that only a later version knows."""
    return Remarks(**{name: value for name, value in said.items() if name in Remarks.__dataclass_fields__})


def _remarks_problem(task: Mapping[str, Any], rows: Sequence[Sequence[float]], said: Any) -> str:
    if not (isinstance(said, list) and len(said) == len(rows) and all(isinstance(each, dict) for each in said)):
        return "expected remarks for each feature"
    for at, (row, r) in enumerate(zip(rows, map(read_remarks, said), strict=True)):
        lists = isinstance(r.traits, list | tuple) and isinstance(r.marks, list | tuple)
        if not (lists and r.unit in UNITS and r.withheld in ("", *WITHHELD) and all(type(t) is str for t in r.traits)):
            return f"features[{at}]: expected a known unit, reason and traits"
        if not (any(row) or r.withheld):
            return f"features[{at}]: expected a reason for an empty row"
        if not all(type(n) is int and 0 <= n <= 2**53 for n in (r.missing, r.step, *r.marks)):
            return f"features[{at}]: expected whole numbers in the remarks"
        if r.marker not in ("", *placeholders.MARKERS):
            return f"features[{at}]: expected a known marker for missing values"
        if r.grid != () and not grids.is_grid(r.grid):
            return f"features[{at}]: expected ascending quantiles"
        if r.marks and not ("ranges" in task and _marks_fit(row, r)):
            return f"features[{at}]: expected marks that fit the suppressed values"
    return ""


def _marks_fit(row: Sequence[float], r: Remarks) -> bool:
    if not all(a < b for a, b in pairwise([*r.marks, len(row) - 1])):
        return False
    least, most = _suppressed_up_to(row, r.step, r.marks)
    return bool((least <= most).all())
