"""Rows of totals or means, which must not be taken for a patient.

A label alone proves nothing: "Total" and "Subtotal" are also kinds of surgery. The rest of the table has to agree.
"""

from __future__ import annotations

import re
import warnings
from collections.abc import Collection, Iterator, Sequence

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from .source import Floats, Mask
from .strings import find, may_match, to_mask
from .table import Table

_SUM_WORD = (
    r"(?:grand |sub-?)?total[es]?(?: général)?|totaal|sum|summ[ae]|somme|gesamt(?:summe|ergebnis)?|zwischensumme"
    r"|итого|合計|合计"
)
_MEAN_WORD = "overall|mean|average|avg|median|mittelwert|durchschnitt|moyenne|promedio"
_WORD = f"(?i:{_SUM_WORD}|{_MEAN_WORD})"
_LABEL = rf"^{_WORD}(?: \d{{4}}| ?\(.*\))?[ :]*$"
_LABEL_COLUMNS = 4  # a label is the first filled cell of its row, in one of this many columns
_REMEDY = "delete it or pass skip_lines=[{line}], or pass all_rows=True if it is data"

Rows = NDArray[np.intp]


def reject_labeled_totals(table: Table, categories: Collection[int]) -> None:
    """Raise ValueError if a row is labeled as a summary, and is one. categories: columns that are declared text."""
    for position, is_label in _find_labels(table):
        cells = table.get_column(position).text
        others = cells.filter(pa.array(~is_label & ~find(cells, [""])))
        for label in pc.unique(cells.filter(pa.array(is_label))).to_pylist():
            rows = np.flatnonzero(find(cells, [label]))  # one ordinary row makes the word a category
            if position not in categories and _is_foreign(rows, others, len(cells)):
                is_summary = True
            elif (np.diff(rows) == 1).any():  # no summary follows itself
                is_summary = False
            else:
                says_mean = bool(re.match(_MEAN_WORD, label, re.IGNORECASE))
                is_summary = all(_summarizes_a_group(table, row, is_label, says_mean) for row in rows.tolist())
            if is_summary:
                remedy = _REMEDY.format(line=table.lines[rows[0]])
                raise ValueError(f"{table.locate(int(rows[0]))} is labeled as a row of totals or means; {remedy}")


def reject_unlabeled_total(table: Table, converted: Sequence[Floats]) -> None:
    """Raise ValueError if the last row holds the sums of the others. converted: the numbers that were read anyway."""
    if not any(_is_telling_sum(values[-1], values[:-1], least=3) for values in converted):
        return
    filled = [values for values in table.all_numbers if not np.isnan(values[-1])]
    sums = sum(_is_sum(values[-1], values[:-1]) for values in filled)
    telling = sum(_is_telling_sum(values[-1], values[:-1], least=3) for values in filled)
    last = len(table.lines) - 1
    # In one short column, a sum can match by chance.
    if 2 * sums > len(filled) and (telling >= 2 or last >= 10):
        remedy = _REMEDY.format(line=table.lines[last])
        raise ValueError(f"{table.locate(last)} holds the sums of the rows above it; {remedy}")


def _find_labels(table: Table) -> Iterator[tuple[int, Mask]]:
    """Yield each column that has labels of summaries, and the rows that have them."""
    is_blank = np.ones(len(table.lines), np.bool_)
    for position in range(min(_LABEL_COLUMNS, len(table.names))):
        cells = table.get_column(position).text
        if any(may_match(chunk, _WORD) for chunk in cells.chunks):
            is_label = is_blank & to_mask(pc.match_substring_regex(cells, _LABEL))
            if is_label.any():
                yield position, is_label
        is_blank &= find(cells, [""])
        if not is_blank.any():
            return


def _is_foreign(rows: Rows, others: pa.ChunkedArray, length: int) -> bool:
    """Return whether a word cannot be a category of its column, because the other cells are IDs, dates or names."""
    if len(others) < 3:
        return False
    if pc.all(pc.match_substring_regex(others, r"\d")).as_py():
        return True
    ends_the_table = rows.tolist() in ([0], [length - 1])
    return ends_the_table and len(others) >= 5 and len(pc.unique(others)) == len(others)


def _summarizes_a_group(table: Table, row: int, is_label: Mask, says_mean: bool) -> bool:
    """Return whether a row summarizes all unlabeled rows, or those up to the nearest label above or below it."""
    labeled = np.flatnonzero(is_label)
    above = labeled[labeled < row].max(initial=-1)
    below = labeled[labeled > row].min(initial=len(is_label))
    groups = (np.arange(above + 1, row), np.arange(row + 1, below), np.flatnonzero(~is_label))
    filled = [values for values in table.all_numbers if not np.isnan(values[row])]
    return any(len(group) >= 2 and _summarizes(filled, row, group, says_mean) for group in groups)


def _summarizes(columns: list[Floats], row: int, group: Rows, says_mean: bool) -> bool:
    """Return whether most numbers of a row are sums or means of the group, and chance cannot explain it."""
    matches = 0
    has_sum = has_mean = False
    for values in columns:
        value, terms = values[row], values[group]
        is_mean = _is_mean(value, terms)
        matches += is_mean or _is_sum(value, terms)
        has_sum |= _is_telling_sum(value, terms, least=2)
        has_mean |= is_mean and value not in terms and value % 1 != 0
    if has_sum or (has_mean and says_mean):
        return 2 * matches > len(columns)
    return has_mean and matches == len(columns)  # a "Total" of means alone must fit throughout


def _is_sum(value: float, terms: Floats) -> bool:
    with np.errstate(over="ignore", invalid="ignore"):
        return _rounds_to(float(np.nansum(terms)), value)


def _is_telling_sum(value: float, terms: Floats, least: int) -> bool:
    """Return whether a value is a sum that few terms or both signs would not match by chance."""
    if not value > np.nanmax(terms, initial=0):
        return False
    return bool((terms > 0).sum() >= least and _is_sum(value, terms))


def _is_mean(value: float, terms: Floats) -> bool:
    with warnings.catch_warnings(action="ignore", category=RuntimeWarning):  # all terms are missing, or overflow
        return _rounds_to(float(np.nanmean(terms)), value) or _rounds_to(float(np.nanmedian(terms)), value)


def _rounds_to(exact: float, shown: float) -> bool:
    return any(round(exact, digits) == shown for digits in range(7)) or abs(exact - shown) <= 1e-9 * abs(shown)
