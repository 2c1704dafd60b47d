"""State of a job that the operator keeps between reconciles, in the job's status alone.  PURE"""

from __future__ import annotations

from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from fedjob.api import JobSpec
from fedjob.api.restart_policy import Budget
from fedjob.api.result import JobResult
from fedjob.base import earlier_messages
from fedjob.jobfile import defaults

from ...resources.initial_model import NO_INITIAL_MODEL, InitialModel, read_initial_model, read_inputs
from ...resources.observed import Raw, condition, moment
from .server_run import NEVER_STARTED, Server, next_run


@dataclass(frozen=True)
class Outage:
    """The sites that the open round waits for, and since when. `outages` has the rules."""

    sites: tuple[str, ...]
    since: datetime


@dataclass(frozen=True)
class PersistedState:
    """The persisted state of a job. Times are whole seconds, as in the status.

    attempt: incremented when the clients must restart; the server rejects clients of older attempts.
    running_at: when the workflow was first seen running.
    suspended_since: when spec.suspend was first seen, None unless it is set.
    waiting_since: since when the job waits for its sites to be admitted, None unless it does. At most one of
    suspended_since and waiting_since is set, so that no second is subtracted twice.
    released: the server was ready once in this attempt, so the sites may start their pods.
    image, server_image: the default image of scripts, and the server's. Fixed when the job starts, so that an upgrade
    of the hub changes neither a running job nor an approved assignment.
    storage_class: of the server's volume, which cannot change even if the installation's default does.
    quorum: the fewest results with which a round counts; 0 if the spec is invalid.
    needed_sites: the training sites without which the job cannot go on: all of them, or as many as the quorum.
    compatibility_version: "0.1" if the job keeps other defaults, else ""; see `legacy.normalize_job`.
    defaults_version: the release whose defaults the job has; see `fedjob.jobfile.defaults`.
    completed_rounds: the most that were reported before the server's present run.
    continued_after: the last attempt that failed and was continued, or after which the sites changed; 0 for none.
    awaits_all_sites: each attempt waits for every site's decision, by spec.startWhen or its default.
    """

    attempt: int = 1
    started_at: datetime | None = None
    running_at: datetime | None = None
    suspended_since: datetime | None = None
    suspended_seconds: float = 0.0
    waiting_since: datetime | None = None
    waited_seconds: float = 0.0
    released: bool = False
    storage_class: str = ""
    server: Server = NEVER_STARTED
    verdict: JobResult | None = None
    ended_at: datetime | None = None
    image: str = ""
    quorum: int = 0
    server_image: str = ""
    compatibility_version: str = ""
    defaults_version: str = defaults.CURRENT
    completed_rounds: int = 0
    initial: InitialModel = NO_INITIAL_MODEL
    inputs: tuple[InitialModel, ...] = ()
    continued_after: int = 0
    awaits_all_sites: bool = False
    needed_sites: int = 0
    outage: Outage | None = None

    def active_seconds(self, now: datetime) -> float:
        """Return the seconds since the start, without the time suspended or waiting for admission of the sites."""
        if self.started_at is None:
            return 0.0
        still = self.suspended_since or self.waiting_since
        idle = self.suspended_seconds + self.waited_seconds + (_seconds(now, still) if still else 0.0)
        return _seconds(now, self.started_at) - idle


def remember(job: Raw, spec: JobSpec | None) -> PersistedState:
    """Read the state from a job's status. spec: source of the restart budget, None if it is invalid."""
    status: Raw = job.get("status") or {}
    server: Raw = status.get("server") or {}
    runtime_image = _read_text(status, "runtimeImage")
    quorum = _quorum(status, spec) if spec else _read_count(status, "quorum")
    return PersistedState(
        attempt=_read_count(status, "attempt") or 1,
        started_at=moment(status.get("startTime")),
        running_at=moment(status.get("runningTime")),
        suspended_since=moment(status.get("suspendedTime")),
        suspended_seconds=float(status.get("suspendedSeconds") or 0),
        waiting_since=moment(status.get("waitingTime")),
        waited_seconds=float(status.get("waitingSeconds") or 0),
        released=bool(server.get("released")),
        storage_class=_read_text(server, "storageClassName"),
        server=_read_server(server, spec),
        initial=read_initial_model(job),
        inputs=read_inputs(job),
        verdict=_verdict(job),
        ended_at=moment(status.get("completionTime")),
        image=runtime_image,
        quorum=quorum,
        server_image=_read_text(server, "image") or runtime_image,  # version 0.1 had one image for scripts and servers
        compatibility_version=_read_text(status, "compatibilityVersion"),
        defaults_version=defaults.version_of(status),
        completed_rounds=_read_count(server, "completedRounds"),
        continued_after=_read_count(server, "continuedAfter"),
        awaits_all_sites=_awaits_all_sites(status, spec),
        needed_sites=count_needed_sites(spec, quorum) if spec else _read_count(status, "neededSites"),
        outage=_read_outage(status),
    )


def count_needed_sites(spec: JobSpec, quorum: int) -> int:
    """Return how many of a job's training sites must take part. Without any, one that only evaluates must."""
    if not spec.training_sites:
        return 1
    return len(spec.training_sites) if spec.needs_every_site else quorum


def _read_outage(status: Raw) -> Outage | None:
    fields: Raw = status.get("outage") or {}
    since = moment(fields.get("startTime"))
    return Outage(tuple(fields.get("sites") or ()), since) if since else None


def _read_server(server: Raw, spec: JobSpec | None) -> Server:
    """Read the server's runs and restarts from status.server. Without a valid spec, it has no restarts."""
    budget = Budget(
        allowed=spec.failure_policy.server_restarts if spec else 0,
        refill_rounds=spec.failure_policy.refill_on_rounds if spec else 1,
        used=_read_count(server, "counted"),
        at_round=_read_count(server, "countedRound"),
    )
    return Server(
        run=_read_count(server, "run"),
        restarts=_read_count(server, "restarts"),
        budget=budget,
        last=_read_text(server, "lastTermination"),
        aggregator_restarts=_read_count(server, "aggregatorRestarts"),
    )


def _read_count(fields: Raw, name: str) -> int:
    return int(fields.get(name) or 0)


def _read_text(fields: Raw, name: str) -> str:
    return str(fields.get(name) or "")


def _quorum(status: Raw, spec: JobSpec) -> int:
    """Return the quorum. A job without spec.workflow.quorum keeps the default that was valid at its start."""
    has_one_default = spec.privacy.masks or spec.workflow.only_evaluates
    if spec.workflow.quorum is not None or has_one_default or "startTime" not in status:
        return spec.effective_quorum
    asked = spec.workflow.clients_per_round or len(spec.training_sites)
    return max(len(spec.required_sites), min(_read_count(status, "quorum"), asked))


def _awaits_all_sites(status: Raw, spec: JobSpec | None) -> bool:
    """Return whether startWhen is AllDecided. A job that does not set it keeps what it started with."""
    if spec is not None and spec.start_when is not None:
        return spec.start_when == "AllDecided"
    return "startTime" not in status or status.get("startWhen") == "AllDecided"


def suspended(memory: PersistedState, now: datetime) -> PersistedState:
    """Record that the job is suspended."""
    if memory.suspended_since:
        return memory
    return replace(waits(memory, now, held=False), suspended_since=now, outage=None)


def waits(memory: PersistedState, now: datetime, *, held: bool) -> PersistedState:
    """Record whether the job waits for admission of its sites."""
    if held == (memory.waiting_since is not None):
        return memory
    if memory.waiting_since is None:
        return replace(memory, waiting_since=now)
    seconds = memory.waited_seconds + _seconds(now, memory.waiting_since)
    return replace(memory, waiting_since=None, waited_seconds=seconds)


def resumed(memory: PersistedState, now: datetime, *, active: bool) -> PersistedState:
    """Record that the job is resumed, with a new attempt if it had started, so that the server rejects old clients.

    active: the server has not stopped yet, so the job continues in the same attempt; if the server still stops for
    the suspension, another one follows it.
    """
    if memory.suspended_since is None:
        return memory
    seconds = memory.suspended_seconds + _seconds(now, memory.suspended_since)
    begun = memory.server.run > 0 or memory.continued_after == memory.attempt
    if active:
        return replace(memory, suspended_since=None, suspended_seconds=seconds)
    return replace(
        memory,
        attempt=memory.attempt + begun,
        suspended_since=None,
        suspended_seconds=seconds if memory.started_at else 0.0,
        released=False,
        server=next_run(memory.server),
    )


def ended(memory: PersistedState, verdict: JobResult, now: datetime) -> PersistedState:
    """Record the job's result."""
    return replace(waits(memory, now, held=False), verdict=verdict, ended_at=now, outage=None)


def _verdict(job: Raw) -> JobResult | None:
    for kind in ("Complete", "Failed"):
        status, reason, message = condition(job, kind)
        if status == "True":
            values = job["status"].get("failureValues") or earlier_messages.read_values(reason, message)
            return JobResult("Complete" if kind == "Complete" else "Failed", reason, message, values)
    return None


def _seconds(later: datetime, earlier: datetime) -> float:
    """Return the seconds between two times, at least 0: clocks of operator replicas may differ."""
    return max((later - earlier) / timedelta(seconds=1), 0.0)
