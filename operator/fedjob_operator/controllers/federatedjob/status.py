"""Status of a FederatedJob: conditions and fields, composed from the facts of one reconcile.  PURE"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from fedjob.api import FederatedJob
from fedjob.api.v1alpha1.adoption import job_uid
from fedjob.api.v1alpha1.reasons import PODS_ARE_COMING, REMOVED, UNAVAILABLE
from fedjob.base.text.formatting import names_text, seconds_text
from fedjob.jobfile import defaults
from fedjob.telemetry import missing_sites

from ... import names
from ...resources import standing
from ...resources.observed import Observed, Raw, Site, stamp
from ...resources.plan import NOTHING, Event, Plan
from ..common import readiness, refused
from ..common.conditions import FALSE, TRUE, UNKNOWN, State, settle, transitions
from ..common.run import DEATHS
from . import continuation, obstacles, participation, revocation, sites, tracking, volume
from .end import last_word
from .participation import Absence
from .persisted import Outage, PersistedState
from .sites import SiteView

_BAD_WHEN_TRUE = frozenset({"Degraded", "Failed"})
_QUIET = frozenset({
    "NotFinished", "NotStarted", "NotAccepted", "AllSites", "Finished", "Waiting", "WaitingForSites", "Issuing",
    "Issued", "Pending", "Admitted", "Training", "Failed", "NoSiteYet", "Available", "Requesting", "NextInLine",
    "Queued", PODS_ARE_COMING,
})  # fmt: skip
_NOT_STARTED = State(FALSE, "NotStarted")
_ALL_SITES = State(FALSE, "AllSites")
_HINDRANCES = frozenset({"DiskFull"})  # conditions reported by a running server that block rounds
_ENDED = frozenset({"Complete", "Failed"})  # final states in a server's report
_REPORTED = ("progress", "metrics", "model")
_SITE_KEYS = (
    "namespace", "state", "reason", "message", "restarts", "forgiven", "restartRound", "absentSince", "cpuSeconds",
    "gpuSeconds", "remote", "keepsState", "withdrawn", "startingSince", "stageSince", "longestStageSeconds",
    "failsToStart",
)  # fmt: skip
_KEYS = (
    "adoption", "restoredClaim",
    "observedGeneration", "operatorNamespace", "state", "attempt", "runtimeImage", "quorum", "startTime", "runningTime",
    "completionTime", "duration", "failure", "suspendedTime", "suspendedSeconds", "waitingTime", "waitingSeconds",
    "conditions", "server", "sites", "siteSummary", "certificates", "compatibilityVersion", "initialModel",
    "defaultsVersion", "startWhen", "missingSites", "failureValues", "neededSites", "outage", "inputs",
)  # fmt: skip


@dataclass(frozen=True)
class StatusInput:
    """The facts found by one reconcile. None: it ended before finding this one."""

    seen: Observed
    memory: PersistedState
    accepted: State
    now: datetime
    job: FederatedJob | None = None
    certified: State | None = None
    admitted: State | None = None
    server: State | None = None
    stalled: State | None = None
    views: Sequence[SiteView] = ()
    absent: Sequence[Absence] = ()
    tracking: State | None = None
    turn: State | None = None


def compose(facts: StatusInput) -> Plan:
    """Return a plan with the status and the events for changes, or an empty one if nothing has changed."""
    before: Raw = facts.seen.job.get("status") or {}
    known = before.get("conditions") or ()
    states = _conditions(facts) | volume.conditions(facts.seen) | _tracking(facts) | _describe_turn(facts)
    states |= readiness.of_job(states)
    conditions = settle(known, states, facts.seen.job["metadata"]["generation"], facts.now)
    status = {**_numbers(facts), "conditions": conditions}
    status |= _describe_missing_sites(facts, status)
    status = {key: status[key] for key in _KEYS if status.get(key) is not None}
    missed = _missed_report(facts)
    if _same(status, before) and not missed:
        return NOTHING
    if facts.memory.verdict is not None:  # server-side apply would remove what was taken from the server's pod
        status |= {key: before[key] for key in _REPORTED if key in before} | missed
    else:
        status |= continuation.last_report(before, facts.memory)
    others = [condition for condition in conditions if condition["type"] != "Degraded"]
    news = obstacles.news(before.get("sites") or (), status.get("sites") or ()) if facts.memory.verdict is None else ()
    changes = transitions(known, others, _BAD_WHEN_TRUE, _QUIET, ended=facts.memory.verdict is not None)
    events = (*changes, *news, *_absentees(facts))
    return Plan(status=status, events=events)


def _describe_missing_sites(facts: StatusInput, status: Raw) -> dict[str, Any]:
    """Return the fields that name the sites which a complete job's result lacks. status: the operator's new fields."""
    if facts.memory.verdict is None or not facts.memory.verdict.complete:
        return {}
    reported = _sites_by_name(facts)
    entries = [{**reported.get(entry["name"], {}), **entry} for entry in status["sites"] or ()]
    job = {**facts.seen.job, "status": {**_before(facts), **status, "sites": entries}}
    missing = [site.name for site in missing_sites.find_in_resource(job)]
    if not missing:
        return {}
    summary = {**(status["siteSummary"] or {}), "missing": names_text(missing, 2)}
    return {"missingSites": missing, "siteSummary": summary}


def _tracking(facts: StatusInput) -> dict[str, State]:
    """Return the condition Tracking, which only a job with trackers has."""
    found = facts.tracking or _kept_from(facts, tracking.CONDITION, State(UNKNOWN, "Pending"))
    return {tracking.CONDITION: found} if facts.seen.job["spec"].get("tracking") else {}


def _describe_turn(facts: StatusInput) -> dict[str, State]:
    """Return the condition SitesAvailable, which only a job has that should run and has lacked room at a site."""
    if facts.turn is None or facts.memory.verdict is not None:
        return {}
    return {standing.CONDITION: facts.turn}


def _missed_report(facts: StatusInput) -> dict[str, Any]:
    """Return the fields of the server's last report if it did not arrive, as no operator was running."""
    if facts.memory.verdict is None:
        return {}
    pods = (pod for pod in facts.seen.pods if pod.run == facts.memory.server.run)
    return next((pod.report.over(dict(_before(facts))) for pod in pods if pod.report is not None), {})


def _absentees(facts: StatusInput) -> tuple[Event, ...]:
    """Return an event for newly absent sites; Degraded may have been true before."""
    new = participation.newly(facts.absent, _sites_by_name(facts))
    told = participation.degraded(new, facts.views, over=facts.memory.verdict is not None)
    return (Event(told.reason, told.message, warning=True),) if new else ()


def _conditions(facts: StatusInput) -> dict[str, State]:
    memory, verdict = facts.memory, facts.memory.verdict
    if verdict is not None:
        middle = {
            "Accepted": facts.accepted,
            "CertificatesReady": _kept_from(facts, "CertificatesReady", State(UNKNOWN, "Finished")),
            **_last_words(facts, complete=verdict.complete),
        }
        complete = State(TRUE if verdict.complete else FALSE, verdict.reason if verdict.complete else "Failed",
                         verdict.message if verdict.complete else "")  # fmt: skip
        failed = State(FALSE if verdict.complete else TRUE, "Complete" if verdict.complete else verdict.reason,
                       "" if verdict.complete else verdict.message)  # fmt: skip
        return {**middle, "Complete": complete, "Failed": failed}
    return {
        "Accepted": facts.accepted,
        "CertificatesReady": facts.certified or _kept_from(facts, "CertificatesReady", State(UNKNOWN, "Issuing")),
        "Admitted": facts.admitted or _admitted(facts),
        **(_of_the_pods(facts) if facts.job is not None else _as_before(facts)),
        "Complete": State(FALSE, "NotFinished"),
        "Failed": State(FALSE, "NotFinished", f"restarted: {memory.server.last}" if memory.server.last else ""),
    }


def _last_words(facts: StatusInput, *, complete: bool) -> dict[str, State]:
    """Return the remaining conditions of an ended job, fixed by the reconcile that found the result."""
    if facts.server is None:
        kinds = ("Admitted", "ServerReady", "QuorumReached", "Progressing", "Degraded")
        return {kind: _kept_from(facts, kind, State(UNKNOWN, "Finished")) for kind in kinds}
    now = {"Admitted": _admitted(facts), **_of_the_pods(facts)}
    last = {kind: last_word(state, complete=complete) for kind, state in now.items()}
    return last | {"Degraded": participation.degraded(facts.absent, facts.views, over=True)}


def _of_the_pods(facts: StatusInput) -> dict[str, State]:
    return {
        "ServerReady": facts.server or _NOT_STARTED,
        "QuorumReached": _quorum(facts),
        "Progressing": _progressing(facts),
        "Degraded": participation.degraded(facts.absent, facts.views),
    }


def _as_before(facts: StatusInput) -> dict[str, State]:
    """Return the present conditions for a job with an invalid spec, whose pods, if any, keep running."""
    defaults = {
        "ServerReady": _NOT_STARTED,
        "QuorumReached": State(FALSE, "WaitingForSites"),
        "Progressing": State(FALSE, "Waiting"),
        "Degraded": _ALL_SITES,
    }
    return {kind: _kept_from(facts, kind, default) for kind, default in defaults.items()}


def _admitted(facts: StatusInput) -> State:
    if facts.seen.last_error and facts.accepted.reason != "NameConflict":  # else only its consequence
        return refused.condition(facts.seen.last_error, names.SERVER)
    if facts.job is not None and facts.job.spec.suspend:  # a job that never started
        return State(FALSE, "Suspended", "spec.suspend is true")
    return State(TRUE, "Admitted") if facts.accepted.status == TRUE else State(FALSE, "NotAccepted")


def _kept_from(facts: StatusInput, kind: str, default: State) -> State:
    """Return the present condition, or `default` if there is none."""
    old = next((c for c in _before(facts).get("conditions") or () if c["type"] == kind), None)
    return State(old["status"], old["reason"], old.get("message", "")) if old is not None else default


def _quorum(facts: StatusInput) -> State:
    if facts.job is None or not facts.views:
        return State(FALSE, "WaitingForSites")
    if (_before(facts).get("progress") or {}).get("state") in _ENDED:  # the sites have disconnected, as expected
        return _kept_from(facts, "QuorumReached", State(FALSE, "WaitingForSites"))
    return sites.quorum(facts.memory.needed_sites, facts.views)


def _progressing(facts: StatusInput) -> State:
    progress: Raw = (facts.seen.job.get("status") or {}).get("progress") or {}
    working = facts.server is not None and facts.server.status == TRUE and progress.get("state") == "Running"
    if working:
        for told in progress.get("conditions") or ():
            if told["type"] in _HINDRANCES:
                return State(FALSE, told["type"], told.get("message", ""))
    if facts.stalled is not None:
        return facts.stalled
    return State(TRUE, "Training") if working else State(FALSE, "Waiting")


def _numbers(facts: StatusInput) -> dict[str, Any]:
    memory = facts.memory
    judged = facts.job is not None and (bool(facts.views) or not memory.server.run)  # not while it waits for its turn
    return {
        "observedGeneration": facts.seen.job["metadata"]["generation"],
        "operatorNamespace": facts.seen.operator or None,
        "state": _state(facts),
        "attempt": memory.attempt,
        "runtimeImage": memory.image or None,
        "quorum": memory.quorum or None,
        "neededSites": memory.needed_sites or None,
        "outage": _describe_outage(memory.outage),
        "compatibilityVersion": memory.compatibility_version or None,
        "defaultsVersion": None if memory.defaults_version == defaults.UNRECORDED else memory.defaults_version,
        "startWhen": "AllDecided" if memory.awaits_all_sites else None,
        "startTime": _time(memory.started_at),
        "runningTime": _time(memory.running_at),
        "completionTime": _time(memory.ended_at),
        "duration": seconds_text(round(memory.active_seconds(memory.ended_at))) if memory.ended_at else None,
        "failureValues": dict(memory.verdict.values) if memory.verdict is not None and memory.verdict.values else None,
        "failure": memory.verdict.reason if memory.verdict is not None and not memory.verdict.complete else None,
        "suspendedTime": _time(memory.suspended_since),
        "suspendedSeconds": int(memory.suspended_seconds),
        "waitingTime": _time(memory.waiting_since),
        "waitingSeconds": int(memory.waited_seconds),
        "initialModel": memory.initial.status or None,
        "inputs": [each.status for each in memory.inputs] or None,
        "adoption": _before(facts).get("adoption"),
        "restoredClaim": _before(facts).get("restoredClaim"),
        "server": _server(facts),
        "sites": (_sites(facts) if judged else _sites_before(facts)) or None,
        "siteSummary": _summary(facts.views) if judged else _before(facts).get("siteSummary"),
        "certificates": _certificates(facts),
    }


def _describe_outage(outage: Outage | None) -> dict[str, Any] | None:
    return {"sites": list(outage.sites), "startTime": stamp(outage.since)} if outage else None


def _state(facts: StatusInput) -> str:
    """Return one word for people: the job's phase, or what blocks it. It is no API: scripts read conditions."""
    memory, before = facts.memory, str(_before(facts).get("state") or "")
    if memory.verdict is not None:
        return "Complete" if memory.verdict.complete else "Failed"
    if facts.accepted.status != TRUE and memory.server.run == 0:
        return facts.accepted.reason
    if facts.job is None:
        return before  # its pods keep running
    if facts.admitted is not None and facts.admitted.status == FALSE:
        return _summarize_wait(facts.admitted, facts.views)
    if reason := _hindrance(facts):
        return reason
    if _progressing(facts).status == TRUE:
        return "Training"
    if before in ("Training", "Restarting"):
        return before  # between two runs of the server, or between the last round and the result
    restarted = memory.server.run > 1 or before in DEATHS or any(view.restarts for view in facts.views)
    return "Restarting" if restarted else "Starting"


def _summarize_wait(admitted: State, views: Sequence[SiteView]) -> str:
    """Return the state of a job that may not have pods: what an undecided site reports, or else the hub's reason."""
    if admitted.reason != "WaitingForDecisions":
        return admitted.reason
    return next((view.reason for view in views if view.is_undecided and view.reason), admitted.reason)


def _hindrance(facts: StatusInput) -> str:
    """Return the reason that blocks the job, the likeliest cause first: the server, its missing reports, the sites."""
    progressing, server, admitted = _progressing(facts), facts.server, _admitted(facts)
    if (lost := volume.trouble(facts.seen)) is not None:
        return lost.reason
    if progressing.status != TRUE and admitted.status == FALSE and facts.seen.last_error:
        return facts.accepted.reason if admitted.reason == "NotAccepted" else admitted.reason
    if facts.certified is not None and facts.certified.status == FALSE and facts.seen.unsigned:
        return facts.certified.reason
    if server is not None and server.status == FALSE and server.reason not in _QUIET:
        return server.reason
    if progressing.reason in _HINDRANCES | {"RoundOverdue", "NotReported", UNAVAILABLE}:
        return progressing.reason
    obstacle = obstacles.of_the_quorum(facts.memory.needed_sites, facts.views)
    if progressing.reason == PODS_ARE_COMING:
        return obstacle or PODS_ARE_COMING
    has_to_take_turns = facts.turn is not None and facts.turn.status != TRUE
    waits_for_other_jobs = has_to_take_turns and facts.memory.waiting_since is not None
    return "WaitingForSite" if waits_for_other_jobs and obstacle != "WaitingForQueue" else obstacle


def _server(facts: StatusInput) -> dict[str, Any]:
    memory, server, ready = facts.memory, facts.memory.server, facts.server
    metadata, told = facts.seen.job["metadata"], _before(facts).get("server") or {}
    uid = job_uid(facts.seen.job)
    return {
        "run": server.run,
        "ready": ready.status == TRUE if ready is not None else facts.job is None and bool(told.get("ready")),
        "released": memory.released,
        "restarts": server.restarts,
        "counted": server.budget.used,
        "countedRound": server.budget.at_round,
        **({"completedRounds": memory.completed_rounds} if memory.completed_rounds else {}),
        **({"continuedAfter": memory.continued_after} if memory.continued_after else {}),
        "job": names.server_job(metadata["name"], uid, server.run) if server.run else "",
        "endpoint": f"{names.service_host(names.base(metadata['name'], uid), metadata['namespace'])}:{names.JOB_PORT}",
        "lastTermination": server.last,
        **({"aggregatorRestarts": server.aggregator_restarts} if server.aggregator_restarts else {}),
        **({"image": memory.server_image} if memory.server_image else {}),
        **({"storageClassName": memory.storage_class} if memory.storage_class else {}),
    }


def _before(facts: StatusInput) -> Raw:
    found: Raw = facts.seen.job.get("status") or {}
    return found


def _sites_before(facts: StatusInput) -> list[dict[str, Any]]:
    """Return the hub's fields of each entry: server-side apply removes those left out. Only a revocation changes one."""
    found = []
    for entry in (entry for entry in _before(facts).get("sites") or () if "state" in entry):
        found.append({key: entry[key] for key in ("name", *_SITE_KEYS) if key in entry})
        if entry["state"] != REMOVED and (revoked := revocation.of_site(entry["name"], facts.seen, entry)):
            found[-1] |= {"state": "Refused", "reason": revoked[0], "message": revoked[1]}
    return found


def _sites_by_name(facts: StatusInput) -> dict[str, Raw]:
    return {entry["name"]: entry for entry in _before(facts).get("sites") or ()}


def _sites(facts: StatusInput) -> list[dict[str, Any]]:
    known, absent = _sites_by_name(facts), {each.site for each in facts.absent}
    if facts.server is None:  # absence was not determined: the job has ended, or waits
        absent = {name for name, entry in known.items() if "absentSince" in entry}
    since = {name: known.get(name, {}).get("absentSince") or stamp(facts.now) for name in absent}
    return [
        _site(view, facts.seen, known.get(view.name, {}))
        | ({"absentSince": since[view.name]} if view.name in absent else {})
        for view in facts.views
    ] + continuation.removed_sites(_before(facts), facts.seen.job["spec"])


def _site(view: SiteView, seen: Observed, before: Raw) -> dict[str, Any]:
    site = seen.sites.get(view.name)
    site_job = next((each for each in seen.site_jobs if each.site == view.name), None)
    keeps_state = before.get("keepsState") if site_job is None else site_job.keeps_state
    return {
        "name": view.name,
        **_place(site, seen, before),
        "state": view.state,
        **({"reason": view.reason} if view.reason else {}),
        "message": view.message[:1024],
        "restarts": view.restarts,
        "forgiven": view.forgiven,
        "restartRound": view.at_round,
        **({"cpuSeconds": view.cpu_seconds} if view.cpu_seconds else {}),
        **({"gpuSeconds": view.gpu_seconds} if view.gpu_seconds else {}),
        **({"keepsState": True} if keeps_state else {}),
        **({"withdrawn": True} if view.withdrawn else {}),
        **_describe_arrival(view),
    }


def _describe_arrival(view: SiteView) -> dict[str, Any]:
    fields: dict[str, Any] = {"longestStageSeconds": view.longest_stage_seconds} if view.longest_stage_seconds else {}
    if view.arrival is not None:
        fields["startingSince"] = stamp(view.arrival.since)
        fields["stageSince"] = stamp(view.arrival.stage_since)
    if view.arrival is not None and view.arrival.is_futile:
        fields["failsToStart"] = True
    return fields


def _place(site: Site | None, seen: Observed, before: Raw) -> dict[str, Any]:
    """Return where the site's pods are, or were before it was deleted."""
    if site is None:
        return {key: before[key] for key in ("remote", "namespace") if key in before}
    return {"remote": True} if site.remote else {"namespace": site.place(seen.job["metadata"]["namespace"])}


def _summary(views: Sequence[SiteView]) -> dict[str, Any] | None:
    if not views:
        return None
    running = sum(view.state in ("Running", "Finished") for view in views)
    return {
        "total": len(views),
        "running": running,
        "out": sum(v.out for v in views),
        "text": f"{running}/{len(views)}",
    }


def _certificates(facts: StatusInput) -> dict[str, Any] | None:
    present = facts.seen.certificate
    if present is None:  # not read: the job has ended or is suspended
        return (facts.seen.job.get("status") or {}).get("certificates")
    return {"serverNotAfter": stamp(present.not_after)}


def _time(moment: datetime | None) -> str | None:
    return stamp(moment) if moment else None


def _same(status: Mapping[str, Any], before: Raw) -> bool:
    """Return whether the operator's fields are up to date; fields of others do not matter."""
    for key in _KEYS:
        if key == "sites":
            continue
        if status.get(key) != before.get(key):
            return False
    told = [{key: site.get(key) for key in ("name", *_SITE_KEYS)} for site in status.get("sites") or ()]
    there = [
        {key: site.get(key) for key in ("name", *_SITE_KEYS)} for site in before.get("sites") or () if "state" in site
    ]
    return told == there
