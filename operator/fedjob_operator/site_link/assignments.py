"""What the hub assigns, as the site's own SiteJobs.  PURE

The site trusts nothing in an assignment: it derives names and labels itself, and refuses fields that it does not know.
"""

from __future__ import annotations

import json
from collections.abc import Collection
from datetime import datetime
from typing import Any

from pydantic import TypeAdapter, ValidationError

from fedjob.api import SiteJobSpec, limits
from fedjob.api.v1alpha1.fields import Sha256Hex, Uid
from fedjob.base.text.sanitize import one_line
from fedjob.errors import IdentityError
from fedjob.jobfile.errors import dotted
from fedjob.jobfile.schema import as_written
from fedjob.trust.policy.approval import assignment_digest
from fedjob.trust.security.spiffe import Identity

from .. import names
from ..resources.link import Assignment, Held, check_values
from ..resources.observed import Raw, condition, stamp
from ..resources.plan import Manifest

_UID = TypeAdapter[str](Uid)
_DIGEST = TypeAdapter[str](Sha256Hex)
_MOST_TEXT = 800  # bytes of a refusal, which may quote the hub
_REPORTED = frozenset({
    "attempt", "approvedDigest", "certificateIssuer", "certificateNotAfter", "conditions", "keepsState",
    "lastTermination", "observedGeneration", "restarts", "run", "trustBundle", "usage", "withdrawal",
})  # fmt: skip


class Unacceptable(ValueError):  # noqa: N818 - the assignment
    """The site does not accept an assignment, whatever its policy says."""


def job_uid(given: Assignment) -> str | None:
    """Return the UID of an assignment's job, None if it has no valid one."""
    try:
        return _UID.validate_python(given.spec["job"]["uid"])
    except KeyError, TypeError, ValidationError:
        return None


def port(address: str) -> str:
    """Return the port of host:port."""
    return address.rpartition(":")[2]


def site_job(given: Assignment, site: str, trust_domain: str, hub: str, namespace: str) -> Manifest:
    """Return the SiteJob of an assignment. site, trust_domain: the site's own. hub: host:port. Raises Unacceptable."""
    _check_size(given)
    try:
        spec = SiteJobSpec.model_validate(given.spec, by_name=False)
    except ValidationError as e:
        wrong = e.errors(include_url=False, include_input=False)[0]
        why = f"{dotted(as_written(('spec', *wrong['loc'])))}: {wrong['msg']}"
        raise Unacceptable(f"{why}; the hub may have a newer version, so upgrade the site") from None
    if (spec.site, spec.trust_domain) != (site, trust_domain):
        raise Unacceptable(f"it is for site {spec.site} of {spec.trust_domain}, but this is {site} of {trust_domain}")
    if "approval" in given.spec:
        raise Unacceptable("spec.approval: only the site's administrator may approve a job")
    if port(spec.server.address) != port(hub):  # the NetworkPolicy of the client opens this port
        why = f"spec.server.address: {spec.server.address} is not at port {port(hub)} of the site's join code"
        raise Unacceptable(f"{why}; another port needs a new join code")
    job = spec.job
    try:
        Identity(trust_domain, job.uid, site)
    except IdentityError as e:
        raise Unacceptable(f"spec.job.uid: {e}") from None
    labels = {
        names.MANAGED_BY: names.MANAGER, names.JOB_LABEL: job.name, names.UID_LABEL: job.uid,
        names.ROLE_LABEL: names.CLIENT, names.SITE_LABEL: site,
    }  # fmt: skip
    marks = {names.COMPLETE_ANNOTATION: "true"} if given.complete else {}
    if given.ended:
        marks[names.ENDED_ANNOTATION] = "true"
    return {
        "apiVersion": names.SITE_JOB.api_version,
        "kind": names.SITE_JOB.name,
        "metadata": {
            "name": names.site_job(job.name, job.uid, site),
            "namespace": namespace,
            "labels": labels,
            "annotations": {names.ASSIGNMENT_ANNOTATION: given.digest, **marks},
        },
        "spec": given.spec,
    }


def _check_size(given: Assignment) -> None:
    """Raise Unacceptable for an assignment whose validation would take long: it makes an error for each value."""
    try:
        text = json.dumps(given.spec, allow_nan=False).encode()
        if len(text) > limits.ASSIGNMENT_BYTES.value:
            raise ValueError(f"more than {limits.ASSIGNMENT_BYTES.value} bytes")
        check_values(text, limits.ASSIGNMENT_VALUES.value)
    except (ValueError, RecursionError) as e:
        raise Unacceptable(f"spec: {e}") from None


def held(raw: Raw) -> Held | None:
    """Return what to tell the hub about a SiteJob, None for one that the hub has not sent.

    A status that refers to an older assignment is left out, or the hub would take it for a verdict on the present one.
    """
    metadata, status = raw["metadata"], raw.get("status") or {}
    digest = (metadata.get("annotations") or {}).get(names.ASSIGNMENT_ANNOTATION)
    if not digest:
        return None
    try:
        _DIGEST.validate_python(digest)
    except ValidationError:
        digest = "0" * 64  # edited by hand; the hub sends the assignment again
    current = status.get("observedGeneration") == metadata.get("generation")
    return Held(job=raw["spec"]["job"]["uid"], digest=digest, status=_for_the_hub(status) if current else {})


def _for_the_hub(status: Raw) -> dict[str, Any]:
    """Return a status without the site's own name for an issuer of tokens, its budget, its counts and its folder."""
    return {key: value for key, value in status.items() if key in _REPORTED}


def size_bytes(site_job: Raw) -> int:
    """Return the size of a SiteJob's spec."""
    return len(json.dumps(site_job["spec"]))


def excess(new: Manifest, others: Collection[int]) -> str:
    """Return why the site has no room for a SiteJob beside its others, "" if it has. others: their sizes."""
    if len(others) >= limits.ASSIGNMENTS.value:
        return f"the site has {len(others)} jobs, which is its limit"
    if size_bytes(new) + sum(others) > limits.ASSIGNED_BYTES.value:
        return f"the site's jobs would exceed {limits.ASSIGNED_BYTES.value >> 20} MiB"
    return ""


def changed(raw: Raw, **fields: Any) -> Manifest:
    """Return the manifest of an existing SiteJob, with other values for these fields of its spec."""
    metadata = {key: raw["metadata"][key] for key in ("name", "namespace", "labels", "annotations")}
    spec = {key: value for key, value in raw["spec"].items() if key != "approval"}
    parts = {"apiVersion": names.SITE_JOB.api_version, "kind": names.SITE_JOB.name, "metadata": metadata}
    return {**parts, "spec": {**spec, **fields}}


def keep_forgiven(manifest: Manifest, before: Raw | None) -> Manifest:
    """Return a SiteJob with no fewer forgiven restarts than before. A restored hub has forgotten them."""
    restarts = manifest["spec"].get("restarts") or {}
    forgiven = (before["spec"].get("restarts") or {}).get("forgiven", 0) if before else 0
    if forgiven <= restarts.get("forgiven", 0):
        return manifest
    return {**manifest, "spec": {**manifest["spec"], "restarts": {**restarts, "forgiven": forgiven}}}


def keep_accepted(manifest: Manifest, before: Raw | None) -> Manifest:
    """Return a SiteJob without its study, or the scope of that, if the site has accepted or approved exactly that.

    A SiteJob that an older release has stored may lack them. A new digest would stop the job, and charge its budget
    again.
    """
    if before is None or "scope" in before["spec"].get("study", {}) or "study" not in manifest["spec"]:
        return manifest
    is_approved = (before["spec"].get("approval") or {}).get("decision") == "Approved"
    if not (is_approved or condition(before, "Accepted")[0] == "True"):
        return manifest
    spec = _without_field(manifest["spec"], "study.scope" if "study" in before["spec"] else "study")
    try:
        digests = {
            assignment_digest(SiteJobSpec.model_validate(each, by_name=False)) for each in (spec, before["spec"])
        }
    except ValidationError:
        return manifest
    return {**manifest, "spec": spec} if len(digests) == 1 else manifest


def _without_field(fields: Raw, path: str) -> dict[str, Any]:
    """Return a mapping without the field at a dotted path."""
    name, _, rest = path.partition(".")
    others = {key: value for key, value in fields.items() if key != name}
    return {**others, name: _without_field(fields[name], rest)} if rest and name in fields else others


def withdrawn(raw: Raw) -> Manifest:
    """Return a SiteJob that stays only for its denial: suspended, and not reported until it is assigned again."""
    manifest = changed(raw, suspend=True)
    return {**manifest, "metadata": {**manifest["metadata"], "annotations": {names.ASSIGNMENT_ANNOTATION: ""}}}


def is_withdrawn(raw: Raw) -> bool:
    """Return whether a SiteJob is the result of `withdrawn`."""
    return (raw["metadata"].get("annotations") or {}).get(names.ASSIGNMENT_ANNOTATION) == ""


def owned(manifest: Manifest, policy: Raw) -> Manifest:
    """Return a SiteJob that Kubernetes deletes with the policy, so that no script outlives the site's release."""
    kind, owner = names.SITE_POLICY, policy["metadata"]
    reference = {"apiVersion": kind.api_version, "kind": kind.name, "name": owner["name"], "uid": owner["uid"]}
    return {**manifest, "metadata": {**manifest["metadata"], "ownerReferences": [reference]}}


def refused(given: Assignment, before: Raw | None, why: str, now: datetime) -> Held | None:
    """Return what to tell the hub about an assignment that the site does not accept, None without a UID.

    before: the SiteJob of the previous assignment, whose run goes on.
    """
    if (uid := job_uid(given)) is None:
        return None
    states = {
        "Accepted": ("Refused", f"cannot evaluate the assignment: {one_line(why, _MOST_TEXT)}"),
        "Running": ("NotStarted", ""), "Finished": ("NotFinished", ""),
    }  # fmt: skip
    conditions: list[dict[str, Any]] = [
        {"type": kind, "status": "False", "reason": reason, "message": message, "lastTransitionTime": stamp(now)}
        for kind, (reason, message) in states.items()
    ]
    status = _for_the_hub((before or {}).get("status") or {})
    kept = [one for one in status.get("conditions") or () if one["type"] != "Accepted"]
    return Held(
        job=uid, digest=given.digest, status={**status, "conditions": [conditions[0], *(kept or conditions[1:])]}
    )
