"""Deprecated behavior of earlier versions that upgraded hubs and their stored resources rely on.  PURE

docs/reference/versioning.md lists it for users. The charts have their part in `templates/_deprecated.tpl`.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from pydantic import BaseModel

from fedjob.api import SiteJobSpec

from .observed import Pod, Raw, condition

V0_1: Final = "0.1"

REASONS: Final = {
    "RoundOverdue": "Stalled",
    "ImageNotFound": "ImagePull",
    "ImagePullDenied": "ImagePull",
    "InvalidImageName": "ImagePull",
    "NodesTainted": "Unschedulable",
    "NodesUnsuitable": "Unschedulable",
    "VolumeNotFound": "Unschedulable",
    "VolumeNotBound": "Unschedulable",
    "ConfigMissing": "Pending",
}
"""Reasons of conditions, each with the one that 0.1 reported instead."""

NAMESPACE_LABELED: Final = frozenset({
    "fedjob_jobs", "fedjob_job_attempt", "fedjob_job_condition", "fedjob_job_round", "fedjob_job_rounds_target",
    "fedjob_job_server_restarts", "fedjob_job_sites",
})  # fmt: skip
"""Metrics that have the label `namespace` beside `job_namespace`."""

_SERVER_LOST_SECONDS: Final = 600
_SHORT_DIGITS: Final = 16
_APPROVED: Final = ("trustDomain", "site", "sites", "trainer", "scheduling", "data")
_APPROVED_WORKFLOW: Final = frozenset(
    {"type", "rounds", "quorum", "clientsPerRound", "close", "roundTimeoutSeconds", "seed", "stopWhen", "options"}
)
_APPROVED_EXCHANGE: Final = frozenset({"params", "include", "dtype", "maxBytes"})


def compatibility_version(job: Raw, of_the_hub: str) -> str:
    """Return the version whose defaults a FederatedJob has, "" for the current one. It is fixed when the job starts."""
    status: Raw = job.get("status") or {}
    if "startTime" not in status:
        return V0_1 if of_the_hub == V0_1 else ""  # 0.2 differs only in `default_start_when`
    return V0_1 if "quorum" not in status else str(status.get("compatibilityVersion") or "")  # 0.1 wrote neither


def default_start_when(job: Raw, of_the_hub: str) -> str:
    """Return the default of a FederatedJob's spec.startWhen. It is fixed when the job starts."""
    status: Raw = job.get("status") or {}
    if "startTime" in status:
        return str(status.get("startWhen") or "Quorum")
    return "Quorum" if of_the_hub else "AllDecided"


def with_defaults(spec: Raw, version: str) -> Raw:
    """Return the spec of a FederatedJob with the defaults of its compatibility version."""
    if version != V0_1:
        return spec
    return {**spec, "failurePolicy": {"serverLostSeconds": _SERVER_LOST_SECONDS, **(spec.get("failurePolicy") or {})}}


def reason(current: str, version: str) -> str:
    """Return the reason of a condition as a compatibility version names it."""
    return REASONS.get(current, current) if version == V0_1 else current


def with_reasons(pods: Sequence[Pod], version: str) -> tuple[Pod, ...]:
    """Return pods whose problems have the names of a compatibility version."""
    return tuple(replace(pod, problem=reason(pod.problem, version)) if pod.problem else pod for pod in pods)


def series(metric: str, labels: Mapping[str, str]) -> list[dict[str, str]]:
    """Return the labels of a series with their deprecated aliases; an overdue round has a series for each reason."""
    if metric not in NAMESPACE_LABELED:
        return [dict(labels)]
    found = {**labels, "namespace": labels["job_namespace"]}
    overdue = ("RoundOverdue", REASONS["RoundOverdue"])
    if labels.get("type") == "Progressing" and labels["reason"] in overdue:
        return [{**found, "reason": each} for each in overdue]
    return [found]


def kept_approval(site_job: Raw, spec: SiteJobSpec, digest: Callable[[SiteJobSpec], str]) -> str | None:
    """Return status.approvedDigest: the full digest of the assignment that 0.1 accepted with a 16-digit approval.

    A job's author can find two assignments with the same 16 digits. So they count once, in a status that 0.1 has
    written for this very spec, and the approval is bound to the full digest from then on.
    """
    status: Raw = site_job.get("status") or {}
    if spec.approval is None or len(spec.approval.digest) != _SHORT_DIGITS or spec.approval.decision != "Approved":
        return None
    if "approvedDigest" in status:
        return str(status["approvedDigest"])
    written_by_0_1 = all(each["type"] != "Ready" for each in status.get("conditions") or ())
    # The upgraded hub may already have rewritten the spec once, which removes `authorities`.
    unjudged = site_job["metadata"]["generation"] - status.get("observedGeneration", -1)
    unchanged = unjudged == 0 or (unjudged == 1 and spec.authorities is None)
    accepted = written_by_0_1 and unchanged and condition(site_job, "Accepted")[0] == "True"
    return digest(spec) if accepted and spec.approval.digest == _short_digest(site_job["spec"], spec) else None


def _short_digest(raw: Raw, spec: SiteJobSpec) -> str:
    """Return the digest of 0.1, which covers the spec as that version stored it."""
    approved = {
        **{key: raw[key] for key in (*_APPROVED, "dataVersion") if key in raw},
        "job": {key: value for key, value in raw["job"].items() if key != "attempt"},
        "workflow": _without_later_defaults(raw["workflow"], spec.workflow, _APPROVED_WORKFLOW),
        "exchange": _without_later_defaults(raw.get("exchange") or {}, spec.exchange, _APPROVED_EXCHANGE),
    }
    return hashlib.sha256(json.dumps(approved, sort_keys=True).encode()).hexdigest()[:_SHORT_DIGITS]


def _without_later_defaults(raw: Raw, parsed: BaseModel, known: frozenset[str]) -> Raw:
    kept = known | parsed.model_dump(exclude_defaults=True).keys()
    return {key: value for key, value in raw.items() if key in kept}
