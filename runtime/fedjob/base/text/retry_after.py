"""The HTTP header `Retry-After`.  PURE"""

from __future__ import annotations

from datetime import UTC, datetime
from email.utils import parsedate_to_datetime


def retry_after_seconds(header: str, now: datetime) -> float:
    """Return the wait that a Retry-After header asks for, in seconds or as a date; 0 if it is invalid."""
    text = header.strip()
    if text.isascii() and text.isdigit():
        return float(text[:12])
    try:
        then = parsedate_to_datetime(text)
        return max((then.replace(tzinfo=then.tzinfo or UTC) - now).total_seconds(), 0)
    except ValueError, OverflowError:
        return 0
