"""Which of a job's categories each value of a column is. No error quotes a value: errors reach the server."""

from __future__ import annotations

import contextlib
from collections import defaultdict
from collections.abc import Sequence, Set
from typing import Final
from unicodedata import normalize

import numpy as np

from ..tensors.tree import Block

Value = str | float | None  # None is missing

_BOOLEANS: Final = {"false": 0.0, "true": 1.0}


def find_positions(values: Sequence[Value], categories: Sequence[str], what: str) -> Block:
    """Return the position of each value among the categories, NaN where missing. Raises ValueError.

    Text matches in any Unicode form; a number or boolean by its value. what: the column, as the subject of an error.
    """
    values = [normalize("NFC", value) if isinstance(value, str) else value for value in values]
    categories = [normalize("NFC", category) for category in categories]
    matches = _list_matches(categories)
    found = set(values)
    if unlisted := found - matches.keys():
        raise ValueError(f"{what} has values that are not among its categories; {_advise(unlisted, categories)}")
    if any(len(matches[value]) > 1 for value in found):
        raise ValueError(
            f"{what} has numbers that match several categories, as 1.1 matches 1.10; pass it as text, as with read_table(…, text=[…])"
        )
    return np.array([matches[value][0] for value in values], np.float64)


def _list_matches(categories: Sequence[str]) -> dict[Value, list[float]]:
    """Return the positions of the categories that each value matches. "1" comes before "true" for the number 1."""
    texts: dict[Value, list[float]] = {None: [np.nan]}
    numbers: dict[Value, list[float]] = defaultdict(list)
    booleans: dict[Value, list[float]] = defaultdict(list)
    for position, category in enumerate(categories):
        texts[category] = [position]
        if (number := _read_number(category)) is not None:
            numbers[number].append(position)
        elif category.lower() in _BOOLEANS:
            booleans[_BOOLEANS[category.lower()]].append(position)
    return {**texts, **booleans, **numbers}


def _read_number(text: str) -> float | None:
    if "_" not in text:  # Python reads the code "18_25" as 1825
        with contextlib.suppress(ValueError):
            return float(text)
    return None


def _advise(unlisted: Set[Value], categories: Sequence[str]) -> str:
    """Return the remedy for values that match no category."""
    texts = {value for value in unlisted if isinstance(value, str)}
    numbers = {_read_number(category) for category in categories} - {None}
    if {_simplify(text) for text in texts} & {_simplify(category) for category in categories}:
        return "some differ from one only in letter case or spaces, so recode them"
    if {_read_number(text) for text in texts} & numbers:
        return "text must match exactly, so read codes such as 3.0 as numbers"
    if not texts and not numbers:
        return "it has numbers or booleans, so list these codes in the job, or replace them with their labels"
    return "add them to the job, or recode them"


def _simplify(text: str) -> str:
    return "".join(text.casefold().split())
