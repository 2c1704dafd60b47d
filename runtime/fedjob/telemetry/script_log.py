"""The logs that sites send of their scripts: their bounds, and their records on the server's volume.  PURE"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple

from ..api.limits import SCRIPT_LOG_LINE, SCRIPT_LOG_RATE, SCRIPT_LOG_SLOW_RATE, SCRIPT_LOG_TOTAL
from ..base.text.sanitize import one_line

SCRIPT_LOGS_FILE = "script-logs.tsv"
SENT, STOPPED = "Sent", "Stopped"  # in a site's status
_LINE_BYTES = 32  # that a line costs beside its text
_DIGITS = 20


class Allowance:
    """What a site may send now: a token bucket that fills slowly near the job's total, and no further than to it.

    now: monotonic seconds. used: bytes so far. sharers: number of pods that divide rate and total among them.
    """

    def __init__(self, burst_bytes: int, now: float, used: int = 0, sharers: int = 1) -> None:
        self.used, self._burst, self._sharers = used, burst_bytes, sharers
        self._tokens, self._at = float(burst_bytes), now

    def room(self, now: float) -> int:
        """Return how many bytes may be sent."""
        total = SCRIPT_LOG_TOTAL.value // self._sharers
        rate = SCRIPT_LOG_RATE.value if self.used < total * 3 // 4 else SCRIPT_LOG_SLOW_RATE.value
        self._tokens = min(self._tokens + (now - self._at) * rate / self._sharers, self._burst)
        self._at = now
        return min(int(self._tokens), total - self.used)

    def spend(self, size_bytes: int) -> None:
        """Count bytes as sent."""
        self.used += size_bytes
        self._tokens -= size_bytes


def newest[T](lines: Sequence[T], text_of: Callable[[T], str], room_bytes: int) -> tuple[list[tuple[T, str]], int, int]:
    """Return the last lines that fit, each with its sanitized text; their cost; and the number of lines before them.

    Empty lines are left out.
    """
    kept, cost, left = list[tuple[T, str]](), 0, len(lines)
    while left:
        text = one_line(text_of(lines[left - 1]), SCRIPT_LOG_LINE.value)
        if text:
            if cost + (size := len(text.encode()) + _LINE_BYTES) > room_bytes:
                break
            kept.append((lines[left - 1], text))
            cost += size
        left -= 1
    return kept[::-1], cost, left


class Record(NamedTuple):
    """A line of a site, or the number of lines that are missing there.

    at: nanoseconds since the epoch by the server's clock; increases within a site. used: the site's bytes so far.
    """

    at: int
    site: str
    node: int
    used: int
    dropped: int
    text: str

    @property
    def line(self) -> bytes:
        """The record as it is stored."""
        return "\t".join(map(str, self)).encode() + b"\n"


def records(lines: Iterable[bytes]) -> Iterator[Record]:
    """Parse stored lines, each with its line end. Skips damaged ones."""
    for line in lines:
        fields = line[:-1].split(b"\t")
        if len(fields) == len(Record._fields) and line.endswith(b"\n"):
            at, site, node, used, dropped, text = fields
            if all(number.isdigit() and len(number) <= _DIGITS for number in (at, node, used, dropped)):
                names = site.decode(errors="replace"), text.decode(errors="replace")
                yield Record(int(at), names[0], int(node), int(used), int(dropped), names[1])


def compacted(found: Iterable[Record], size_bytes: int) -> Iterator[Record]:
    """Yield the newest records of each site, within its equal part of a size. One record counts those before them."""
    sites = defaultdict[str, list[Record]](list)
    for record in found:
        sites[record.site].append(record)
    for own in sites.values():
        first, room = len(own), size_bytes // len(sites)
        while first and (room := room - len(own[first - 1].line)) >= 0:
            first -= 1
        if first:
            yield own[first - 1]._replace(dropped=sum(each.dropped or 1 for each in own[:first]), text="")
        yield from own[first:]
