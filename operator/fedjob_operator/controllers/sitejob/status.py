"""Status of a SiteJob: conditions and fields, composed from the step of one reconcile.  PURE"""

from __future__ import annotations

from datetime import datetime
from typing import Any, Final

from ...resources.observed import ObservedSite, Raw, read_usage, stamp
from ...resources.plan import NOTHING, Plan
from ..common import readiness
from ..common.conditions import State, settle, transitions
from . import progress, script_run
from .script_run import SiteStep

_BAD_WHEN_TRUE: Final = frozenset({"Finished"})
_QUIET: Final = frozenset(
    {
        "Accepted",
        "FetchingBase",
        "NotStarted",
        "NotFinished",
        "Pending",
        "Querying",
        "Stopping",
        "Suspended",
        "Finished",
        "Succeeded",
    }
)


def compose(seen: ObservedSite, step: SiteStep, accepted: State, now: datetime, *, run_stops: bool = True) -> Plan:
    """Return a plan with the status and the events for changes, or an empty one if nothing has changed.

    run_stops: the run in the present status ends now, so that its usage is final.
    """
    before: Raw = seen.site_job.get("status") or {}
    generation = seen.site_job["metadata"]["generation"]
    old_conditions = before.get("conditions") or ()
    states = {"Accepted": accepted, "Running": step.running, "Finished": step.finished}
    states |= readiness.of_site_job(states)
    conditions = settle(old_conditions, states, generation, now)

    fields = {
        "observedGeneration": generation,
        "attempt": step.script.attempt,
        "run": step.script.run,
        "restarts": step.script.restarts,
        "lastTermination": step.script.last,
        **_describe_certificate(seen, before),
        "usage": _sum_usage(seen, now, run_stops=run_stops),
        "progress": progress.counts(seen),
        "outputs": progress.outputs(seen, step.script.run),
        **(seen.volumes or {key: before.get(key) for key in ("keepsState", "auditClaim")}),
        "approvedDigest": before.get("approvedDigest") or seen.kept_approval,
        "signedBy": seen.signed_by,
        "decidedBy": seen.decided_by,
        "withdrawal": seen.withdrawal,
        "budget": seen.cost,
        "conditions": conditions,
    }
    if all(value == before.get(key) for key, value in fields.items()):
        return NOTHING
    status = {key: value for key, value in fields.items() if value is not None}
    return Plan(status=status, events=transitions(old_conditions, conditions, _BAD_WHEN_TRUE, _QUIET))


def _describe_certificate(seen: ObservedSite, before: Raw) -> dict[str, Any]:
    """Return the fields about the certificate, on which the hub's CA rotation depends."""
    certificate = seen.certificate
    if certificate is None:
        return {key: before.get(key) for key in ("certificateNotAfter", "certificateIssuer", "trustBundle")}
    return {
        "certificateNotAfter": stamp(certificate.not_after),
        "certificateIssuer": certificate.issuer,
        "trustBundle": certificate.bundle,
    }


def _sum_usage(seen: ObservedSite, now: datetime, *, run_stops: bool) -> Raw | None:
    """Return status.usage: that of earlier runs, plus that of the present run if it has ended or stops now."""
    run = script_run.recall(seen).run
    usage = read_usage(seen.site_job)
    holdings = [pod.holding for pod in seen.pods if pod.run == run]
    for job in seen.jobs:
        if job.run == run and (job.finished or run_stops):
            usage = usage.with_run(job.uid, holdings, now)
    if not usage.job:
        return None
    return {"cpuSeconds": usage.cpu_seconds, "gpuSeconds": usage.gpu_seconds, "job": usage.job}
