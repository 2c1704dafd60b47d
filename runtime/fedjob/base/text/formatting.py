"""Formatting of numbers and names for people, shared by the live view, the final table and the report."""

import math
from collections.abc import Sequence

_BINARY_UNITS = ("B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB")


def binary_unit(count: float) -> tuple[str, int]:
    """Return name and size of the largest binary unit not larger than `count` bytes."""
    exponent = 0
    while count >= 1024 and exponent < len(_BINARY_UNITS) - 1:
        count /= 1024
        exponent += 1
    return _BINARY_UNITS[exponent], 1024**exponent


def bytes_text(count: float) -> str:
    """Format bytes with a binary unit and three digits: "512 B", "1.25 MiB", "13.0 GiB"."""
    unit, size = binary_unit(count)
    if size == 1:
        return f"{count:.0f} B"
    scaled = count / size
    return f"{scaled:.{2 if scaled < 10 else 1 if scaled < 100 else 0}f} {unit}"


def rate_text(bytes_per_second: float) -> str:
    """Format a transfer rate: "1.25 MiB/s"."""
    return f"{bytes_text(bytes_per_second)}/s"


def seconds_text(seconds: float) -> str:
    """Format a duration: "85 ms", "2.1 s", "14 s", "2 min 05 s", "1 h 05 min", "3 d 04 h"."""
    if not math.isfinite(seconds):
        return metric_text(seconds)
    if seconds < 0.0995:
        return f"{1000 * seconds:.0f} ms"
    if seconds < 9.95:
        return f"{seconds:.1f} s"
    whole = round(seconds)
    if whole < 60:
        return f"{whole} s"
    if whole < 3600:
        return f"{whole // 60} min {whole % 60:02d} s"
    if whole < 86400:
        return f"{whole // 3600} h {whole % 3600 // 60:02d} min"
    return f"{whole // 86400} d {whole % 86400 // 3600:02d} h"


def metric_text(value: float) -> str:
    """Format a metric with four significant digits, with trailing zeros to align columns: "0.9300", "12.30"."""
    if not math.isfinite(value):
        return "NaN" if math.isnan(value) else "∞" if value > 0 else "-∞"
    if abs(value) >= 10_000:
        return f"{value:,.0f}" if abs(value) < 1e9 else f"{value:.3e}"
    return "0" if value == 0 else f"{value:#.4g}".rstrip(".")


def count_text(value: float) -> str:
    """Format a number of examples with thousands separators: "12,400"."""
    if not math.isfinite(value):
        return metric_text(value)
    if abs(value) >= 1e15:  # else a site's claim could fill a table with 300 digits
        return f"{value:.3g}"
    return f"{value:,.0f}" if value == round(value) else f"{value:,.1f}"


def share_text(part: float, whole: float) -> str:
    """Format a share in percent: "12.5 %"; "" if `whole` is 0."""
    if not whole or not math.isfinite(part / whole):
        return ""
    percent = 100 * part / whole
    return "<0.1 %" if 0 < percent < 0.1 else f"{percent:.3g} %"


def name_text(name: str, most: int = 24) -> str:
    """Shorten a name to `most` characters by cutting its middle, as names differ mostly at their ends."""
    head = (most - 1) // 2
    return name if len(name) <= most else f"{name[:head]}…{name[head + 1 - most :]}"


def plural(count: int, noun: str) -> str:
    """Format a count with its noun: "1 site", "3 sites"."""
    return f"{count} {noun}" if count == 1 else f"{count:,} {noun}s"


def names_text(names: Sequence[str], most: int = 4) -> str:
    """Join the first names and count the rest: "a, b, c, d and 60 more"."""
    more = len(names) - most
    return ", ".join(names[:most]) + (f" and {more} more" if more > 0 else "")


def round_text(number: int, kind: str = "Train") -> str:
    """Format a round's number, counted from 1: "round 1" for round 0 of the API, history and state.

    kind: of its task. The final evaluation has the number after that of the last round.
    """
    return "final evaluation" if kind in ("Evaluate", "Submit") else f"round {number + 1}"


def cause(message: str) -> str:
    """Return a message without its numbers, to log each cause once: another time or port is no new cause."""
    return "".join(letter for letter in message if not letter.isdigit())


def version_text(found: object, own: int) -> str:
    """Describe a file's version that differs from the one that this program reads, with the remedy if it is newer."""
    newer = isinstance(found, int) and found > own
    return f"version {found}, this program reads {own}" + ("; upgrade fedjob to open it" if newer else "")


def warning_text(reason: str, message: str, sites: Sequence[str] = (), count: int = 0) -> str:
    """Return a warning in one line. count: of its sites, if `sites` has only the first."""
    named, more = sites[:4], max(count, len(sites)) - len(sites[:4])
    where = f" at {', '.join(named)}" + (f" and {more} more" if more else "") if sites else ""
    return f"warning{where}: {reason}" + (f": {message}" if message else "")
