"""Segments: the numbered ConfigMaps of a log. Only the last one grows, and the write that fills it seals it.  PURE

They have no owner, so they outlive jobs, the policy and the operator. Entries and records change in one write.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from datetime import datetime

from pydantic import ValidationError

from fedjob.api.limits import AUDIT_SEGMENT
from fedjob.trust.audit import ENTRIES_KEY, SEGMENT_LABEL, SEGMENT_PREFIX, chain

from ... import names
from ...resources.observed import Raw
from ...resources.plan import Manifest
from .news import News
from .recorded import Recorded, dumps, loads

LABELS = {names.MANAGED_BY: names.MANAGER, SEGMENT_LABEL: "true"}
_NAME = re.compile(rf"{SEGMENT_PREFIX}([0-9]{{6}})")
_RECORDED_KEY = "recorded.json"
_MOST_RECORDS = 512  # of SiteJobs in a segment, each of at most 300 bytes
_UNSETTLED = "running"  # equals no version of a policy


@dataclass(frozen=True)
class Segment:
    """A segment.

    recorded: the state after its last entry, with the records of only some SiteJobs.
    since: the oldest segment that has the records of the others, None if there are no others.
    stored: UID and resourceVersion of its ConfigMap, empty if that does not exist yet.
    sealed: nothing may be appended to its ConfigMap.
    """

    number: int
    head: chain.Head
    text: str = ""
    recorded: Recorded = field(default_factory=Recorded)
    since: int | None = None
    stored: dict[str, str] = field(default_factory=dict)
    sealed: bool = False

    @property
    def full(self) -> bool:
        """Whether further entries belong in the next segment."""
        return len(self.text) >= AUDIT_SEGMENT.value or len(self.recorded.jobs) >= _MOST_RECORDS

    def extended(self, time: datetime, news: Iterable[News]) -> Segment:
        """Return the segment with further entries."""
        head, lines = self.head, [self.text]
        for event, facts in news:
            entry = chain.following(head, time, event, facts)
            head = entry.head
            lines.append(entry.line)
        return replace(self, head=head, text="".join(lines))


def number_of(name: str) -> int:
    """Return the number in the name of a segment, 0 for another name."""
    return int(found[1]) if (found := _NAME.fullmatch(name)) else 0


def name_of(number: int) -> str:
    """Return the name of a segment."""
    return f"{SEGMENT_PREFIX}{number:06d}"


def text_of(raw: Raw) -> str:
    """Return the entries in the ConfigMap of a segment."""
    text: str = (raw.get("data") or {}).get(ENTRIES_KEY, "")
    return text


def read(raw: Raw | None, new_chain: str) -> Segment:
    """Return the end of a log from its last ConfigMap. A damaged one stays as it is, and `new_chain` begins after it."""
    if raw is None:
        return Segment(1, chain.Head(new_chain))
    text, number = text_of(raw), number_of(raw["metadata"]["name"])
    try:
        head = chain.read(text.removesuffix("\n").rpartition("\n")[2]).head
    except chain.InvalidEntry:
        return Segment(number + 1, chain.Head(new_chain))
    recorded, since = read_records(raw) or (Recorded(), None)  # without them, the present state is recorded once more
    sealed = bool(raw.get("immutable")) or not text.endswith("\n")
    return Segment(number, head, text, recorded, since, stored_as(raw), sealed)


def read_records(raw: Raw) -> tuple[Recorded, int | None] | None:
    """Return `recorded` and `since` of a segment from its ConfigMap, None if they are missing or damaged."""
    try:
        return loads((raw.get("data") or {}).get(_RECORDED_KEY, ""))
    except ValidationError:
        return None


def stored_as(raw: Raw) -> dict[str, str]:
    """Return the preconditions for the next write of a ConfigMap."""
    return {part: raw["metadata"][part] for part in ("uid", "resourceVersion")}


def manifest(namespace: str, segment: Segment) -> Manifest:
    """Return the ConfigMap of a segment, to be written only over the version that was read.

    The annotation, which the store keeps, is the policy's version while no run is open, so that a new leader need not
    read the logs of idle sites.
    """
    recorded = segment.recorded
    may_run = segment.since is not None or any(job.run for job in recorded.jobs.values())
    data = {ENTRIES_KEY: segment.text, _RECORDED_KEY: dumps(recorded, segment.since)}
    made = _config_map(namespace, segment, data, _UNSETTLED if may_run or recorded.full else recorded.policy)
    return {**made, "immutable": True} if segment.sealed else made


def sealing(raw: Raw, segment: Segment) -> Manifest:
    """Return the write that seals the ConfigMap of a segment, and leaves its data as they are."""
    return {**_config_map(raw["metadata"]["namespace"], segment, raw["data"], _UNSETTLED), "immutable": True}


def _config_map(namespace: str, segment: Segment, data: Raw, mark: str) -> Manifest:
    notes = {names.HASH_ANNOTATION: mark}
    metadata = {"name": name_of(segment.number), "namespace": namespace, "labels": LABELS, "annotations": notes}
    kind = names.CONFIG_MAP
    return {"apiVersion": kind.api_version, "kind": kind.name, "metadata": metadata | segment.stored, "data": data}
