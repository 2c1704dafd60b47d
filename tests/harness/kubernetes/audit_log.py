"""An operator's audit log that is long enough to be archived."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

from fedjob.trust.audit import chain
from fedjob_operator.controllers.audit import segments
from fedjob_operator.controllers.audit.news import News
from fedjob_operator.names import CONFIG_MAP


def describe_old_segments(count):
    """Return a log with one entry in each segment."""
    made = [segments.Segment(0, chain.Head("operator/a/1"))]
    for number in range(1, count + 1):
        segment = segments.Segment(number, made[-1].head, sealed=True)
        made.append(segment.extended(datetime.now(UTC), [News("decision", {"job": f"old-{number}"})]))
    return made[1:]


def store_old_segments(admin, namespace, count):
    """Store such a log, and return the hashes."""
    made = describe_old_segments(count)
    with ThreadPoolExecutor(4) as pool:
        bodies = (segments.manifest(namespace, each) for each in made)
        list(pool.map(lambda body: admin.call("POST", CONFIG_MAP.path(namespace), body), bodies))
    return [each.head.hash for each in made]
