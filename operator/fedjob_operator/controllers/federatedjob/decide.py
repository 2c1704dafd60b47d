"""Desired state of a FederatedJob.  PURE

    ended? ──► clean up, wait for the TTL; or continue, if it has failed and its spec says so
      │
    invalid spec, missing sites? ──► report it, change nothing
      │
    suspended? ──► let the round finish, then delete the pods
      │
    server: which run ──► sites: assignments ──► result? ──► conditions

A job's result is final: whatever happens to its objects afterwards, only spec.resumeAfterAttempt runs it again.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from fedjob.api import FederatedJob
from fedjob.api.misfit import with_initial_model
from fedjob.api.result import JobResult
from fedjob.jobfile import JobFileError, validate
from fedjob.security.spiffe import Identity, spiffe

from ... import names
from ...names import FEDERATED_JOB, SITE_JOB
from ...resources import deprecated
from ...resources.observed import Observed, Raw, SiteJob, moment
from ...resources.plan import NOTHING, Create, Delete, Issue, Manifest, Plan
from ...resources.trust import Trust
from ...settings import Settings
from ..common import certificate, sidecars
from ..common.conditions import FALSE, TRUE, State
from ..common.diff import differing, soonest
from . import (
    aggregators,
    continuation,
    delivery,
    end,
    initial_model,
    participation,
    replacement,
    revocation,
    script,
    server_bounds,
    sites,
    tracking,
    volume,
    waiting,
)
from .manifests import aggregators as build_aggregators
from .manifests import server as build
from .manifests import site_job as build_site
from .manifests.tracker import chosen
from .persisted import PersistedState, ended, remember, resumed, suspended, waits
from .server_run import ServerStep, step
from .sites import SiteView
from .status import StatusInput, compose

_BOUNDARY_SLACK_SECONDS = 60.0
_UNHEARD = timedelta(seconds=20)  # a server reports every 5 s
_STALLED_SLACK_SECONDS = 300.0  # for aggregation, the checkpoint and the report


@dataclass(frozen=True)
class Context:
    """One FederatedJob at one moment: the context of every step below."""

    seen: Observed
    job: FederatedJob
    now: datetime
    settings: Settings
    trust: Trust

    @property
    def uid(self) -> str:
        """The job's UID."""
        return str(self.seen.job["metadata"]["uid"])

    @property
    def progress(self) -> Raw:
        """The server's last report, empty before the first."""
        return (self.seen.job.get("status") or {}).get("progress") or {}

    @property
    def completed_rounds(self) -> int:
        """The number of completed rounds."""
        return int(self.progress.get("completedRounds") or 0)

    @property
    def known_sites(self) -> dict[str, Raw]:
        """The entries of status.sites, by name."""
        return {entry["name"]: entry for entry in (self.seen.job.get("status") or {}).get("sites") or ()}

    def of(self, memory: PersistedState) -> build.ServerContext:
        """Return the job as input of the builders, with the images that it started with."""
        settings = replace(
            self.settings,
            runtime_image=memory.image or self.settings.runtime_image,
            server_image=memory.server_image or self.settings.server_image,
        )
        rounds = volume.completed_rounds(self.seen.job)
        return build.ServerContext(
            self.job, self.uid, memory.attempt, settings, memory.quorum, memory.storage_class, rounds,
            submitter=self.seen.submitter, initial=memory.initial, continued_after=memory.continued_after,
        )  # fmt: skip


def desired_state(seen: Observed, now: datetime, settings: Settings, trust: Trust) -> Plan:
    """Return the plan for a job."""
    metadata, now = seen.job["metadata"], now.replace(microsecond=0)  # the status has whole seconds
    if "deletionTimestamp" in metadata:
        # The garbage collector deletes the rest, but no SiteJobs in other namespaces, and a finalizer may hold it up.
        return Plan(delete=tuple(_site_gone(s.namespace, s.name, s.uid) for s in _within_reach(seen)))
    version = deprecated.compatibility_version(seen.job, settings.compatibility_version)
    settings = replace(settings, compatibility_version=version)
    seen = replace(seen, pods=deprecated.with_reasons(seen.pods, version))
    try:
        job = read({**seen.job, "spec": deprecated.with_defaults(seen.job["spec"], version)})
    except JobFileError as e:
        memory = remember(seen.job, None, version)
        if continuation.is_requested(seen.job, memory):
            return compose(StatusInput(seen, memory, continuation.refusal(str(e)), now))
        wrong = State(FALSE, "Invalid", str(e))
        return compose(StatusInput(seen, memory, wrong, now)) if memory.verdict is None else NOTHING
    case = Context(seen, job, now, settings, trust)
    memory = continuation.noted(
        remember(seen.job, job.spec, version), job.spec, case.known_sites, settings.server_image
    )
    if continuation.is_requested(seen.job, memory):
        return _after_the_failure(case, memory)
    if memory.verdict is not None:
        return _after_the_end(case, memory)
    memory, first = _with_initial_model(case, memory)
    return first.added_to(_before_the_end(case, memory, first))


def _with_initial_model(case: Context, memory: PersistedState) -> tuple[PersistedState, initial_model.InitialStep]:
    """Return the step that brings a file or an earlier job's model to the volume, and the state after it."""
    initial, served = case.job.spec.model.initial, memory.server.run > 0
    early = not served and initial is not None and initial.object is None
    if early and memory.started_at is None:
        memory = replace(memory, storage_class=_storage_class(case, memory))
    barred = _refused(case, memory) or _name_conflict(case) if early else None
    first = initial_model.step(case.of(memory), case.seen, case.now, served=served, barred=barred)
    return replace(memory, initial=first.model), first


def _before_the_end(case: Context, memory: PersistedState, first: initial_model.InitialStep) -> Plan:
    seen, job, now = case.seen, case.job, case.now
    problem = _objection(case) or first.refused
    if memory.server.run == 0 and (problem := problem or sites.out_of_reach(job.spec, seen)) is not None:
        return compose(StatusInput(seen, memory, problem, now, job=job))
    accepted = problem or State(TRUE, "Accepted")  # a running job continues without sites that it may no longer use
    if continuation.is_pending(memory):
        case = replace(case, seen=continuation.in_attempt(seen, memory.attempt + 1))
    if job.spec.suspend:
        return _suspend(case, suspended(memory, now), accepted)
    if continuation.is_pending(memory) and (waiting_plan := _before_continuing(case, memory, accepted)):
        return waiting_plan
    if first.waiting is not None:
        memory = waits(memory, now, held=True) if memory.started_at and not memory.suspended_since else memory
        waiting_for = None if seen.last_error else first.waiting  # the volume may be refused
        return compose(StatusInput(seen, memory, accepted, now, job=job, admitted=waiting_for))
    if turn := _turn(case, memory):
        return compose(StatusInput(seen, memory, accepted, now, job=job, admitted=turn))
    present = seen.run(memory.server.run)
    active = present is not None and not present.finished and not present.leaving
    memory = resumed(memory, now, active=active)
    return _run(replace(case, seen=continuation.in_attempt(seen, memory.attempt)), memory, accepted)


def read(raw: Raw) -> FederatedJob:
    """Return the job in a resource from the API server. Raises JobFileError."""
    metadata = {key: raw["metadata"][key] for key in ("name", "namespace")}
    return validate(
        {**{key: raw.get(key) for key in ("apiVersion", "kind", "spec")}, "metadata": metadata}, metadata["name"]
    )


def _objection(case: Context) -> State | None:
    """Return why the job cannot run, None if it can."""
    exposure = case.job.spec.server.exposure
    if exposure.type != "ClusterIP":
        why = f"{exposure.type} is not supported; use ClusterIP, as remote sites use the gateway"
        return State(FALSE, "Unsupported", f"spec.server.exposure.type: {why}")
    if conflict := _name_conflict(case):
        return conflict
    spec = case.job.spec
    # 0.1 started every job, and a hub's own runtime image may contain the script.
    checks = case.settings.compatibility_version != deprecated.V0_1
    without_script = script.missing(spec.trainer, case.settings.runtime_image) if checks else None
    if without_code := without_script or script.missing_workflow(spec):
        return without_code
    if not case.settings.gateway and (far := [site.name for site in case.seen.sites.values() if site.remote]):
        why = f"{sites.named(far)}: in another cluster, but the hub has no gateway (gateway.address of its chart)"
        return State(FALSE, "NoGateway", why)
    return sites.admission(case.job.spec, case.job.metadata.namespace, case.seen)


def _name_conflict(case: Context) -> State | None:
    if foreign := [child for child in case.seen.children if not child.owned]:
        return State(FALSE, "NameConflict", f"{foreign[0].kind} {foreign[0].name} exists and has another owner")
    return None


def _refused(case: Context, memory: PersistedState) -> State | None:
    """Return why the hub does not allow the job's server. A running server stays: its spec was checked at its start."""
    run = case.seen.run(memory.server.run)
    if run is not None and not run.finished and not run.leaving:
        return None
    settings = case.of(memory).settings
    against = "; ".join(server_bounds.objections(case.job.spec, settings.bounds, settings.runtime_image))
    return State(FALSE, "ServerNotAllowed", against) if against else None


def _turn(case: Context, memory: PersistedState) -> State | None:
    """Return why the job must wait for its turn; None once it has started, unless it was suspended since."""
    limit, begun = case.settings.jobs_at_once, memory.started_at is not None and memory.suspended_since is None
    if not limit or begun or case.seen.ahead < limit:
        return None
    which = "1 job per namespace runs" if limit == 1 else f"{limit} jobs per namespace run"
    return State(FALSE, "WaitingForTurn", f"{which} at a time; older jobs go first")


# ----------------------------------------------------------------------------------------------------- running


def _run(case: Context, memory: PersistedState, accepted: State) -> Plan:
    spec = case.job.spec
    server = step(memory.server, case.seen, spec, case.completed_rounds, case.now)
    if server.verdict is None and (refused := _refused(case, memory)) is not None:
        return compose(StatusInput(case.seen, memory, refused, case.now, job=case.job))
    views = sites.views(spec, case.seen, case.completed_rounds)
    if server.ready.status == TRUE:
        views = sites.unenforced(views, _long_absent(case))
    memory = waits(_begun(case, memory), case.now, held=waiting.is_held(memory.quorum, views))
    idle = waiting.idle_seconds(spec, memory, views, case.now, case.settings.server_idle_seconds)
    without = server.verdict is None and idle is not None and idle <= 0
    if without:
        server = ServerStep(memory.server, waiting.NO_SERVER)
    ready = replacement.readiness(case.seen, server.server.run, server.ready)
    server = aggregators.added_to(replace(server, ready=ready), case.of(memory), case.seen, case.completed_rounds)
    issue, certified = ((), None) if without else _certificate(case, memory)
    first, replaced = memory.server.run == 0, volume.is_replaced(case.seen)
    if server.start:
        memory = replace(memory, completed_rounds=max(memory.completed_rounds, case.completed_rounds))
    memory = replace(memory, server=server.server, released=memory.released or server.ready.status == TRUE)
    of, tracked = _with_tracking(case, memory, ready)
    queued = spec.scheduling.queue_name is not None  # a queue admits only Jobs that exist
    assigned = _assignments(case, of, views, suspend=lambda _: not (memory.released or queued))
    views = sites.unjudged(views, {m["spec"]["site"] for m in differing(assigned, case.seen.children)})
    silent = _stalled_seconds(case, memory) if server.ready.status == TRUE else None
    unheard = _unheard(case, memory, server.ready)
    facts = StatusInput(
        case.seen, memory, accepted, case.now,
        job=case.job, certified=certified, server=server.ready, views=views, absent=_absent(case, views),
        stalled=_silence(case, memory, server.ready) or _stalled(case, silent), tracking=tracked,
    )  # fmt: skip
    judging = _judging_seconds(case, server.ready, views)
    hopeless = _hopeless(case, memory, views) if judging is None else None
    delivers = delivery.has_begun(case.progress, memory.attempt)
    by_rule = None if delivers else sites.ended_by_rule(spec.failure_policy.rules, views)
    verdict = server.verdict or volume.failure(case.seen) or by_rule or hopeless or _late(case, memory, server.ready)
    if verdict is not None and delivers and not verdict.complete:
        return delivery.cut_short(_finish(case, facts, delivery.reported(case.progress)), verdict, spec)
    if verdict is not None:
        return _finish(case, facts, verdict)
    wanted = [*(_supporting_objects(of) if memory.server.run else ()), *assigned]
    create = aggregators.to_create(of, case.seen) if memory.server.run and not without else ()
    create += (_run_of(of, memory.server.run, ready, first=first),) if server.start and not replaced else ()
    outdated = [_gone(case, job.name, job.uid) for job in replacement.outdated(of, case.seen, memory.server.run, ready)]
    delete = [*_old_runs(case, memory), *(_active(case) if without else outdated)]
    if in_the_way := replacement.in_the_way(case.seen, memory.server.run):
        create, delete = (), [_gone(case, job.name, job.uid) for job in in_the_way]
    if replaced:  # pods hold a claim even after their end
        delete = [_gone(case, job.name, job.uid) for job in case.seen.server_jobs if not job.leaving]
    again = soonest(_issue_seconds(case) if issue else None if without else _renewal(case), server.again,
                     *_deadlines(case, memory),
                     -silent if silent is not None and silent < 0 else None, None if without else idle,
                     _UNHEARD.total_seconds() if unheard else None, judging)  # fmt: skip
    return _plan(case, facts, wanted, issue, create, delete, again)


def _with_tracking(case: Context, memory: PersistedState, ready: State) -> tuple[build.ServerContext, State]:
    """Return the job as input of the builders, without a sidecar that holds up its server, and the condition Tracking."""
    of, run, hub = case.of(memory), memory.server.run, case.settings.tracking
    refused = tracking.refusal(case.seen, run, hub) if chosen(case.job, hub) else None
    if refused and any(job.tracked for job in replacement.outdated(of, case.seen, run, ready)):
        refused = None  # its Job is replaced anyway, which may remove the cause
    return replace(of, may_track=refused is None), refused or tracking.condition(case.seen, case.job, hub, run)


def _begun(case: Context, memory: PersistedState) -> PersistedState:
    """Record what is fixed when a job starts, and when its first round begins."""
    if memory.started_at is None:
        memory = replace(memory, started_at=case.now, storage_class=_storage_class(case, memory))
    if memory.running_at is None and case.progress.get("state") == "Running":
        memory = replace(memory, running_at=case.now)
    own = case.of(memory).settings
    return replace(memory, image=own.runtime_image, server_image=own.server_image)


def _storage_class(case: Context, memory: PersistedState) -> str:
    """Return the class of the server's volume. One that was created for an initial model keeps its own."""
    kept = memory.storage_class if case.seen.claim is not None else case.settings.storage_class
    return case.job.spec.server.storage.storage_class_name or kept


def _supporting_objects(of: build.ServerContext) -> list[Manifest]:
    return [*build.supporting_objects(of), *build_aggregators.supporting_objects(of)]


def _run_of(of: build.ServerContext, number: int, ready: State, *, first: bool) -> Create:
    made = replacement.server_job(of, number, ready)
    return made.the_first() if first else made


def _certificate(case: Context, memory: PersistedState) -> tuple[tuple[Issue, ...], State]:
    of, present = case.of(memory), case.seen.certificate
    issue = build.certificate(of)
    identity = spiffe(Identity(case.settings.trust_domain, case.uid, None))
    wanted = certificate.Wanted(_key(issue.manifest), identity, issue.dns_names, case.trust.issuer, case.trust.digest)
    why = certificate.violation(wanted, present, case.now)
    if present is None or present.identity != identity or case.now >= present.not_after:
        return (issue,), State(FALSE, *(case.seen.unsigned or ("Issuing", why)))
    valid = State(TRUE, "Issued", f"valid until {present.not_after:%Y-%m-%dT%H:%M:%SZ}")  # also during a renewal
    return ((replace(issue, renews=True),) if why else ()), valid


def _issue_seconds(case: Context) -> float:
    """Return the seconds until the next check of a certificate that is being issued."""
    return 5.0 if case.seen.unsigned else 1.0


def _key(manifest: Manifest) -> str:
    return f"{manifest['metadata']['namespace']}/{manifest['metadata']['name']}"


def _renewal(case: Context) -> float | None:
    present = case.seen.certificate
    key = _key(build.certificate(case.of(PersistedState())).manifest)
    return certificate.seconds_left(present, key, case.now) if present else None


def _assignments(
    case: Context, of: build.ServerContext, views: Iterable[SiteView], *, suspend: Callable[[SiteView], bool]
) -> list[Manifest]:
    """Return the SiteJobs of the sites that the job may use. suspend: whether a site may run no pods."""
    here, known, found = case.job.metadata.namespace, case.known_sites, []
    for view in views:
        if revocation.of_site(view.name, case.seen, known.get(view.name, {})):
            continue
        site = case.seen.sites[view.name]
        if (place := site.place(here)) in case.seen.forbidden:
            continue
        earlier = build_site.earlier_rounds(view.name, case.seen.site_jobs, case.completed_rounds)
        forgiven, idle = view.forgiven, suspend(view)
        if site.remote:
            found.append(build_site.remote_site_job(of, view.name, forgiven=forgiven, suspend=idle, earlier=earlier))
        else:
            made = build_site.site_job(of, view.name, place, forgiven=forgiven, suspend=idle, earlier=earlier)
            found.append(build_site.under_policy(made, case.seen.policies.get(place, "")))
    return found


def _absent(case: Context, views: Sequence[SiteView], *, over: bool = False) -> list[participation.Absence]:
    """Return the sites that rounds run without; before the first round, only departed ones. over: the job has ended."""
    trains = over or case.completed_rounds > 0 or case.progress.get("state") == "Running"
    over_sampled = case.job.spec.workflow.close == "Quorum"
    return participation.absences([v for v in views if trains or v.out], over_sampled=over_sampled)


def _long_absent(case: Context) -> dict[str, Raw]:
    """Return the status entries of the sites that have been absent for several reports of the server."""
    known = case.known_sites.items()
    return {
        name: entry for name, entry in known if case.now - (moment(entry.get("absentSince")) or case.now) >= _UNHEARD
    }


def _judging_seconds(case: Context, ready: State, views: Sequence[SiteView]) -> float | None:
    """Return how many seconds a running server has left to react to departed sites, None if none.

    The server learns of them in the response to its next report, and it alone knows which rounds are complete.
    """
    state = case.progress.get("state")
    # A short job can run all of its rounds between two reports.
    may_have_trained = state == "Starting" and any(view.state == "Failed" for view in views)
    if ready.status != TRUE or not (state == "Running" or may_have_trained):
        return None
    known = case.known_sites
    noticed = [moment(known.get(view.name, {}).get("absentSince")) or case.now for view in views if view.out]
    left = (max(noticed, default=case.now - _UNHEARD) + _UNHEARD - case.now) / timedelta(seconds=1)
    return left if left > 0 else None


def _hopeless(case: Context, memory: PersistedState, views: Sequence[SiteView]) -> JobResult | None:
    trained = case.completed_rounds >= case.job.spec.workflow.rounds  # only the final evaluation is left
    if trained or case.progress.get("state") == "Complete" or case.job.spec.failure_policy.on_quorum_lost == "Wait":
        return None
    return sites.hopeless(memory.quorum, views)


def _late(case: Context, memory: PersistedState, ready: State) -> JobResult | None:
    """Return the failure of a job that exceeds a deadline by the operator's clock.

    The server enforces the deadlines too; this one covers servers that cannot. A server that is ready but has
    not reported may be training, and ends by itself if it does not start in time.
    """
    spec, elapsed = case.job.spec, memory.active_seconds(case.now)
    if memory.running_at is None and elapsed >= spec.start_deadline_seconds and not _unheard(case, memory, ready):
        why = f"not running after {spec.start_deadline_seconds} s (spec.startDeadlineSeconds)"
        return JobResult("Failed", "StartDeadlineExceeded", why)
    limit = spec.start_deadline_seconds + spec.active_deadline_seconds
    if elapsed >= limit + _delivery_seconds(case):
        why = f"not finished after {limit} s (spec.startDeadlineSeconds + spec.activeDeadlineSeconds)"
        return JobResult("Failed", "DeadlineExceeded", why)
    return None


def _delivery_seconds(case: Context) -> float:
    """Return the time beyond the deadline that the server of a complete job has, to give sites the final model."""
    complete = case.progress.get("state") == "Complete"
    return case.job.spec.delivery_seconds + _STALLED_SLACK_SECONDS if complete else 0.0


def _unheard(case: Context, memory: PersistedState, ready: State) -> bool:
    """Return whether the server is ready but has sent no report for this attempt."""
    told = case.progress
    return ready.status == TRUE and (not told or int(told.get("attempt") or memory.attempt) != memory.attempt)


def _silence(case: Context, memory: PersistedState, ready: State) -> State | None:
    """Return the condition for a missing report, once one is overdue. Rounds may complete nevertheless."""
    since = _ready_since(case)
    if not _unheard(case, memory, ready) or since is None or case.now - since < _UNHEARD:
        return None
    where = f"at {case.settings.hub_url}" if case.settings.hub_url else "(the operator has no --hub-url)"
    return State(FALSE, "NotReported", f"the server is ready but has not reported to the hub {where}")


def _ready_since(case: Context) -> datetime | None:
    known = (case.seen.job.get("status") or {}).get("conditions") or ()
    ready = (c["lastTransitionTime"] for c in known if c["type"] == "ServerReady" and c["status"] == TRUE)
    return moment(next(ready, None))


def _deadlines(case: Context, memory: PersistedState) -> list[float | None]:
    if memory.waiting_since is not None:
        return []
    spec, elapsed = case.job.spec, memory.active_seconds(case.now)
    start = spec.start_deadline_seconds - elapsed if memory.running_at is None else 0.0
    limit = spec.start_deadline_seconds + spec.active_deadline_seconds + _delivery_seconds(case)
    return [start if start > 0 else None, limit - elapsed]


def _round_seconds(case: Context) -> float:
    """Return the seconds that a round may take."""
    spec = case.job.spec
    waits = spec.failure_policy.on_quorum_lost == "Wait"
    return spec.workflow.round_timeout_seconds + (spec.failure_policy.quorum_timeout_seconds if waits else 0)


def _stalled_seconds(case: Context, memory: PersistedState) -> float | None:
    """Return for how many seconds the next round is overdue, negative before that, None if no round is expected.

    Counts from the previous round, the first report, or the server's readiness after a restart or suspension,
    whichever is latest.
    """
    if case.progress.get("state") != "Running" or memory.waiting_since is not None:
        return None
    times = [memory.running_at, moment(case.progress.get("lastRoundTime")), _ready_since(case)]
    last = max((time for time in times if time is not None), default=case.now)
    return (case.now - last) / timedelta(seconds=1) - _round_seconds(case) - _STALLED_SLACK_SECONDS


def _stalled(case: Context, silent: float | None) -> State | None:
    if silent is None or silent < 0:
        return None
    seconds = round(_round_seconds(case))
    rounds = f"{case.completed_rounds} of {case.job.spec.workflow.rounds} rounds"
    reason = deprecated.reason("RoundOverdue", case.settings.compatibility_version)
    return State(FALSE, reason, f"{rounds} complete, the next is overdue; a round may take {seconds} s")


def _old_runs(case: Context, memory: PersistedState) -> list[Delete]:
    """Return the Jobs of runs before the previous one: their pods have ended, their last messages are in the status."""
    keep = {memory.server.run, memory.server.run - 1}
    old = [
        job for job in case.seen.server_jobs if job.run not in keep or (job.lingers and job.run != memory.server.run)
    ]
    old += [job for job in case.seen.aggregator_jobs if job.run != memory.attempt or job.finished]
    return [_gone(case, job.name, job.uid) for job in old if not job.leaving]


def _active(case: Context) -> list[Delete]:
    """Return the Jobs of the server and its aggregators that may have a pod."""
    jobs = (*case.seen.server_jobs, *case.seen.aggregator_jobs)
    return [_gone(case, job.name, job.uid) for job in jobs if (job.lingers or not job.finished) and not job.leaving]


# ----------------------------------------------------------------------------------------------- suspension, end


def _suspend(case: Context, memory: PersistedState, accepted: State) -> Plan:
    """Return the plan for a suspended job. Its sites are asked all the same, so that a person can see their answers."""
    accepted = _refused(case, memory) or accepted
    views = sites.without_pods(sites.views(case.job.spec, case.seen, case.completed_rounds))
    active = _active(case)
    # Only a ready server learns of the suspension.
    ready = any(pod.ready and pod.run == memory.server.run for pod in case.seen.pods)
    left = _boundary_seconds(case, memory) if active and ready else 0.0
    of = case.of(memory)
    asks = accepted.status == TRUE or case.seen.site_jobs
    wanted = _assignments(case, of, views, suspend=lambda _: left <= 0) if asks else []
    if any(child.kind == names.VOLUME_CLAIM.name for child in case.seen.children):
        wanted.append(build.volume_claim(of))  # its size may be raised meanwhile
    # Renewed while the server runs: a round may outlast the certificate.
    issue, certified = _certificate(case, memory) if left > 0 else ((), None)
    reason = "Suspending" if left > 0 else "Suspended"
    facts = StatusInput(
        case.seen, memory, accepted, case.now,
        job=case.job, views=views, absent=_absent(case, views), certified=certified,
        admitted=State(FALSE, reason, "spec.suspend is true"),
        server=State(TRUE, "Ready") if left > 0 else State(FALSE, "NotStarted"),
        tracking=tracking.condition(case.seen, case.job, case.settings.tracking, memory.server.run if left > 0 else 0),
    )  # fmt: skip
    delete = [] if left > 0 else active
    again = soonest(left, _issue_seconds(case) if issue else _renewal(case)) if left > 0 else None
    return _plan(case, facts, wanted, issue, (), delete, again)


def _boundary_seconds(case: Context, memory: PersistedState) -> float:
    """Return the seconds that the running round has left; the server stops by itself at its end."""
    assert memory.suspended_since is not None
    if case.progress.get("state") != "Running":
        return 0.0
    patience = _round_seconds(case) + _BOUNDARY_SLACK_SECONDS
    return max(patience - (case.now - memory.suspended_since) / timedelta(seconds=1), 0.0)


def _finish(case: Context, facts: StatusInput, verdict: JobResult) -> Plan:
    """Record the result and what led to it. The next reconcile, which follows at once, cleans up."""
    assert facts.server is not None
    refused = State(FALSE, "Forbidden", case.seen.last_error) if case.seen.last_error else None
    verdict = end.explained(verdict, refused or facts.server, facts.views)
    memory = ended(facts.memory, with_initial_model(verdict, case.job.spec, case.completed_rounds), case.now)
    last = replace(
        facts,
        memory=memory,
        accepted=State(TRUE, "Accepted"),
        views=end.ended_sites(facts.views, case.known_sites),
        absent=_absent(case, facts.views, over=True),
    )
    return replace(compose(last), again=0.0)


def _after_the_failure(case: Context, failed: PersistedState) -> Plan:
    """Return the plan for a failed job that is to continue: lift the failure, or say why it stays."""
    spec, seen = case.job.spec, continuation.in_attempt(case.seen, failed.attempt + 1)
    memory = continuation.after_failure(failed, seen, case.now)
    memory = continuation.noted(memory, spec, case.known_sites, case.settings.server_image)
    views = sites.views(spec, seen, case.completed_rounds)
    edited = differing(_assignments(case, case.of(memory), views, suspend=lambda _: True), seen.children)
    views = continuation.refilled(sites.unjudged(views, {manifest["spec"]["site"] for manifest in edited}))
    if why := continuation.objection(spec, failed, seen, _hopeless(case, memory, views)):
        return _after_the_end(case, failed, continuation.refusal(why))
    return replace(_resuming(case, memory, State(TRUE, "Accepted"), views), again=0.0)


def _before_continuing(case: Context, memory: PersistedState, accepted: State) -> Plan | None:
    """Return the plan while the last attempt's server runs, or a new site may not be used; None once it may go on."""
    spec, active = case.job.spec, _active(case)
    problem = continuation.unadmitted(spec, case.job.metadata.namespace, case.seen, case.known_sites)
    if not (active or problem):
        return None
    views = sites.views(spec, case.seen, case.completed_rounds)
    return replace(_resuming(case, memory, problem or accepted, views), delete=tuple(active))


def _resuming(case: Context, memory: PersistedState, accepted: State, views: Sequence[SiteView]) -> Plan:
    facts = StatusInput(
        case.seen, memory, accepted, case.now,
        job=case.job, views=views, server=State(FALSE, "NotStarted"),
        admitted=continuation.resuming(memory, case.completed_rounds),
        tracking=tracking.condition(case.seen, case.job, case.settings.tracking, 0),
    )  # fmt: skip
    return compose(facts)


def _after_the_end(case: Context, memory: PersistedState, refusal: State | None = None) -> Plan:
    """Return the plan for a job that has ended. refusal: why it cannot continue yet; it has no TTL meanwhile."""
    spec, ended_at = case.job.spec, memory.ended_at or case.now
    passed = (case.now - ended_at) / timedelta(seconds=1)
    ttl = None if refusal else spec.ttl_seconds_after_finished
    if case.seen.awaited and memory.verdict is not None and memory.verdict.complete:
        ttl = None  # until its model is copied
    if ttl is not None and passed >= ttl:
        metadata, version = case.job.metadata, case.seen.job["metadata"]["resourceVersion"]  # it may be resumed by now
        return Plan(delete=(Delete(FEDERATED_JOB.name, metadata.namespace, metadata.name, case.uid, version),))
    # Aggregators never end by themselves, and hold updates.
    delete = [_gone(case, job.name, job.uid) for job in case.seen.aggregator_jobs if not job.leaving]
    lingering, later = sidecars.after_the_end(case.seen.server_jobs, case.job.metadata.namespace, case.now)
    delete += lingering if spec.clean_pod_policy != "All" else []
    serves = spec.clean_pod_policy == "None" and any(not job.finished for job in case.seen.server_jobs)
    views = sites.views(spec, case.seen, case.completed_rounds, over=not serves)
    wanted: list[Manifest] = []
    grace = case.settings.finish_grace_seconds if memory.verdict and memory.verdict.complete else 0.0
    over = passed >= grace
    if spec.clean_pod_policy != "None":
        everything = spec.clean_pod_policy == "All"
        delete += [
            _gone(case, job.name, job.uid)
            for job in case.seen.server_jobs
            if not job.leaving and (everything or not job.finished)
        ]
    if over and spec.clean_pod_policy == "All":
        denied = {site_job.site for site_job in case.seen.site_jobs if site_job.denied}
        wanted = _assignments(case, case.of(memory), (v for v in views if v.name in denied), suspend=lambda _: True)
    elif over and case.seen.site_jobs:
        stays = {"Running"} if spec.clean_pod_policy == "None" else set()  # running pods may stay; none restarts
        assigned = {site_job.site for site_job in case.seen.site_jobs}  # a site that is approved again gets none
        kept = [view for view in views if view.name in assigned]
        wanted = _assignments(case, case.of(memory), kept, suspend=lambda view: view.state not in stays)
    told = end.ended_sites(views, case.known_sites)
    tracked = tracking.at_the_end(case.seen, case.job, case.settings.tracking, memory.server.run)
    facts = StatusInput(
        case.seen, memory, refusal or State(TRUE, "Accepted"), case.now, job=case.job, views=told, tracking=tracked
    )
    again = soonest(None if over else grace - passed, None if ttl is None else ttl - passed, later)
    return _plan(case, facts, wanted, (), (), delete, again, strays=over)


# ------------------------------------------------------------------------------------------------------ the plan


def _plan(
    case: Context,
    facts: StatusInput,
    wanted: Sequence[Manifest],
    issue: tuple[Issue, ...],
    create: tuple[Create, ...],
    delete: Sequence[Delete],
    again: float | None,
    *,
    strays: bool = True,
) -> Plan:
    """Return the plan with only what differs: for a job in its desired state it writes nothing."""
    told = compose(facts)
    assigned = {(m["metadata"]["namespace"], m["metadata"]["name"]) for m in wanted if m["kind"] == SITE_JOB.name}
    if strays:
        delete = [
            *delete,
            *(
                _site_gone(s.namespace, s.name, s.uid)
                for s in _within_reach(case.seen)
                if (s.namespace, s.name) not in assigned and not s.denied  # the job could return to that site
            ),
        ]
    return replace(
        told,
        issue=issue,
        apply=tuple(differing(volume.applicable(wanted, case.seen), case.seen.children)),
        create=create,
        delete=tuple(delete),
        again=again,
    )


def _within_reach(seen: Observed) -> list[SiteJob]:
    """Return the SiteJobs in namespaces that the operator has access to."""
    return [found for found in seen.site_jobs if found.namespace not in seen.forbidden]


def _gone(case: Context, name: str, uid: str) -> Delete:
    return Delete(names.JOB.name, case.job.metadata.namespace, name, uid)


def _site_gone(namespace: str, name: str, uid: str) -> Delete:
    return Delete(SITE_JOB.name, namespace, name, uid)
