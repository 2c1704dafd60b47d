"""The end of a log as its writer holds it in memory, and the draft of the next write.  PURE

A new leader needs the record of every SiteJob, but a write must not grow with their number. So a segment stores only

- the records that its own entries have changed, and
- a fixed number of the records that were stored longest ago.

The second kind keeps all records within the last few segments: one segment for every `AUDIT_CARRIED` SiteJobs.
A new leader reads these segments once, and older ones may be archived.
"""

from __future__ import annotations

from collections import ChainMap, OrderedDict
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime
from itertools import islice

from fedjob.api.limits import AUDIT_CARRIED

from . import news
from .news import News
from .recorded import JobRecord, Recorded, key_of
from .segments import Segment
from .sightings import DeletionSighting, Sighting


@dataclass
class Draft:
    """A segment with entries that are not stored yet.

    recorded: the state after them, with all records. own: the records that the segment stores.
    known: the number of characters in the segment that are stored. deleted: keys of SiteJobs that are gone.
    """

    segment: Segment
    recorded: Recorded
    own: dict[str, JobRecord]
    known: int
    deleted: list[str] = field(default_factory=list)

    @property
    def lines(self) -> str:
        """The new entries."""
        return self.segment.text[self.known :]

    def add(self, time: datetime, entries: Iterable[News]) -> bool:
        """Append entries until the segment is full. Return False if it is, as some may be left."""
        if self.segment.full:
            return False
        for entry in entries:
            self.segment = self.segment.extended(time, [entry])
            if self.segment.full:
                return False
        return True

    def add_sighting(self, time: datetime, sighting: Sighting) -> bool:
        """Append the entries for a sighting. Return False if the next draft has to repeat the sighting."""
        if not self.add(time, news.of(self.recorded, sighting)):
            return False
        if isinstance(sighting, DeletionSighting):
            self.deleted.append(sighting.key)
        return True


class Tail:
    """The last stored segment, and the records of all SiteJobs."""

    def __init__(self, last: Segment, earlier: Mapping[int, Recorded] | None = None) -> None:
        """Restore the records from the last segment and from earlier ones, given by their numbers."""
        self.last = last
        self._records: dict[str, JobRecord] = {}
        self._homes: OrderedDict[str, int] = OrderedDict()  # the newest segment with each record, oldest first
        self._deleted: set[str] = set()  # forgotten, but still in the last segment, where they mark their runs as ended
        for number, recorded in sorted({**(earlier or {}), last.number: last.recorded}.items()):
            self._keep(number, recorded.jobs)

    @property
    def oldest_needed(self) -> int:
        """The number of the oldest segment that a new leader needs."""
        return next(iter(self._homes.values()), self.last.number)

    def open_run(self, uid: str) -> int:
        """Return the run of a SiteJob that has a start and no end, 0 if there is none."""
        return self._records.get(key_of(uid), JobRecord()).open_run

    def find_deletions(self, uids: Collection[str]) -> list[DeletionSighting]:
        """Return a sighting for each recorded SiteJob that is gone. uids: of those that exist."""
        return [DeletionSighting(key) for key in sorted(self._records.keys() - set(map(key_of, uids)))]

    def draft(self) -> Draft:
        """Begin a write: of the last segment, or of the next one if that is sealed."""
        segment = self.last
        if segment.sealed:
            own = {key: self._records[key] for key in islice(self._homes, AUDIT_CARRIED.value)}
            segment = Segment(segment.number + 1, segment.head)
        else:
            own = dict(segment.recorded.jobs)
        recorded = replace(self.last.recorded, jobs=ChainMap(own, self._records))
        return Draft(replace(segment, recorded=Recorded(jobs=own)), recorded, own, len(segment.text))

    def finish(self, draft: Draft) -> Segment:
        """Return the segment to store for a draft."""
        since = next((home for key, home in self._homes.items() if key not in draft.own), None)
        recorded = replace(draft.recorded, jobs=draft.own)
        return replace(draft.segment, recorded=recorded, since=since, sealed=draft.segment.full)

    def advance(self, draft: Draft, stored: Segment | None) -> None:
        """Take over a draft. stored: its segment after the write, None if the draft had no entries to write."""
        if stored is not None:
            if stored.number != self.last.number:
                self._deleted.clear()
            self.last = stored
            self._keep(stored.number, {key: record for key, record in draft.own.items() if key not in self._deleted})
        for key in draft.deleted:
            self._records.pop(key, None)
            self._homes.pop(key, None)
            if key in self.last.recorded.jobs:
                self._deleted.add(key)

    def _keep(self, number: int, records: Mapping[str, JobRecord]) -> None:
        for key, record in records.items():
            self._records[key] = record
            self._homes[key] = number
            self._homes.move_to_end(key)
