"""Merging the logs of many containers by the kubelet's timestamps.  PURE but for waiting"""

from __future__ import annotations

import heapq
import json
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from datetime import datetime

from ...base.text.sanitize import lines, one_line
from ...trust.audit.chain import LOG_FIELD

_COLOURS = (36, 33, 35, 34, 32, 96, 93, 95, 94, 92)  # ANSI codes, without red, which means an error
_SERVER_COLOUR = 1  # bold


@dataclass(frozen=True, order=True)
class Line:
    """A line of a log. at: nanoseconds since the epoch. source: "server" or a site's name."""

    at: int
    source: str
    text: str


def parsed(raw: bytes, source: str, before: int) -> Line:
    """Parse a line with the kubelet's timestamp. before: time of the previous line, used if this one has none."""
    stamp, _, text = raw.decode(errors="replace").partition(" ")
    try:
        return Line(nanoseconds(stamp), source, text)
    except ValueError:
        return Line(before, source, raw.decode(errors="replace"))


def nanoseconds(stamp: str) -> int:
    """Return an RFC 3339 time, of any precision and offset, in nanoseconds since the epoch. Raises ValueError."""
    whole, point, rest = stamp.partition(".")
    digits = rest[: len(rest) - len(rest.lstrip("0123456789"))]
    moment = datetime.fromisoformat(whole + rest[len(digits) :] if point else stamp)
    if moment.tzinfo is None or (point and not digits):
        raise ValueError(f"{stamp!r} is not a time with an offset")
    return int(moment.timestamp()) * 1_000_000_000 + int(digits.ljust(9, "0")[:9] or 0)


async def from_the_beginning(log: AsyncIterator[Line]) -> AsyncIterator[Line]:
    """Yield the log's lines, with a note where their numbers show that earlier ones are missing."""
    known = False
    async for line in log:
        if not known and (number := _number(line.text)):
            known = True
            if number > 1:
                yield Line(line.at, line.source, "(earlier lines are missing: the node has rotated this log)")
        yield line


def _number(text: str) -> int:
    """Return a line's number within its process; 0 for a line without one, such as the script's own output."""
    if not text.startswith('{"line": '):
        return 0
    digits = text.removeprefix('{"line": ').partition(",")[0]
    return int(digits) if digits.isdecimal() and len(digits) < 19 else 0


async def merged(streams: Sequence[AsyncIterator[Line]]) -> AsyncIterator[Line]:
    """Merge finite streams by time, oldest line first. Lines of one stream keep their order, whatever their times.

    Holds at most one line of each stream in memory.
    """
    heap: list[tuple[int, int, Line]] = []
    latest = [0] * len(streams)

    async def advance(index: int) -> None:
        line = await anext(streams[index], None)
        if line is not None:
            latest[index] = max(latest[index], line.at)
            heapq.heappush(heap, (latest[index], index, line))

    for index in range(len(streams)):
        await advance(index)
    while heap:
        _, index, line = heapq.heappop(heap)
        yield line
        await advance(index)


@dataclass(frozen=True)
class Page:
    """Format of printed lines, each prefixed with its source. terminal: adds colours and shortens JSON records."""

    sources: Sequence[str]
    terminal: bool

    def of(self, line: Line) -> str:
        """Return the formatted line. Control characters are escaped for pipes too: the text may end on a terminal."""
        name = line.source.ljust(max(map(len, self.sources), default=0))
        if not self.terminal:
            return f"{name}  {lines(line.text)}"
        return f"\x1b[{self._colour(line.source)}m{name}\x1b[0m  {lines(shorten(line.text))}"

    def _colour(self, source: str) -> int:
        role = source.partition("/")[0]
        if role == "server":
            return _SERVER_COLOUR
        sites = [name for name in self.sources if name != "server"]
        return _COLOURS[sites.index(role) % len(_COLOURS)] if role in sites else _COLOURS[0]


def shorten(text: str) -> str:
    """Return level, message and last line of the error of a JSON record that fedjob wrote; other text as it is."""
    if not text.startswith("{"):
        return text
    try:
        record = json.loads(text)
        if "level" not in record:  # `fedjob audit show` has the details
            return one_line(f"INFO audit: {record[LOG_FIELD]['event']}")
        said = one_line(f"{record['level']} {record['message']}")  # a line end in it could forge another's line
    except ValueError, KeyError, TypeError, RecursionError:
        return text
    error = str(record.get("error") or "").strip().splitlines()
    return f"{said}: {error[-1]}" if error else said
