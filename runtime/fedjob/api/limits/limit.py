"""The record of a fixed limit."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Limit:
    """A fixed limit.

    scope: heading of the page under which it appears. what: the bounded quantity. value: in `unit`.
    reason: why this value. beyond: what happens when it is exceeded.
    """

    scope: str
    what: str
    value: int
    unit: str
    reason: str
    beyond: str
