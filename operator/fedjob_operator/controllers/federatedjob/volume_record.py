"""The record that a job keeps on the claim of its volume, for a job that adopts the volume after a restore.  PURE

A backup rarely has a job's status, but it has the claim's annotations. The record changes only when the job begins to
train, begins another attempt, or ends: the rounds in between are on the volume itself.
"""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any, Final

from pydantic import Field

from fedjob.api import FederatedJob
from fedjob.api.v1alpha1.adoption import RECORD_ANNOTATION, adoption_of
from fedjob.api.v1alpha1.fields import Part
from fedjob.api.v1alpha1.retention import CLAIM_UID_ANNOTATION
from fedjob.api.v1alpha1.status import AdoptedSite, JobStatus

from ... import names
from ...resources.observed import Raw
from ...resources.plan import Manifest, Plan
from .context import Context
from .persisted import PersistedState

FIXED_FIELDS: Final = ("spec.workflow.type", "spec.model", "spec.inputs", "spec.server.aggregators")
"""What no job can change between attempts."""

_OF_EVERY_JOB: Final = (
    "attempt", "runtimeImage", "quorum", "compatibilityVersion", "defaultsVersion", "initialModel", "runningTime",
    "inputs",
)  # fmt: skip
_OF_AN_ENDED_JOB: Final = (
    "startTime", "completionTime", "suspendedSeconds", "waitingSeconds", "failureValues", "progress", "metrics", "model",
    "missingSites",
)  # fmt: skip


class VolumeRecord(Part):
    """spec: see `digest_spec`. status: see `select_status`. sites: only under differential privacy."""

    spec: dict[str, str]
    status: JobStatus
    sites: tuple[AdoptedSite, ...] = Field(default=(), max_length=256)


def added_to(plan: Plan, context: Context, memory: PersistedState) -> Plan:
    """Return the plan with a write of the job's record, if its claim lacks it."""
    claim = context.seen.claim
    is_adopted = bool(adoption_of(context.seen.job))
    has_state = is_adopted or memory.running_at is not None or memory.verdict is not None
    if claim is None or claim.leaving or not has_state:
        return plan
    # Without a record, only the server can tell whether the spec belongs to the volume.
    is_unverified = is_adopted and not claim.record and not context.completed_rounds
    record = "" if is_unverified else _describe(context)
    # Commands read the volume in the hub's current image, as they may not support the one that has written it.
    image = context.settings.server_image
    if (record, image, claim.uid) == (claim.record, claim.image, claim.recorded_uid):
        return plan
    metadata = {
        "name": claim.name,
        "namespace": context.namespace,
        "uid": claim.uid,  # a precondition, so that no write creates a claim
        "annotations": {RECORD_ANNOTATION: record, names.IMAGE_ANNOTATION: image, CLAIM_UID_ANNOTATION: claim.uid},
    }
    kind = names.VOLUME_CLAIM
    return replace(plan, record={"apiVersion": kind.api_version, "kind": kind.name, "metadata": metadata})


def _describe(context: Context) -> str:
    record = {"spec": digest_spec(context.job), "status": select_status(context.status), "sites": _list_sites(context)}
    return json.dumps(record, sort_keys=True, separators=(",", ":"))


def _list_sites(context: Context) -> list[Manifest]:
    """Return the round from which each site was charged for the job. Its approval covers that number."""
    if context.spec.privacy.differential is None:
        return []
    rounds = adopted_earlier_rounds(context.seen.job)
    rounds |= {site_job.site: site_job.earlier_rounds for site_job in context.seen.site_jobs}
    return [
        {"name": site.name, "earlierRounds": rounds[site.name]} for site in context.spec.sites if site.name in rounds
    ]


def adopted_earlier_rounds(job: Raw) -> dict[str, int]:
    """Return the rounds that were complete when each site joined the earlier job, as far as they were recorded."""
    return {site["name"]: site["earlierRounds"] for site in adoption_of(job).get("sites") or ()}


def digest_spec(job: FederatedJob) -> dict[str, str]:
    """Return a digest of each part of the spec on which the model depends, by its field."""
    spec = job.anonymous().spec
    plain = spec.model_dump(mode="json", by_alias=True, exclude_defaults=True)
    parts: dict[str, Any] = {
        "spec.workflow.type": spec.workflow.type,
        "spec.server.aggregators": spec.server.aggregators,
        **{f"spec.{name}": plain.get(name) or None for name in ("model", "workflow", "trainer", "sites", "privacy")},
    }
    if spec.inputs:
        parts["spec.inputs"] = plain["inputs"]
    return {field: names.digest(json.dumps(value, sort_keys=True), 16) for field, value in parts.items()}


def select_status(status: Raw) -> Manifest:
    """Return the fields of a status that an adopting job inherits.

    The server's image is not among them: a user who may edit a claim must not choose what runs as a server.
    """
    selected = {key: status[key] for key in _OF_EVERY_JOB if key in status}
    conditions = status.get("conditions") or ()
    results = [each for each in conditions if each["type"] in ("Complete", "Failed") and each["status"] == "True"]
    if not results:
        return selected
    selected |= {key: status[key] for key in _OF_AN_ENDED_JOB if key in status}
    selected["conditions"] = [{key: value for key, value in results[0].items() if key != "observedGeneration"}]
    sites = (site for site in status.get("sites") or () if "state" in site)
    selected["sites"] = [{key: site[key] for key in ("name", "state", "reason") if key in site} for site in sites]
    return selected


def is_complete(text: str) -> bool:
    """Return whether the record in a claim's annotation is valid, and that of a complete job."""
    try:
        record = parse(text)
    except ValueError:
        return False
    conditions = record.status.conditions if record else None
    return any((each.type, each.status) == ("Complete", "True") for each in conditions or ())


def parse(text: str) -> VolumeRecord | None:
    """Return the record in a claim's annotation, None without one. Raises ValueError if it is invalid."""
    return VolumeRecord.model_validate_json(text, by_name=False) if text else None
