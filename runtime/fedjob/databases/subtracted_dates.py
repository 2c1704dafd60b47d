"""Queries that subtract dates with a minus sign, for which MySQL and SQLite return a wrong number and no error.  PURE

MySQL takes a date for the number YYYYMMDD, and SQLite takes it for its year.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Final

from ..api.snapshot_orders import Fault
from .dialect import SnapshotError

_TEXT_OR_COMMENT: Final = re.compile(r"'[^']*+'|(?:--|#)[^\n]*+|/\*(?:[^*]|\*(?!/))*+\*/")
_QUOTE: Final = re.compile(r'[`"\[\]]')
_BEFORE_MINUS: Final = re.compile(r"\b(\w++)\s*+-(?!>|\s*+interval\b)")
_AFTER_MINUS: Final = re.compile(r"-\s*+(?:\w++\.)*+(\w++)(?!\s*\()")
_ALIAS: Final = re.compile(r"\bas\s++(\w+)")


def find_operands(query: str) -> set[str]:
    """Return the names beside a minus sign, in lower case, except those that the query defines itself."""
    code = _TEXT_OR_COMMENT.sub("''", query.lower())
    code = _QUOTE.sub("", code)
    operands = {*_BEFORE_MINUS.findall(code), *_AFTER_MINUS.findall(code)}
    return operands - {"interval", *_ALIAS.findall(code)}


def reject_dates(dates: Collection[str], remedy: str) -> None:
    """Raise SnapshotError if some operands are dates. remedy: the database's own way to subtract them."""
    if dates:
        why = f'the query has a minus sign beside the date "{min(dates)}", which gives a wrong number in this database'
        raise SnapshotError(Fault.UNFIT_COLUMN, f"{why}; use {remedy}")
