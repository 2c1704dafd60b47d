"""Exponential back-off for any number of failures.  PURE"""

from __future__ import annotations

_MOST_DOUBLINGS = 64  # far beyond every limit; 1,024 would overflow a float


def backoff_seconds(doublings: int, first: float, longest: float) -> float:
    """Return `first` seconds, doubled so many times, but at most `longest`."""
    return min(first * 2.0 ** min(doublings, _MOST_DOUBLINGS), longest)
