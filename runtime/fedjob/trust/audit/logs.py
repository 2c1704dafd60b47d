"""Reading audit logs: stored lines or the logs of pods, from any number of sources that may overlap.  PURE"""

from __future__ import annotations

import heapq
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from . import chain
from .chain import Entry, InvalidEntry, UnverifiedEntry

_FOREIGN = 100  # lines of a source that are reported as no entries; a pod's log has millions


class Finding(NamedTuple):
    """Something that is wrong with a log, or worth knowing. place: a line of a source, or a chain."""

    place: str
    message: str

    def __str__(self) -> str:
        return f"{self.place}: {self.message}"


@dataclass
class Logs:
    """The intact entries of all sources, by chain and sequence number. problems: the other lines."""

    chains: dict[str, dict[int, Entry]] = field(default_factory=dict)
    problems: list[Finding] = field(default_factory=list)
    notes: list[Finding] = field(default_factory=list)

    def entries(self) -> Iterator[Entry]:
        """Yield all entries by time. Those of one chain keep their order, whatever its clock did."""
        ordered = ([found[seq] for seq in sorted(found)] for _, found in sorted(self.chains.items()))
        return heapq.merge(*ordered, key=lambda entry: entry.time)

    def read(self, source: str, lines: Iterable[str], *, stored: bool = False, writer: str = "") -> None:
        """Add the lines of a source, with their line ends.

        stored: every line must be an entry, as in any source that has one by itself on a line. In the log of a pod,
        entries are the field `audit` of some lines, and a log system may repeat or reorder them.
        writer: the only one whose entries may be there, such as "client" for a file that a script can write.
        """
        foreign: list[Finding] = []
        last: dict[str, int] = {}
        for number, line in enumerate(lines, 1):
            place = f"{source}:{number}"
            try:
                if entry := chain.logged(line):
                    self._add(place, entry, writer)
                elif line.strip():
                    self._add(place, self._in_order(place, chain.read(line), last), writer)
            except UnverifiedEntry as e:
                self.problems.append(Finding(place, str(e)))
            except InvalidEntry as e:
                if (stored or last) and not line.endswith("\n"):
                    self.notes.append(Finding(place, "the last line is incomplete, as after a power loss"))
                elif len(foreign) < _FOREIGN:
                    foreign.append(Finding(place, str(e)))
        if stored or last:
            self.problems += foreign

    def _in_order(self, place: str, entry: Entry, last: dict[str, int]) -> Entry:
        before = last.get(entry.chain, 0)
        if entry.seq <= before:
            self.problems.append(Finding(place, f"entry {entry.seq} is out of order: it follows entry {before}"))
        last[entry.chain] = entry.seq
        return entry

    def _add(self, place: str, entry: Entry, writer: str) -> None:
        if writer not in ("", entry.writer):
            raise UnverifiedEntry(f"the entry is of {entry.chain}, expected one of a {writer}")
        known = self.chains.setdefault(entry.chain, {}).setdefault(entry.seq, entry)
        if known.hash != entry.hash:
            self.problems.append(Finding(place, f"entry {entry.seq} of {entry.chain} exists in two versions"))
