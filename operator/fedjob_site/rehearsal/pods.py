"""The pods of a rehearsal: those that the operator writes for a site on one machine, and for the hub.  PURE"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from fedjob.api import FederatedJob, PolicySpec, SiteJobSpec
from fedjob.api.config import ServerConfig, text
from fedjob.api.v1alpha1.policy import DataVolume, DirectPeers, SiteAudit, SiteOutputs, SitePods
from fedjob.jobfile.machine_values import AUDIT_CLAIM, OUTPUTS_CLAIM, STATE_CLAIM
from fedjob.trust.approvals.scope import pin_image
from fedjob.trust.policy.assignment import DEFAULT_IMAGE, imagined
from fedjob.trust.security.spiffe import TRUST_DOMAIN
from fedjob_operator import names
from fedjob_operator.controllers.common.manifests.meta import Owner
from fedjob_operator.controllers.federatedjob.manifests import server
from fedjob_operator.controllers.sitejob.manifests import client, outputs
from fedjob_operator.resources.observed import Raw
from fedjob_operator.resources.plan import Manifest
from fedjob_operator.settings import Containers, JobPods, Settings

from ..home import NAMESPACE
from ..launcher.machine import RELAY_SOCKET, TERMINATION_FILE
from ..launcher.pod_spec import MEMORY, PodSpec, read_pod_spec

_PERMISSIVE: Final = {"limits": {"exchange": {"lastWords": "Full", "pooledThresholds": "Allow"}}}
_HUB_SCHEDULING: Final = ("initContainers", "nodeSelector")
_PROBES: Final = ("startupProbe", "readinessProbe", "livenessProbe")


@dataclass(frozen=True)
class Pod:
    """A pod with its ConfigMap."""

    spec: PodSpec
    config_map: Manifest


def assign(job: FederatedJob, site: str, uid: str, attempt: int) -> SiteJobSpec:
    """Return a site's assignment in a local run, on one node and with the image that would run."""
    spec = pin_image(imagined(job, site, job.metadata.namespace, TRUST_DOMAIN, DEFAULT_IMAGE))
    local = {
        "job": spec.job.model_copy(update={"uid": uid, "attempt": attempt}),
        "server": spec.server.model_copy(update={"name": "localhost"}),
        "trainer": spec.trainer.model_copy(update={"nodes": 1}),
    }
    return spec.model_copy(update=local)


def without_accelerators(spec: SiteJobSpec) -> SiteJobSpec:
    """Return an assignment that requests no GPU, so that its client expects none."""
    resources = spec.trainer.resources
    limits = {name: amount for name, amount in resources.limits.items() if "/" not in name}
    trainer = spec.trainer.model_copy(update={"resources": resources.model_copy(update={"limits": limits})})
    return spec.model_copy(update={"trainer": trainer})


def adapt_policy(policy: PolicySpec | None) -> PolicySpec:
    """Return a policy with a machine's claims, and without the settings for nodes, networks and other sites."""
    policy = policy or PolicySpec.model_validate(_PERMISSIVE)
    local = {
        "pods": SitePods(state_claim=STATE_CLAIM, env=policy.pods.env, image_mirrors=policy.pods.image_mirrors),
        "audit": SiteAudit(claim=AUDIT_CLAIM),
        "outputs": SiteOutputs(claim=OUTPUTS_CLAIM),
        "peers": DirectPeers(),
        "ca_bundle": None,
        "bases": None,
        "storage": None,
    }
    return policy.model_copy(update=local)


def describe_client(spec: SiteJobSpec, policy: PolicySpec, defaults: Mapping[str, str], outputs_name: str) -> Pod:
    """Return the pod of a site's script. defaults: variables that the job may override."""
    owner = Owner(names.SITE_JOB, NAMESPACE, spec.job.name, spec.job.uid)
    data = DataVolume(name=spec.data, claim="data") if spec.data else None
    state_record = f"{outputs.readers(owner.uid, spec, data)} first"  # corrected code keeps its state, as at a site
    settings = _describe_settings(defaults)
    context = client.ClientContext(owner, spec, settings, policy, data, outputs=outputs_name, state=state_record)
    pod = client.job(context, 1).manifest["spec"]["template"]["spec"]
    return Pod(_reduce(pod, pod["containers"][0]), client.config_map(context))


def describe_initial_model(job: FederatedJob, uid: str) -> Pod:
    """Return the init container that makes the initial model, as a pod."""
    pod, config_map = _describe_hub_pod(job, uid)
    return Pod(_reduce(pod, pod["initContainers"][0]), config_map)


def describe_server(config: ServerConfig) -> Pod:
    """Return the pod of the server. config: with the paths in its container."""
    pod, config_map = _describe_hub_pod(config.job, config.uid)
    return Pod(_reduce(pod, pod["containers"][0]), {**config_map, "data": {names.CONFIG_FILE: text(config)}})


def _describe_hub_pod(job: FederatedJob, uid: str) -> tuple[Raw, Manifest]:
    context = server.ServerContext(job, uid, 1, _describe_settings({}), job.spec.effective_quorum, may_track=False)
    return server.job(context, 1).manifest["spec"]["template"]["spec"], server.config_map(context)


def _describe_settings(variables: Mapping[str, str]) -> Settings:
    return Settings(
        namespace=NAMESPACE,
        runtime_image=DEFAULT_IMAGE,
        identity="",
        server_limits=(),
        job_pods=JobPods(security={}, variables=variables),
        containers=Containers(TERMINATION_FILE, RELAY_SOCKET, default_requests=()),
    )


def _reduce(pod: Raw, container: Raw) -> PodSpec:
    """Return a pod with one container. Only its memory is limited, as this machine may have fewer CPUs than a site."""
    limits = container["resources"].get("limits", {})
    only = {field: value for field, value in container.items() if field not in _PROBES}
    only["resources"] = {"limits": {MEMORY: limits[MEMORY]}} if MEMORY in limits else {}
    rest = {field: value for field, value in pod.items() if field not in _HUB_SCHEDULING}
    return read_pod_spec({**rest, "containers": [only]})
