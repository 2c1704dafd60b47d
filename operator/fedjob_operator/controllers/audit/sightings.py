"""Sightings: what a reconcile or a watch has found, as far as it may deserve an entry.  PURE"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from pydantic import ValidationError

from fedjob.api import SiteJobSpec
from fedjob.api.v1alpha1.database import digest_query
from fedjob.base import earlier_messages
from fedjob.trust.approvals.register import StudyApproval
from fedjob.trust.approvals.scope import pin_image
from fedjob.trust.approvals.stored import StoredJob
from fedjob.trust.audit.archives import Archive
from fedjob.trust.audit.chain import Entry, Head
from fedjob.trust.policy.approval import assignment_digest

from ... import names
from ...resources.observed import BatchJob, ObservedSite, Raw, condition, stamp
from ...resources.plan import Plan
from ...resources.snapshots import Snapshot
from ..common.conditions import TRUE

Facts = Mapping[str, Any]
_BY_A_RULE = ("Accepted", "NeedsApproval")
UNRECORDED = "the site's audit log cannot record the start; see the condition Audited of its SitePolicy"
_REPLACED = "Replaced"
# Their messages tell of a start, or repeat the last failure.
_ROUTINE = ("Pending", "Querying", "FetchingBase", "Running")
_NUMBER = re.compile(r"[\d.]+")


@dataclass(frozen=True)
class PolicySighting:
    """A version of a SitePolicy; without a UID, its absence. parts: its fields as JSON, by path."""

    uid: str = ""
    generation: int = 0
    digest: str = ""
    parts: Mapping[str, str] = field(default_factory=dict)

    @property
    def version(self) -> str:
        """A text that changes with every edit of the policy's spec, "" without a policy."""
        return f"{self.uid}/{self.generation}" if self.uid else ""


@dataclass(frozen=True)
class LedgerSighting:
    """The entries of a site's ledger."""

    entries: tuple[Entry, ...]


@dataclass(frozen=True)
class StudySighting:
    """The approvals in a site's register of studies."""

    approvals: tuple[StudyApproval, ...]


@dataclass(frozen=True)
class SnapshotSighting:
    """The results of queries in a site's register of snapshots."""

    snapshots: tuple[Snapshot, ...]


@dataclass(frozen=True)
class Runs:
    """The runs of a script, once a plan is executed.

    starts: the run whose Job the plan creates. active: the run that has a Job and goes on. awaited: the run that has
    had no Job yet, and waits for one. stopping: the run whose script may still send, although its Job is being deleted.
    Each is 0 if there is none.
    ends: how the runs ended that have a Job. otherwise: why any other has ended.
    anchor: the latest run that has left the head of its client's chain, and that head.
    """

    starts: int = 0
    active: int = 0
    awaited: int = 0
    stopping: int = 0
    ends: Mapping[int, Facts] = field(default_factory=dict)
    otherwise: str = ""
    anchor: tuple[int, Head] | None = None


@dataclass(frozen=True)
class JobSighting:
    """A SiteJob. identity: facts of all its entries. decision: None while its status is of an earlier spec.

    report: the facts of a message that its status is about to tell the hub, if there is a new one.
    """

    uid: str
    identity: Facts
    decision: Facts | None
    start: Facts
    runs: Runs
    report: Facts | None = None


@dataclass(frozen=True)
class DeletionSighting:
    """A SiteJob that is gone. key: of its record."""

    key: str


@dataclass(frozen=True)
class ArchiveSighting:
    """An archive that is complete on its claim."""

    archive: Archive


Sighting = (
    JobSighting
    | DeletionSighting
    | PolicySighting
    | LedgerSighting
    | StudySighting
    | SnapshotSighting
    | ArchiveSighting
)


def of_policy(raw: Raw | None) -> PolicySighting:
    """Return the sighting of a namespace's policy."""
    if raw is None:
        return PolicySighting()
    parts = {path: _json(value) for path, value in _parts(raw["spec"])}
    return PolicySighting(raw["metadata"]["uid"], raw["metadata"]["generation"], _digest(raw["spec"]), parts)


def _parts(spec: Raw) -> Iterator[tuple[str, Any]]:
    for name, value in spec.items():
        if isinstance(value, dict):
            yield from ((f"{name}.{inner}", item) for inner, item in value.items())
        elif isinstance(value, list) and all(isinstance(item, dict) and "name" in item for item in value):
            yield name, [item["name"] for item in value]  # the order of rules matters
            yield from ((f"{name}[{item['name']}]", item) for item in value)
        else:
            yield name, value


def signature(seen: ObservedSite, plan: Plan) -> object:
    """Return a value that changes whenever `of_job` has news, and is cheaper."""
    raw = _planned(seen, plan)
    generations = raw["metadata"]["generation"], raw["status"].get("observedGeneration")
    return raw["metadata"]["uid"], generations, condition(raw, "Accepted"), _runs(seen, plan), _find_report(seen, plan)


def may_quote_script(seen: ObservedSite, plan: Plan) -> bool:
    """Return whether a plan's status may tell the hub something that a script has written."""
    run = (seen.site_job.get("status") or {}).get("run")
    has_output = any(pod.output for pod in seen.pods if pod.run == run)
    return has_output and _find_report(seen, plan) is not None


def _find_report(seen: ObservedSite, plan: Plan) -> Facts | None:
    """Return the message about the script that a plan adds to the status. That of Accepted is part of the decision."""
    raw = _planned(seen, plan)
    for kind in ("Finished", "Running"):
        status, reason, message = condition(raw, kind)
        before = condition(seen.site_job, kind)[2]
        if (kind, status) == ("Running", TRUE):  # the time in a batch queue changes every minute
            is_new = _NUMBER.sub("", message) != _NUMBER.sub("", before)
        else:
            is_new = message != before
        if message and is_new and reason not in _ROUTINE and UNRECORDED not in message:
            return {"run": (seen.site_job.get("status") or {}).get("run"), "reason": reason, "message": message}
    return None


def has_lost_its_job(seen: ObservedSite, plan: Plan) -> bool:
    """Return whether the current run has lost its Job, although nothing in the SiteJob stops it."""
    run = int(_planned(seen, plan)["status"].get("run") or 0)
    runs = _runs(seen, plan)
    return runs.otherwise == _REPLACED and run not in {0, runs.starts, runs.active, runs.awaited, *runs.ends}


def of_job(seen: ObservedSite, plan: Plan) -> JobSighting:
    """Return the sighting of a SiteJob as it is once `plan` is executed."""
    raw, policy = _planned(seen, plan), seen.policy or {}
    spec, metadata = raw["spec"], raw["metadata"]
    job, trainer = spec["job"], spec.get("trainer") or {}
    identity = {"job": job["name"], "jobUID": job["uid"], "site": spec["site"]}
    asked = {"digest": _assignment_digest(spec), "image": trainer.get("image"), "data": spec.get("data")}
    asked |= {name: spec[name] for name in ("base", "inputs") if name in spec}
    if "query" in spec:
        asked["query"] = digest_query(spec["query"])
    if StoredJob(raw).study_approval and asked["digest"]:
        asked["image"] = pin_image(StoredJob(raw).spec).trainer.image
    decision = None
    if raw["status"].get("observedGeneration") == metadata["generation"]:
        origin = {"hub": spec.get("trustDomain"), "namespace": job["namespace"], "submitter": spec.get("submitter")}
        under = {"policyGeneration": policy["metadata"]["generation"]} if policy else {}
        decision = {**_verdict(raw), **origin, "workflow": (spec.get("workflow") or {}).get("type"), **asked, **under}
        study = spec.get("study") or {}
        decision |= {name: study.get(name) for name in ("title", "ethicsReference")}
        decision |= _find_times(StoredJob(raw))
    claim = raw["status"].get("auditClaim") or _claim(policy.get("spec") or {})
    start = {"attempt": job["attempt"], **asked, "claim": claim}
    if seen.snapshot is not None:
        start["snapshot"] = seen.snapshot.digest
    return JobSighting(metadata["uid"], identity, decision, start, _runs(seen, plan), _find_report(seen, plan))


def _planned(seen: ObservedSite, plan: Plan) -> Raw:
    return {**seen.site_job, "status": plan.status or seen.site_job.get("status") or {}}


def _verdict(raw: Raw) -> dict[str, Any]:
    _, reason, message = condition(raw, "Accepted")
    decided_by: Raw = {}
    if reason in _BY_A_RULE:
        decided_by = raw["status"].get("decidedBy") or earlier_messages.read_deciding_rule(reason, message)
    by_a_person = reason == "Denied" or decided_by.get("approved")
    return {
        "reason": reason,
        "rule": decided_by.get("rule"),
        "approver": (raw["spec"].get("approval") or {}).get("by") if by_a_person else None,
        "signedBy": raw["status"].get("signedBy"),
        "message": message,
        **({"approver": decided_by.get("by"), "study": decided_by["study"]} if "study" in decided_by else {}),
    }


def _find_times(job: StoredJob) -> dict[str, str]:
    """Return when a job lost its permission, which is before the entry if the operator was down."""
    times = {"decided": job.denied_at, "studyEnded": job.study_ended}
    return {name: stamp(time) for name, time in times.items() if time}


def _assignment_digest(spec: Raw) -> str | None:
    try:
        return assignment_digest(SiteJobSpec.model_validate(spec, by_name=False))
    except ValidationError:  # of a newer hub; it does not run
        return None


def required_claim(policy: Raw) -> str | None:
    """Return audit.claim of a policy's spec."""
    claim: str | None = (policy.get("audit") or {}).get("claim")
    return claim


def _claim(policy: Raw) -> str | None:
    return required_claim(policy) or (policy.get("pods") or {}).get("stateClaim")


def _runs(seen: ObservedSite, plan: Plan) -> Runs:
    raw = _planned(seen, plan)
    run = int(raw["status"].get("run") or 0)
    why_stopped = _why_stopped(raw)
    is_awaited = not why_stopped and not _has_begun(seen, run)
    return Runs(
        starts=run if plan.create else 0,
        active=run if _continues(seen, plan, run) else 0,
        awaited=run if is_awaited else 0,
        stopping=run if why_stopped and _is_alive(seen, run) else 0,
        ends={job.run: _end(seen, job) for job in seen.jobs if job.finished},
        otherwise=why_stopped or _REPLACED,
        anchor=_find_anchor(seen),
    )


def _has_begun(seen: ObservedSite, run: int) -> bool:
    """Return whether a Job or a pod of the run is known."""
    return any(job.run == run for job in seen.jobs) or any(pod.run == run for pod in seen.pods)


def _is_alive(seen: ObservedSite, run: int) -> bool:
    if any(job.run == run and job.finished for job in seen.jobs):  # its pod may have gone without an exit code
        return False
    return any(pod.run == run and pod.phase == "Running" and pod.exit_code is None for pod in seen.pods)


def _continues(seen: ObservedSite, plan: Plan, run: int) -> bool:
    """Return whether the run has a Job that is still active once the plan is executed."""
    deleted = {target.uid for target in plan.delete}
    active = (job for job in seen.jobs if not job.finished and not job.leaving)
    return any(job.run == run and job.uid not in deleted for job in active)


def _find_anchor(seen: ObservedSite) -> tuple[int, Head] | None:
    """Return the latest run that has left the head of its chain, and that head, if its client must record."""
    heads = [(pod.run, pod.audit_head) for pod in seen.pods if pod.audit_head is not None]
    if "auditClaim" in (seen.site_job.get("status") or {}):
        recorded = {job.run for job in seen.jobs if job.has_own_claims}
        heads = [(run, head) for run, head in heads if run in recorded]
    elif seen.policy is None or required_claim(seen.policy["spec"]) is None:
        return None
    return max(heads, key=lambda one: one[0], default=None)


def _why_stopped(raw: Raw) -> str:
    """Return why a SiteJob is to have no pods, "" if it may have some."""
    accepted, finished = condition(raw, "Accepted"), condition(raw, "Finished")
    if "deletionTimestamp" in raw["metadata"]:
        return "Deleted"
    if accepted[0] != TRUE:
        return accepted[1]
    if raw["spec"].get("suspend"):
        return "Suspended"
    return finished[1] if finished[0] == TRUE else ""


def _end(seen: ObservedSite, job: BatchJob) -> Facts:
    codes = [pod.exit_code for pod in seen.pods if pod.run == job.run and pod.exit_code is not None]
    reason = "Succeeded" if job.finished == "Complete" else "Failed"
    return {"reason": reason, "exitCode": max(codes, key=abs, default=None)}


def _json(value: Any) -> str:
    return json.dumps(value, sort_keys=True, separators=(",", ":"), ensure_ascii=False)


def _digest(value: Any) -> str:
    return names.digest(_json(value), 64)
