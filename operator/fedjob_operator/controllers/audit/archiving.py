"""Archiving of a log: which segments go to which claim, and whether their copy has succeeded.  PURE"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from fedjob.api.limits import AUDIT_LIVE_SEGMENTS
from fedjob.base.text.sanitize import one_line
from fedjob.trust.audit import SEGMENT_PREFIX, archives, chain
from fedjob.trust.audit.archives import Archive, Span

from ... import names
from ...resources.observed import BatchJob, Pod, Raw
from ...resources.plan import Manifest
from ..common.conditions import TRUE, State
from ..common.run import run_condition
from . import segments
from .sightings import required_claim

DEFAULT_CLAIM: Final = f"{SEGMENT_PREFIX}archive"
_DEFAULT_CLAIM_SIZE: Final = "1Gi"
_SEGMENTS: Final = 32  # of an archive
_DIGEST_DIGITS: Final = 12  # in the name of its file
_STARTING: Final = ("Running", "Pending", "NotStarted")
_MOST_BYTES: Final = 500  # of a reason


def is_due(numbers: Collection[int]) -> bool:
    """Return whether a log with these segments is long enough to be archived."""
    return len(numbers) >= AUDIT_LIVE_SEGMENTS.value


def choose(numbers: Collection[int], oldest_needed: int) -> list[int]:
    """Return the segments for the next archive, none if too few are older than those that the writer needs."""
    old = sorted(number for number in numbers if number < oldest_needed)
    return old[:_SEGMENTS] if len(old) >= _SEGMENTS else []


def choose_claim(policy: Raw) -> str:
    """Return the claim for a site's archives. Never pods.stateClaim, which scripts can mount if it also holds data."""
    return required_claim(policy["spec"]) or DEFAULT_CLAIM


def describe_default_claim(namespace: str) -> Manifest:
    """Return the claim that the operator creates for a site without audit.claim. Like the log, it has no owner."""
    return {
        "apiVersion": names.VOLUME_CLAIM.api_version,
        "kind": names.VOLUME_CLAIM.name,
        "metadata": {"name": DEFAULT_CLAIM, "namespace": namespace, "labels": {names.MANAGED_BY: names.MANAGER}},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": _DEFAULT_CLAIM_SIZE}}},
    }


@dataclass
class Batch:
    """The segments of an archive, which are verified as they are added in order.

    A damaged segment is archived as it is: the evidence stays, and the site keeps working.
    """

    numbers: list[int] = field(default_factory=list)
    _spans: dict[str, Span] = field(default_factory=dict)
    _damaged: list[str] = field(default_factory=list)
    _digest: hashlib._Hash = field(default_factory=hashlib.sha256)

    def add(self, number: int, text: str) -> None:
        """Add the entries of the next segment."""
        self.numbers.append(number)
        self._digest.update(archives.content_of([text.encode()]))
        results = [self._add_line(line) for line in text.removesuffix("\n").split("\n")]
        if not all(results):
            self._damaged.append(segments.name_of(number))

    def archive_on(self, claim: str) -> Archive:
        """Return the archive of these segments. Its name differs from that of any other content."""
        digest = self._digest.hexdigest()
        file = f"{self.numbers[0]:06d}-{self.numbers[-1]:06d}-{digest[:_DIGEST_DIGITS]}{archives.SUFFIX}"
        return Archive(claim, file, digest, tuple(self._spans.values()), tuple(self._damaged))

    def _add_line(self, line: str) -> bool:
        """Return whether a line is an intact entry that follows the previous one of its chain."""
        try:
            entry = chain.read(line)
        except chain.InvalidEntry:
            return False
        span = self._spans.get(entry.chain)
        if span is None:
            self._spans[entry.chain] = Span(entry.chain, entry.seq, entry.seq, entry.hash)
            return True
        self._spans[entry.chain] = replace(span, last=entry.seq, hash=entry.hash)
        return (entry.seq, entry.previous) == (span.last + 1, span.hash)


def explain(job: BatchJob, pods: Sequence[Pod]) -> str:
    """Return why the Job that copies an archive has failed or cannot run, "" if nothing is wrong with it."""
    if job.finished == "Complete":
        return ""
    if job.finished:
        words = next((pod.words for pod in pods if pod.words), job.message)
        return one_line(f"Job {job.name} has failed: {words}", _MOST_BYTES)
    running = State(TRUE, "Running")
    found = run_condition(job, pods, running, running)
    return "" if found.reason in _STARTING else one_line(f"{found.reason}: {found.message}", _MOST_BYTES)
