"""Dates and times as text, in a stated format."""

from __future__ import annotations

import pandas as pd

_ISO = {"date": "%Y-%m-%d", "datetime": "ISO8601"}


def parse_dates(cells: pd.Index, kind: str, pattern: str, *, or_iso: bool = False) -> pd.DatetimeIndex:
    """Return the cells as times without a zone, with NaT for those that do not fit. Times with a zone become UTC.

    kind: "date" or "datetime". pattern: for `strptime`, or "default" for ISO 8601. or_iso: accept that too.
    """
    cells = cells.where(cells.str.contains(r"\d"))  # pandas would accept "now" and "today"
    dates = _parse(cells, _ISO[kind] if pattern == "default" else pattern)
    if or_iso:
        dates = dates.where(dates.notna(), _parse(cells, _ISO[kind]))
    return dates


def _parse(cells: pd.Index, pattern: str) -> pd.DatetimeIndex:
    return pd.to_datetime(cells, format=pattern, errors="coerce", utc=True).tz_localize(None).as_unit("us")
