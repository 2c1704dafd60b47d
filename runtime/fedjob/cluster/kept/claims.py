"""Listing, finding and deleting the claims of deleted jobs."""

from __future__ import annotations

from ...api.v1alpha1.names import FEDERATED_JOB, JOB_LABEL, ROLE_LABEL, SERVER, VOLUME_CLAIM
from ...base.program import program
from ...base.text.formatting import names_text
from ..client import Connection
from ..errors import ApiFailure, ClusterError, JobNotFound
from ..events import announce
from ..jobs import Raw
from ..objects import find_object, listed
from .records import KeptResult, read_result, select_kept


async def list_results(cluster: Connection, namespace: str) -> list[KeptResult]:
    """Return the kept results of a namespace, or of all for "", by job and then the newest first."""
    # The claims come first, so that the claim of a job that is created in between does not pass for a kept one.
    claims = await _list_claims(cluster, namespace, f"{ROLE_LABEL}={SERVER}")
    what = f"list jobs (federatedjobs.fedjob.dev) in {_describe_place(namespace)}"
    jobs = await listed(cluster, FEDERATED_JOB, namespace, what)
    results = map(read_result, select_kept(claims, jobs["items"]))
    return sorted(results, key=lambda result: (result.namespace, result.job))


async def list_claims_of(cluster: Connection, name: str) -> list[Raw]:
    """Return the claims that deleted jobs of a name have left, the newest first."""
    claims = await _list_claims(cluster, cluster.namespace, f"{ROLE_LABEL}={SERVER}")
    named = [claim for claim in claims if claim["metadata"]["labels"].get(JOB_LABEL) == name]
    job = await find_object(cluster, FEDERATED_JOB, cluster.namespace, name) if named else None
    return select_kept(named, [job] if job else [])


async def find_claims(cluster: Connection, name: str, claim: str = "") -> list[Raw]:
    """Return the claims of `list_claims_of`, or only the one named `claim`. Raises JobNotFound if there is none."""
    kept = await list_claims_of(cluster, name)
    if not kept:
        listing = f"{program()} results list -n {cluster.namespace}"
        raise JobNotFound(f"namespace {cluster.namespace} has no results of a deleted job {name}; see: {listing}")
    chosen = [each for each in kept if claim in ("", each["metadata"]["name"])]
    if not chosen:
        found = names_text([each["metadata"]["name"] for each in kept])
        raise JobNotFound(f"no deleted job {name} has left the claim {claim}; found {found}")
    return chosen


async def _list_claims(cluster: Connection, namespace: str, labels: str) -> list[Raw]:
    what = f"list persistentvolumeclaims in {_describe_place(namespace)}"
    return list((await cluster.get(VOLUME_CLAIM.path(namespace), what, [("labelSelector", labels)]))["items"])


def _describe_place(namespace: str) -> str:
    return f"namespace {namespace}" if namespace else "all namespaces"


async def delete_claim(cluster: Connection, claim: Raw) -> None:
    """Delete a kept claim. Raises ClusterError if a job has come to use it since it was found."""
    result = read_result(claim)
    if all(each["metadata"]["uid"] != claim["metadata"]["uid"] for each in await list_claims_of(cluster, result.job)):
        raise ClusterError(f"PersistentVolumeClaim {result.claim} has just been deleted, or adopted by a new job")
    what = f"delete the claim {result.claim} in namespace {result.namespace} (delete persistentvolumeclaims)"
    # A claim stays until its pods are gone, so those that it owns must go first.
    options = {"propagationPolicy": "Foreground", "preconditions": {"uid": claim["metadata"]["uid"]}}
    try:
        await cluster.call("DELETE", VOLUME_CLAIM.path(result.namespace, result.claim), what, body=options)
    except ApiFailure as e:
        if e.status != 404:
            raise
    announce(f"deleted the results of {result.job}: PersistentVolumeClaim {result.claim}")
