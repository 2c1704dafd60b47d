"""Manifest of a SiteJob: everything that a site needs to know of a job, and nothing that the site decides.  PURE"""

from __future__ import annotations

from collections.abc import Iterable

from fedjob.trust.policy.assignment import requested

from .... import names
from ....resources.observed import SiteJob
from ....resources.plan import Manifest
from ...common.manifests.meta import child, signed
from .server import ServerContext


def earlier_rounds(site: str, present: Iterable[SiteJob], completed: int) -> int:
    """Return the rounds that were complete when a site's SiteJob was created, or fewer if the job has gone back."""
    kept = next((each.earlier_rounds for each in present if each.site == site), completed)
    return min(kept, completed or kept)


def remote_site_job(of: ServerContext, site: str, *, forgiven: int, suspend: bool, earlier: int = 0) -> Manifest:
    """Return the hub's SiteJob of a site in another cluster, which connects to the server through the gateway."""
    made = site_job(of, site, of.job.metadata.namespace, forgiven=forgiven, suspend=suspend, earlier=earlier)
    metadata = {key: value for key, value in made["metadata"].items() if key != "annotations"}
    labels = {**metadata["labels"], names.REMOTE_LABEL: "true"}
    server = {"address": of.settings.gateway, "name": of.remote_host(of.service_for(site))}
    return signed({**made, "metadata": {**metadata, "labels": labels}, "spec": {**made["spec"], "server": server}})


def site_job(
    of: ServerContext, site: str, namespace: str, *, forgiven: int, suspend: bool, earlier: int = 0
) -> Manifest:
    """Return a site's SiteJob.

    suspend: evaluate the policy, but run no pods. forgiven: restarts that do not count. earlier: see `earlier_rounds`.
    """
    spec, metadata = of.job.spec, of.job.metadata
    job = {"name": metadata.name, "namespace": metadata.namespace, "uid": of.uid, "attempt": of.attempt}
    host = names.service_host(of.service_for(site), metadata.namespace)
    body = {
        "trustDomain": of.settings.trust_domain,
        "job": job | ({"earlierRounds": earlier} if earlier and spec.privacy_at(site).differential else {}),
        "suspend": suspend,
        "server": {"address": f"{host}:{names.JOB_PORT}", "name": of.host},
        **requested(spec, site, of.settings.runtime_image, forgiven),
        **({"submitter": of.submitter} if of.submitter else {}),
    }
    if of.inputs:
        body["inputs"] = [each.assigned.model_dump(exclude_none=True) for each in of.inputs]
    tags = {**of.labels, names.ROLE_LABEL: names.CLIENT, names.SITE_LABEL: site}
    manifest = child(names.SITE_JOB, names.site_job(metadata.name, of.uid, site), of.owner, tags, spec=body)
    if namespace == metadata.namespace:
        return manifest
    place = {key: value for key, value in manifest["metadata"].items() if key not in ("ownerReferences", "annotations")}
    return signed(
        {**manifest, "metadata": {**place, "namespace": namespace}}
    )  # owner references cannot cross namespaces


def under_policy(manifest: Manifest, policy_uid: str) -> Manifest:
    """Return a SiteJob without an owner as one that Kubernetes deletes with the site's policy, if there is one.

    Helm removes the operator's Role before the policy, so the operator cannot stop the clients of an uninstalled site.
    """
    if not policy_uid or "ownerReferences" in manifest["metadata"]:
        return manifest
    kind = names.SITE_POLICY
    owner = {"apiVersion": kind.api_version, "kind": kind.name, "name": "default", "uid": policy_uid}
    metadata = {key: value for key, value in manifest["metadata"].items() if key != "annotations"}
    return signed({**manifest, "metadata": {**metadata, "ownerReferences": [owner]}})
