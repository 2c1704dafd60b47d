"""Segments: the numbered ConfigMaps of a log. Only the last one grows.  PURE

They have no owner, so they outlive jobs, the policy and the operator. Entries and `Recorded` change in one write.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from datetime import datetime

from pydantic import ValidationError

from fedjob.api.limits import AUDIT_SEGMENT
from fedjob.audit import ENTRIES_KEY, SEGMENT_LABEL, SEGMENT_PREFIX, chain

from ... import names
from ...resources.observed import Raw
from ...resources.plan import Manifest
from .news import News, Recorded

LABELS = {names.MANAGED_BY: names.MANAGER, SEGMENT_LABEL: "true"}
_NAME = re.compile(rf"{SEGMENT_PREFIX}([0-9]{{6}})")
_RECORDED_KEY = "recorded.json"
_UNSETTLED = "running"  # equals no version of a policy


@dataclass(frozen=True)
class Segment:
    """The end of a log. stored: UID and resourceVersion of its ConfigMap, empty if that does not exist yet."""

    number: int
    head: chain.Head
    text: str = ""
    recorded: Recorded = field(default_factory=Recorded)
    stored: dict[str, str] = field(default_factory=dict)

    @property
    def full(self) -> bool:
        """Whether further entries belong in the next segment."""
        return len(self.text) >= AUDIT_SEGMENT.value

    def writable(self) -> Segment:
        """Return the segment for the next entries, with a copy of `recorded` to update."""
        found = replace(self, recorded=self.recorded.copied())
        return replace(found, number=self.number + 1, text="", stored={}) if self.full else found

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


def read(raw: Raw | None, new_chain: str) -> Segment:
    """Return the end of a log from its last ConfigMap. A damaged one stays as it is, and `new_chain` begins after it."""
    if raw is None:
        return Segment(1, chain.Head(new_chain))
    data, number = raw.get("data") or {}, number_of(raw["metadata"]["name"])
    text = data.get(ENTRIES_KEY, "")
    try:
        head = chain.read(text.removesuffix("\n").rpartition("\n")[2]).head
    except chain.InvalidEntry:
        return Segment(number + 1, chain.Head(new_chain))
    try:
        recorded = Recorded.model_validate_json(data.get(_RECORDED_KEY, ""))
    except ValidationError:  # the present state is recorded once more
        recorded = Recorded()
    if raw.get("immutable") or not text.endswith("\n"):
        return Segment(number + 1, head, recorded=recorded)
    return Segment(number, head, text, recorded, stored_as(raw))


def stored_as(raw: Raw) -> dict[str, str]:
    """Return the preconditions for the next write of a ConfigMap."""
    return {part: raw["metadata"][part] for part in ("uid", "resourceVersion")}


def manifest(namespace: str, segment: Segment, *, closed: bool = False) -> Manifest:
    """Return the ConfigMap of a segment, to be written only over the version that was read.

    closed: its successor exists. The annotation, which the store keeps, is the policy's version while no run is open,
    so that a new leader need not read the logs of idle sites.
    """
    recorded = segment.recorded
    notes = {names.HASH_ANNOTATION: _UNSETTLED if recorded.runs or recorded.full or closed else recorded.policy}
    metadata = {"name": name_of(segment.number), "namespace": namespace, "labels": LABELS, "annotations": notes}
    data = {ENTRIES_KEY: segment.text} | ({} if closed else {_RECORDED_KEY: recorded.model_dump_json()})
    kind = names.CONFIG_MAP
    made = {"apiVersion": kind.api_version, "kind": kind.name, "metadata": metadata | segment.stored, "data": data}
    return {**made, "immutable": True} if closed else made
