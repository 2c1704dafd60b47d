"""What a log has recorded last about a site and each of its SiteJobs, and the stored form of that.  PURE"""

from __future__ import annotations

from collections.abc import Mapping, MutableMapping
from dataclasses import dataclass, field
from typing import Annotated, Final, NamedTuple

from pydantic import BaseModel, Field

_RunFact = Annotated[str, Field(pattern="^(job|jobUID|site|run)$")]
_UID_DIGITS: Final = 12  # the API server draws them at random


class JobRecord(NamedTuple):
    """A SiteJob. decision, anchor, report: digests of its last such entries. run: facts of a run without an end."""

    decision: str = ""
    anchor: str = ""
    run: Mapping[str, str | int] | None = None
    report: str = ""

    @property
    def open_run(self) -> int:
        """The number of the run that has a start and no end, 0 if there is none."""
        number = (self.run or {}).get("run")
        return number if isinstance(number, int) else 0


@dataclass
class Recorded:
    """The state that the functions of `news` compare with a sighting, and update.

    policy: the policy's version. parts: digests of its fields. ledger: hash of the ledger's last entry.
    archive: the last archive. jobs: records by `key_of` a SiteJob's UID. studies: the last reason of each, by ID.
    snapshots: the IDs of those that were taken, and not deleted.
    """

    policy: str = ""
    parts: Mapping[str, str] = field(default_factory=dict)
    ledger: str = ""
    archive: str = ""
    full: bool = False
    jobs: MutableMapping[str, JobRecord] = field(default_factory=dict)
    studies: Mapping[str, str] = field(default_factory=dict)
    snapshots: tuple[str, ...] = ()


class _Stored(BaseModel):
    """The JSON form. Release 0.3.0 wrote all records into the last segment, and no `since`."""

    policy: str = ""
    parts: dict[str, str] = {}
    decisions: dict[str, str] = {}
    anchors: dict[str, str] = {}
    reports: dict[str, str] = {}
    studies: dict[str, str] = {}
    snapshots: tuple[str, ...] = ()
    runs: dict[str, dict[_RunFact, str | int]] = {}
    full: bool = False
    ledger: str = ""
    archive: str = ""
    since: int | None = None


def key_of(uid: str) -> str:
    """Return the key of a SiteJob's record."""
    return uid[-_UID_DIGITS:]


def dumps(recorded: Recorded, since: int | None) -> str:
    """Return the JSON form. since: the oldest segment with the records that `recorded` lacks, if it lacks any."""
    jobs = recorded.jobs
    stored = _Stored.model_construct(
        policy=recorded.policy,
        parts=dict(recorded.parts),
        decisions={key: job.decision for key, job in jobs.items()},
        anchors={key: job.anchor for key, job in jobs.items() if job.anchor},
        reports={key: job.report for key, job in jobs.items() if job.report},
        runs={key: dict(job.run) for key, job in jobs.items() if job.run},
        studies=dict(recorded.studies),
        snapshots=recorded.snapshots,
        full=recorded.full,
        ledger=recorded.ledger,
        archive=recorded.archive,
        since=since,
    )
    return stored.model_dump_json()


def loads(text: str) -> tuple[Recorded, int | None]:
    """Return the state in a JSON form, and its `since`. Raises pydantic's ValidationError."""
    stored = _Stored.model_validate_json(text)
    jobs = {
        key: JobRecord(
            stored.decisions.get(key, ""),
            stored.anchors.get(key, ""),
            stored.runs.get(key),
            stored.reports.get(key, ""),
        )
        for key in (*stored.decisions, *stored.anchors, *stored.runs)
    }
    recorded = Recorded(
        stored.policy, stored.parts, stored.ledger, stored.archive, stored.full, jobs, stored.studies, stored.snapshots
    )
    return recorded, stored.since
