"""Applying a job under the name of the requesting user."""

from __future__ import annotations

from typing import Any

from ...api import FederatedJob
from ...api.v1alpha1.names import FEDERATED_JOB
from ...jobfile import JobFileError, defaults, validate
from ...trust.policy.assignment import requested
from ..access.identity import look_up_user
from ..client import APPLY, FIELD_MANAGER, Connection
from ..errors import ApiFailure
from ..events import notify
from ..jobs import Raw


async def apply_as_submitter(cluster: Connection, document: Raw, before: Raw | None) -> tuple[int, Raw]:
    """Apply a job with spec.submitter. Return the HTTP code and the job.

    before: the job as it is on the cluster. If it has changed since, this raises ApiFailure with the code 409.
    """
    spec = {key: value for key, value in document["spec"].items() if key != "submitter"}
    unnamed = {**document, "spec": spec}
    if before is None:
        await _require_checking_hub(cluster, unnamed)
    if (user := await _whoami(cluster)) is None:
        return await _apply(cluster, unnamed)
    named: dict[str, Any] = {**document, "spec": {**spec, "submitter": user}}
    if before is not None:
        named["metadata"] = {**named["metadata"], "resourceVersion": before["metadata"]["resourceVersion"]}
        # An apply keeps the fields that others have added, which would then run under this user's name.
        taken_over = before["spec"].get("submitter") != user
        if taken_over and not _asks_the_same((await _apply(cluster, named, ("dryRun", "All")))[1], document):
            return await _without_name(cluster, unnamed)
    status, job = await _apply(cluster, named)
    if before is None and status != 201 and not _asks_the_same(job, document):  # another user was faster
        return await _without_name(cluster, unnamed)
    return status, job


async def _require_checking_hub(cluster: Connection, document: Raw) -> None:
    """Raise ApiFailure unless the hub knows spec.accept. An older one would run a new job without today's defaults and checks."""
    probe = {**document, "spec": {"accept": [], **document["spec"]}}
    try:
        await _apply(cluster, probe, ("dryRun", "All"))
    except ApiFailure as e:
        if e.unknown_field:  # the real request reports any other failure
            raise


async def preview(cluster: Connection, document: Raw, before: Raw) -> Raw:
    """Return the job that `apply_as_submitter` would store, apart from its submitter. before: as it is now."""
    spec = {key: value for key, value in document["spec"].items() if key != "submitter"}
    if "submitter" in before["spec"] and (user := await _whoami(cluster)) is not None:
        spec["submitter"] = user
    return (await _apply(cluster, {**document, "spec": spec}, ("dryRun", "All")))[1]


async def _without_name(cluster: Connection, document: Raw) -> tuple[int, Raw]:
    why = "the job on the cluster has fields that the file lacks; to be named, delete it and submit again"
    notify(f"{document['metadata']['name']}: sites are told no submitter: {why}")
    return await _apply(cluster, document)


async def _whoami(cluster: Connection) -> str | None:
    """Return the user name by which the API server knows this client, None if it does not tell."""
    user = await look_up_user(cluster)
    if user is None:
        notify("sites are told no submitter: the cluster does not answer `kubectl auth whoami`")
    return user


async def _apply(cluster: Connection, document: Raw, *more: tuple[str, str]) -> tuple[int, Raw]:
    name, namespace = document["metadata"]["name"], document["metadata"]["namespace"]
    what = f"submit the job {name} to namespace {namespace} (create and patch federatedjobs.fedjob.dev)"
    query = [("fieldManager", FIELD_MANAGER), ("force", "true"), ("fieldValidation", "Strict"), *more]
    path = FEDERATED_JOB.path(namespace, name)
    return await cluster.call("PATCH", path, what, query=query, body=document, content=APPLY)


def _asks_the_same(stored: Raw, document: Raw) -> bool:
    """Whether a job on the cluster asks its sites for what the document does, and begins with the same model."""
    version = defaults.version_of(stored.get("status"))
    try:
        before = validate({**document, "spec": stored["spec"]}, defaults_version=version)
        return _asked(before) == _asked(validate(document, defaults_version=version))
    except JobFileError:
        return False


def _asked(job: FederatedJob) -> object:
    return job.spec.model, {site.name: requested(job.anonymous().spec, site.name, "") for site in job.spec.sites}
