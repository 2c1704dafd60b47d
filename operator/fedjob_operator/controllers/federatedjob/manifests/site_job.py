"""Manifest of a SiteJob: everything that a site needs to know of a job, and nothing that the site decides.  PURE"""

from __future__ import annotations

from typing import Any

from fedjob.api import FailurePolicy, Site

from .... import names
from ....resources.plan import Manifest
from ...common.manifests.meta import child, signed
from .server import ServerContext


def remote_site_job(of: ServerContext, site: str, *, forgiven: int, suspend: bool) -> Manifest:
    """Return the hub's SiteJob of a site in another cluster, which connects to the server through the gateway."""
    made = site_job(of, site, of.job.metadata.namespace, forgiven=forgiven, suspend=suspend)
    metadata = {key: value for key, value in made["metadata"].items() if key != "annotations"}
    labels = {**metadata["labels"], names.REMOTE_LABEL: "true"}
    server = {"address": of.settings.gateway, "name": of.remote_host(of.service_for(site))}
    return signed({**made, "metadata": {**metadata, "labels": labels}, "spec": {**made["spec"], "server": server}})


def site_job(of: ServerContext, site: str, namespace: str, *, forgiven: int, suspend: bool) -> Manifest:
    """Return a site's SiteJob. suspend: evaluate the policy, but run no pods. forgiven: restarts that do not count."""
    spec, metadata = of.job.spec, of.job.metadata
    entry = next(entry for entry in spec.sites if entry.name == site)
    host = names.service_host(of.service_for(site), metadata.namespace)
    body = {
        "trustDomain": of.settings.trust_domain,
        "job": {"name": metadata.name, "namespace": metadata.namespace, "uid": of.uid, "attempt": of.attempt},
        "site": site,
        "suspend": suspend,
        "server": {"address": f"{host}:{names.JOB_PORT}", "name": of.host},
        "sites": sorted(entry.name for entry in spec.sites),
        "workflow": spec.workflow.model_dump(mode="json", by_alias=True, exclude_none=True),
        "exchange": spec.model.exchange.model_dump(mode="json", by_alias=True, exclude_none=True),
        "trainer": _trainer(of, entry),
        "scheduling": spec.scheduling.model_dump(mode="json", by_alias=True, exclude_none=True),
        "restarts": _restarts(spec.failure_policy, forgiven),
        "serverLostSeconds": spec.failure_policy.server_lost_seconds,
        **entry.model_dump(by_alias=True, include={"data", "data_version"}, exclude_none=True),
        **spec.model_dump(by_alias=True, include={"privacy"}, exclude_defaults=True),
    }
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


def _restarts(policy: FailurePolicy, forgiven: int) -> dict[str, Any]:
    found: dict[str, Any] = {"allowed": policy.site_restarts, "forgiven": forgiven}
    rules = [rule for rule in policy.rules if rule.role == "Client"]
    if rules:
        found["rules"] = [rule.model_dump(mode="json", by_alias=True, exclude_none=True) for rule in rules]
    return found


def _trainer(of: ServerContext, site: Site) -> dict[str, Any]:
    """Return the job's trainer, with the site's arguments, environment, resources and GPU type."""
    trainer = of.job.spec.trainer
    env = {variable.name: variable for variable in (*trainer.env, *site.env)}
    resources = site.resources if site.resources is not None else trainer.resources
    gpu_type = site.gpu_type or trainer.gpu_type
    return {
        "image": trainer.image or of.settings.runtime_image,
        "command": [*trainer.command, *site.args],
        "files": dict(trainer.files),
        "env": [variable.model_dump(mode="json", by_alias=True, exclude_none=True) for variable in env.values()],
        "resources": resources.model_dump(exclude_defaults=True),
        **({"gpuType": gpu_type} if gpu_type else {}),
        "processesPerNode": trainer.processes_per_node,
        "nodes": trainer.nodes,
        **({"sharedMemory": trainer.shared_memory} if trainer.shared_memory is not None else {}),
    }
