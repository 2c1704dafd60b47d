"""The standings of the jobs that compete for sites, and which jobs a change of one concerns."""

from __future__ import annotations

from ..resources.keys import Key
from ..resources.observed import Raw, read_entry
from ..resources.standing import Standing, read_standing
from ..settings import HUB


class Standings:
    """The standing of each unfinished job that has pods at a site, or waits for room there."""

    def __init__(self) -> None:
        self._standings: dict[Key, Standing] = {}
        self._waiting: set[Key] = set()  # the jobs whose decision depends on the others
        self._tried: set[Key] = set()  # the jobs that have asked for their sites since another one last freed room

    def see(self, job: Raw) -> tuple[Key, ...]:
        """Store the standing of a FederatedJob. Return the keys to reconcile, none if it has not changed."""
        key = Key(HUB, job["metadata"]["namespace"], job["metadata"]["name"])
        standing = read_standing(job)
        if read_entry(job).over or not _competes(standing):
            return self.drop(key)
        before = self._standings.get(key)
        if standing == before:
            return ()
        self._standings[key] = standing
        if standing.is_in_line or standing.is_backing_off or standing.is_stuck:
            self._waiting.add(key)
        else:
            self._waiting.discard(key)
        if standing.turn == "Unknown":
            self._tried.add(key)
        if before is not None and not standing.occupies_sites:
            self._note_departure(before)
        return tuple(self._waiting)

    def drop(self, key: Key) -> tuple[Key, ...]:
        """Forget a job. Return the keys to reconcile, none if no other job had to consider it."""
        before = self._standings.pop(key, None)
        if before is None:
            return ()
        self._waiting.discard(key)
        self._tried.discard(key)
        self._note_departure(before)
        return tuple(self._waiting)

    def list_others(self, key: Key) -> tuple[Standing, ...]:
        """Return the standings of all jobs but one."""
        others = self._standings.copy()
        others.pop(key, None)
        return tuple(others.values())

    def has_room_been_freed(self, key: Key) -> bool:
        """Return whether another job has left its sites since this one asked for its own; True if that is unknown."""
        return key not in self._tried

    def _note_departure(self, before: Standing) -> None:
        """Let the jobs try again that may use the room of one that has left. Jobs that take turns do not count."""
        if before.occupies_sites and before.turn in ("", "True"):
            self._tried = {key for key in self._tried if not self._standings[key].may_compete_with(before)}


def _competes(job: Standing) -> bool:
    """Return whether a job matters to the others, or they to it. One that only waits in a site's queue does not."""
    lacks_room = bool(job.shortages) and not job.is_in_a_queue
    return job.occupies_sites or job.is_in_line or job.is_backing_off or lacks_room
