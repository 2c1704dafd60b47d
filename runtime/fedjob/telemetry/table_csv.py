"""The tables of a workflow as CSV: their formatted cells, if any, and their numbers with all digits."""

from __future__ import annotations

import csv
import io
import math
from collections.abc import Sequence
from typing import Final

from fedjob.telemetry.records import Table

TABLES_FILE: Final = "tables.csv"
_FORMULA_STARTS: Final = ("=", "+", "-", "@", "＝", "＋", "－", "＠")
_BYTE_ORDER_MARK: Final = "\ufeff"  # without it, Excel takes UTF-8 for the system's code page


def write_csv(tables: Sequence[Table]) -> str:
    """Return the text of a file. Several tables each follow their title, with an empty line between them."""
    text = io.StringIO()
    writer = csv.writer(text, quoting=csv.QUOTE_NONNUMERIC)
    for number, table in enumerate(tables):
        if number:
            writer.writerow([])
        if len(tables) > 1:
            writer.writerow([_keep_as_text(table.title)])
        names = [("name", table.rows)] if table.rows else []
        columns = [(name, *cells) for name, cells in (*names, *table.text.items(), *table.columns.items())]
        writer.writerows(map(_write_cell, row) for row in zip(*columns, strict=True))
    return _BYTE_ORDER_MARK + text.getvalue()


def _write_cell(cell: str | float) -> str | float:
    """Return what a spreadsheet reads as the same text or number. It would take -inf for a formula."""
    if isinstance(cell, str):
        return _keep_as_text(cell)
    if math.isnan(cell):
        return ""
    return _keep_as_text(str(cell)) if math.isinf(cell) else cell


def _keep_as_text(cell: str) -> str:
    """Put an apostrophe before a cell that a spreadsheet would run as a formula."""
    return f"'{cell}" if cell.lstrip().startswith(_FORMULA_STARTS) else cell
