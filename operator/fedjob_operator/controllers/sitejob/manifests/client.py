"""Manifests of a site's clients: the Job of the training script and the objects that it needs.  PURE"""

from __future__ import annotations

import math
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

from fedjob.api import PolicySpec, SiteJobSpec
from fedjob.api.config import (
    AUDIT_HEAD_VARIABLE,
    AUDIT_VARIABLE,
    CONFIG_VARIABLE,
    DATA_VARIABLE,
    MALLOC_ENVIRONMENT,
    NAMESPACE_VARIABLE,
    PEER_HOST_VARIABLE,
    PRIVACY_VARIABLE,
    PROXY_VARIABLE,
    STATE_LIMIT_VARIABLE,
    Charged,
    text,
)
from fedjob.api.helper_pod import require_nodes, tolerate_devices
from fedjob.api.quantity import number
from fedjob.api.snapshot_orders import SNAPSHOT_FILE
from fedjob.api.v1alpha1.fields import byte_count
from fedjob.api.v1alpha1.policy import DataVolume
from fedjob.api.v1alpha1.workflows.peer import PeerWorkflow
from fedjob.base.environment import CPUS_VARIABLE, FIXED_HASH_SEED
from fedjob.base.text.last_error import TERMINATION_VARIABLE
from fedjob.site_config import Placement, build_site_config
from fedjob.trust.audit import AUDIT_FOLDER
from fedjob.trust.policy.budgets import privacy_folder
from fedjob.trust.policy.limits import accelerators
from fedjob.trust.policy.placement import place_script
from fedjob.trust.policy.script_log import is_sent

from .... import names
from ....resources.plan import Create, Issue, Manifest
from ....resources.snapshots import Snapshot
from ....settings import Settings
from ...common import settings_digest
from ...common.manifests import ca_bundle, code, network, wrapper
from ...common.manifests.gpus import VISIBLE_GPUS, expected_gpu
from ...common.manifests.meta import Owner, child, labels
from ...common.manifests.pod import (
    SCRAPED_TAGS,
    UNSCRAPED_NOTES,
    base_variables,
    container,
    empty_folder,
    environment,
    folder_limit,
    metrics_port,
    mount,
    mounts,
    pod,
    scraped_notes,
    secret_mode,
    security,
    template,
    volumes,
)
from ..mirrors import mirrored
from ..restrictions import digest as restrictions_digest
from . import base_model, outputs, ownership, script_log, state, stopping

_SHARED_MEMORY = "1Gi"  # /dev/shm without a memory limit: PyTorch's data loaders pass batches through it


@dataclass(frozen=True)
class ClientContext:
    """A SiteJob with the site's policy: the input of the builders.

    owner: the SiteJob; its ConfigMap, Secret, Service and NetworkPolicy have its name.
    data: the policy's entry for the job's data, None if the job names none. charged: to the budget of that data.
    outputs: the job's folder on outputs.claim. progress: what earlier clients have counted.
    state: the record of its folder on pods.stateClaim. lacks_shell: an earlier pod has found no /bin/sh in the image.
    pinned_image: replaces that of `spec` under the approval of a study.
    own_claims: those that the site creates for this job. `policy` names them, and `given_policy` does not.
    snapshot: the result of the job's query, which the script gets in place of the database; None until it is reserved.
    """

    owner: Owner
    spec: SiteJobSpec
    settings: Settings
    policy: PolicySpec
    data: DataVolume | None = None
    charged: Charged | None = None
    outputs: str = ""
    progress: dict[str, int] | None = None
    state: str = ""
    lacks_shell: bool = False
    pinned_image: str = ""
    own_claims: tuple[Manifest, ...] = ()
    given_policy: PolicySpec | None = None
    snapshot: Snapshot | None = None

    @property
    def labels(self) -> dict[str, str]:
        """The labels of all objects of this SiteJob."""
        job = self.spec.job
        return labels(job.name, job.uid, names.CLIENT, **{names.SITE_LABEL: self.spec.site})

    @property
    def selector(self) -> dict[str, str]:
        """The labels that select its pods."""
        return {
            names.UID_LABEL: self.spec.job.uid,
            names.ROLE_LABEL: names.CLIENT,
            names.SITE_LABEL: self.spec.site,
        }

    @property
    def audit_claim(self) -> str | None:
        """The claim for the client's audit log."""
        return self.policy.audit.claim or self.policy.pods.state_claim

    @property
    def mounted_data(self) -> DataVolume | None:
        """The claim and folder that the script gets as its data."""
        if self.data is None or self.data.database is None:
            return self.data
        if self.snapshot is None:
            return None
        return DataVolume(name=self.data.name, claim=self.snapshot.claim, sub_path=self.snapshot.folder)

    @property
    def shared_policy(self) -> PolicySpec:
        """The policy with only the claims that all jobs share."""
        return self.given_policy or self.policy

    @property
    def peer_namespaces(self) -> tuple[str, ...]:
        """The namespaces with which the client has direct connections. A job can forgo them, but add none."""
        workflow = self.spec.workflow
        wanted = isinstance(workflow, PeerWorkflow) and workflow.options.peers != "Relay"
        return self.policy.peers.namespaces if wanted else ()


def supporting_objects(at: ClientContext) -> list[Manifest]:
    """Return all objects except the Job and the Secret."""
    found = [config_map(at), network_policy(at)]
    return [*found, service(at)] if at.spec.trainer.nodes > 1 else found


def config_map(at: ClientContext) -> Manifest:
    """Return the ConfigMap with the client's configuration and the script's files."""
    spec = at.spec
    relay = at.settings.containers.relay
    placement = Placement(
        server=spec.server.address,
        relay=relay,
        tls=Path(names.TLS_FOLDER),
        work=Path(names.STATE_FOLDER),
        peer_port=names.PEER_PORT if at.peer_namespaces else None,
        metrics=names.METRICS_LISTEN if relay is None else None,
        log="json",
    )
    config = build_site_config(spec, at.policy, placement, at.charged)
    data = {names.CONFIG_FILE: text(config), **code.data(spec.trainer.files)}
    if is_sent(at.policy, spec.privacy):
        data |= script_log.PERMIT
    notes = {names.STATE_ANNOTATION: at.state} if at.state else None
    return child(names.CONFIG_MAP, at.owner.name, at.owner, at.labels, notes, data=data)


def certificate(at: ClientContext) -> Issue:
    """Return the Secret with the site's key and certificate for this job."""
    manifest = child(names.SECRET, at.owner.name, at.owner, at.labels, type="kubernetes.io/tls")
    return Issue(manifest, at.spec.job.uid, at.spec.site, (), at.settings.certificate_life)


def service(at: ClientContext) -> Manifest:
    """Return the headless Service through which a site's pods find each other before they are ready."""
    port = {"name": "rendezvous", "port": names.RENDEZVOUS_PORT, "protocol": "TCP"}
    spec = {"clusterIP": "None", "selector": at.selector, "ports": [port], "publishNotReadyAddresses": True}
    return child(names.SERVICE, at.owner.name, at.owner, at.labels, spec=spec)


def network_policy(at: ClientContext) -> Manifest:
    """Return the NetworkPolicy. Ingress: metrics. Egress: DNS, the server. Both: the site's other pods, its peers."""
    fellows = {"podSelector": {"matchLabels": at.selector}}
    several = at.spec.trainer.nodes > 1
    return network.policy(
        at.owner.name,
        at.owner,
        at.labels,
        at.selector,
        ingress=[
            *([{"from": [fellows]}] if several else []),
            *network.scraping(at.policy.metrics.scrape_from),
            network.from_the_operator(at.settings),
            *_with_peers(at, "from"),
        ],
        egress=[
            *network.dns(at.settings),
            _to_the_server(at),
            *([{"to": [fellows]}] if several else []),
            *_with_peers(at, "to"),
        ],
    )


def _with_peers(at: ClientContext, direction: Literal["from", "to"]) -> list[dict[str, Any]]:
    """Return the rule for the job's clients at other sites, if any. Any pod can have labels, so namespaces bound it."""
    clients = {"matchLabels": {names.UID_LABEL: at.spec.job.uid, names.ROLE_LABEL: names.CLIENT}}
    peers = [{**network.namespace(name), "podSelector": clients} for name in at.peer_namespaces]
    return [{direction: peers, "ports": [network.tcp(names.PEER_PORT)]}] if peers else []


def _to_the_server(at: ClientContext) -> dict[str, Any]:
    """Return the egress rule for the job's server: its pods, or in another cluster the address of the hub or proxy."""
    if at.settings.in_hub_cluster:
        pods = [{names.UID_LABEL: at.spec.job.uid, names.ROLE_LABEL: role} for role in (names.SERVER, names.AGGREGATOR)]
        peers = [{**network.namespace(at.spec.job.namespace), "podSelector": {"matchLabels": each}} for each in pods]
        return {"to": peers, "ports": [network.tcp(names.JOB_PORT)]}
    where = at.settings.proxy_url.rstrip("/") or at.spec.server.address
    rule: dict[str, Any] = {"ports": [network.tcp(int(where.rpartition(":")[2]))]}
    blocks = [{"ipBlock": {"cidr": block}} for block in at.settings.hub_cidrs]
    return {"to": blocks, **rule} if blocks else rule


def job(at: ClientContext, run: int) -> Create:
    """Return the Job for a run of the site's script, to be created only while no pod of another run is alive."""
    tags = {**at.labels, names.RUN_LABEL: str(run)}
    marks, notes = (
        (SCRAPED_TAGS, scraped_notes(at.settings)) if at.policy.metrics.scrape_from else ({}, UNSCRAPED_NOTES)
    )
    name = names.client_job(at.owner.name, run, at.spec.trainer.nodes)
    spec: dict[str, Any] = {
        "backoffLimit": 0,
        "completions": at.spec.trainer.nodes,
        "parallelism": at.spec.trainer.nodes,
        "completionMode": "Indexed" if at.spec.trainer.nodes > 1 else "NonIndexed",
        "podReplacementPolicy": "Failed",
        "template": template({**tags, **marks}, _pod(at, name), at.settings, at.policy.pods, notes, is_protected=True),
    }
    if queue := at.spec.scheduling.queue_name:
        tags = {**tags, names.QUEUE_LABEL: queue}
        spec["suspend"] = True  # until the queue admits it
    if any(variable.value_from for variable in at.spec.trainer.env):
        tags = {**tags, names.REFERENCES_LABEL: "true"}  # an admission policy compares them with the SitePolicy
    demands = {names.RESTRICTIONS_ANNOTATION: restrictions_digest(at.spec, at.policy, at.charged)}
    demands[names.SETTINGS_ANNOTATION] = settings_digest.of_client(at.spec)
    if claim := at.policy.outputs.claim:
        demands[names.OUTPUTS_ANNOTATION] = f"{claim}/{at.outputs}"
    if at.own_claims:
        demands[names.OWN_CLAIMS_ANNOTATION] = "true"
    manifest = child(names.JOB, name, at.owner, tags, demands, spec=spec)
    return Create(
        manifest,
        require_no_live_pods=at.selector,
        default_requests=choose_default_requests(at),
        added_disk_bytes=base_model.count_added_disk_bytes(at.spec, at.shared_policy),
    )


def choose_default_requests(at: ClientContext) -> dict[str, str]:
    """Return the requests for resources that the job does not mention. Kubernetes makes a limit the request."""
    if at.spec.scheduling.queue_name:  # Kueue admits no pod that requests what its queue does not cover
        return {}
    resources = at.spec.trainer.resources
    mentioned = resources.requests.keys() | resources.limits.keys()
    return {name: amount for name, amount in at.settings.containers.default_requests if name not in mentioned}


def _pod(at: ClientContext, job_name: str) -> dict[str, Any]:
    user = ownership.for_data(security(at.settings), at.policy, at.data)
    key_mode = secret_mode(user)
    image, secret = mirrored(at.pinned_image or at.spec.trainer.image, at.policy.pods.image_mirrors)
    made = pod([_container(at, job_name, image)], _volumes(at, key_mode), at.settings) | {"securityContext": user}
    if is_sent(at.policy, at.spec.privacy):
        made = script_log.added_to(made, at.spec.trainer.nodes)
    made = stopping.add_init_process(made, at.policy, lacks_shell=at.lacks_shell)
    if secret and secret not in at.settings.image_pull_secrets:
        made["imagePullSecrets"] = [*made.get("imagePullSecrets", ()), {"name": secret}]
    if at.spec.base is not None:
        made = base_model.request_disk(made, at.spec, at.shared_policy)
        made = base_model.add_base(made, at.spec.base, at.shared_policy, at.settings)
    if at.spec.inputs:
        kept_in = at.owner.name if at.policy.pods.state_claim else ""
        made = base_model.add_inputs(made, at.spec.inputs, kept_in, at.shared_policy, at.settings)
    if at.spec.trainer.nodes > 1:
        made["subdomain"] = at.owner.name
    return place(made, at)


def place(made: dict[str, Any], at: ClientContext) -> dict[str, Any]:
    """Return a pod with the nodes, the runtime and the priority that the site and the job give it."""
    trainer, scheduling = at.spec.trainer, at.spec.scheduling
    placement = place_script(at.policy.pods, trainer.resources.limits)
    listed = dict.fromkeys([*placement.tolerations, *scheduling.tolerations])
    # The first toleration that matches a taint decides when the pod is evicted, so those for lost nodes stay first.
    tolerations = [
        *made["tolerations"],
        *tolerate_devices(accelerators(trainer)),
        *(toleration.model_dump(exclude_none=True) for toleration in listed),
    ]
    placed = {
        "tolerations": tolerations,
        "runtimeClassName": placement.runtime_class_name,
        "nodeSelector": dict(placement.node_selector),
        "affinity": _on_gpus(at),
        "priorityClassName": scheduling.priority_class_name,
    }
    return made | {field: value for field, value in placed.items() if value}


def _on_gpus(at: ClientContext) -> dict[str, Any] | None:
    """Return the affinity for the site's nodes with the requested GPU type."""
    found = next((gpu for gpu in at.policy.pods.gpu_types if gpu.name == at.spec.trainer.gpu_type), None)
    if found is None:
        return None
    labels = [{"key": key, "operator": "In", "values": list(some)} for key, some in found.node_labels.items()]
    return require_nodes(labels)


def _volumes(at: ClientContext, key_mode: int) -> list[dict[str, Any]]:
    trainer, bundle = at.spec.trainer, at.policy.ca_bundle
    resources = trainer.resources.model_dump()
    memory = trainer.shared_memory or trainer.resources.limits.get("memory") or _SHARED_MEMORY
    kept = at.policy.pods.state_claim
    source = {"persistentVolumeClaim": {"claimName": kept}} if kept else empty_folder(resources)
    found = volumes(at.owner.name, source, resources, key_mode)
    found.append({"name": "shm", "emptyDir": {"medium": "Memory", "sizeLimit": memory}})
    if trainer.files:
        found.append(code.volume(trainer.files, at.owner.name))
    if (data := at.mounted_data) is not None and data.claim != kept:
        claim = {"claimName": data.claim, "readOnly": data.read_only}
        found.append({"name": "data", "persistentVolumeClaim": claim})
    if at.audit_claim != kept:
        found.append({"name": "audit", "persistentVolumeClaim": {"claimName": at.audit_claim}})
    found += outputs.volumes(at.policy)
    if bundle is not None:
        found.append(ca_bundle.volume(bundle.config_map, bundle.key))
    return found


def _privacy_mounts(at: ClientContext) -> list[dict[str, Any]]:
    """Return the mount of the folder with the count of rounds and the opened roster, which outlives code and SiteJob."""
    if not (at.policy.pods.state_claim and (at.spec.privacy.masks or at.spec.privacy.differential)):
        return []
    folder = f"{names.PRIVACY_FOLDER}/{privacy_folder(at.spec, at.data.source if at.data else None)}"
    volume = "state" if at.shared_policy.pods.state_claim else "audit"  # a job's own claim for state is deleted
    return [mount(volume, names.PRIVACY_MOUNT, read_only=False, sub_path=folder)]


def _audit_mounts(at: ClientContext) -> list[dict[str, Any]]:
    """Return the mount of the job's folder for its audit log. Neither a later SiteJob nor other code gets this one."""
    if at.audit_claim is None:
        return []
    volume = "state" if at.audit_claim == at.policy.pods.state_claim else "audit"  # a kubelet mounts a claim once
    folder = f"{AUDIT_FOLDER}/{at.owner.name}/{names.digest(at.owner.uid + state.code_and_data(at.spec), 32)}"
    return [mount(volume, names.AUDIT_MOUNT, read_only=False, sub_path=folder)]


def _audit_variables(at: ClientContext) -> dict[str, str]:
    file = {AUDIT_VARIABLE: f"{names.AUDIT_MOUNT}/client.jsonl" if at.audit_claim else ""}
    return {**file, AUDIT_HEAD_VARIABLE: at.settings.containers.termination_file} if at.policy.audit.claim else file


def _container(at: ClientContext, job_name: str, image: str) -> dict[str, Any]:
    """Return the container of the training script."""
    trainer = at.spec.trainer
    rendezvous = f"{job_name}-0.{at.owner.name}"
    command = code.command(trainer.command, trainer.processes_per_node, trainer.nodes, rendezvous)
    if not at.lacks_shell:
        command = wrapper.launch(command, trainer.processes_per_node)
    made = container(names.CLIENT, image, command, trainer.resources.model_dump(exclude_defaults=True))
    made["volumeMounts"] = _build_mounts(at)
    if trainer.files:
        made["workingDir"] = names.CODE_FOLDER
    made["env"] = _build_environment(at)
    made["ports"] = [metrics_port()]
    return made


def _build_mounts(at: ClientContext) -> list[dict[str, Any]]:
    state_claim = at.policy.pods.state_claim
    state_folder = state.folder(at.owner, at.spec, at.data, at.state) if state_claim else ""
    found = [
        *mounts(state_folder),
        mount("shm", "/dev/shm", read_only=False),
        *_audit_mounts(at),
        *_privacy_mounts(at),
        *outputs.mounts(at.policy, at.outputs),
    ]
    if at.spec.trainer.files:
        found.append(mount(code.VOLUME, names.CODE_FOLDER))
    if at.policy.ca_bundle is not None:
        found.append(ca_bundle.mounted())
    if (data := at.mounted_data) is not None:
        volume = "state" if data.claim == state_claim else "data"  # a kubelet mounts a claim once
        found.append(mount(volume, names.DATA_FOLDER, read_only=data.read_only, sub_path=data.sub_path or ""))
    return found


def _build_environment(at: ClientContext) -> list[dict[str, Any]]:
    """Return the script's variables: those with a value, then those that the kubelet looks up."""
    requested = [variable for variable in at.spec.trainer.env if variable.name != VISIBLE_GPUS]
    job_values = {variable.name: variable.value for variable in requested if variable.value is not None}
    job_sources = {variable.name: variable.value_from for variable in requested if variable.value_from}

    # The job's values override the defaults, but not the operator's own variables.
    values = _collect_default_variables(at) | job_values | _collect_own_variables(at)
    plain = {name: value for name, value in values.items() if name not in job_sources}
    job_references = [
        {"name": name, "valueFrom": source.model_dump(exclude_none=True)} for name, source in job_sources.items()
    ]
    return [*environment(plain), *job_references, *_collect_own_references(at)]


def _collect_default_variables(at: ClientContext) -> dict[str, str]:
    """Return the variables that a job may override: fedjob's defaults, then the operator's, then the policy's."""
    variables = {
        **MALLOC_ENVIRONMENT,
        **FIXED_HASH_SEED,
        "PYTHONUNBUFFERED": "1",
        "PYTHONDONTWRITEBYTECODE": "1",
        **base_variables(at.spec.trainer.resources.limits),
        **at.settings.job_pods.variables,
        **{variable.name: variable.value for variable in at.policy.pods.env},
    }
    if at.policy.ca_bundle is not None:
        variables |= ca_bundle.variables()
    return variables


def _collect_own_variables(at: ClientContext) -> dict[str, str]:
    """Return the variables through which the operator configures the client."""
    trainer = at.spec.trainer
    variables = dict(expected_gpu(trainer.resources.limits))
    if cpus := number(trainer.resources.limits.get("cpu", "0")):
        variables[CPUS_VARIABLE] = str(math.ceil(cpus))
    if trainer.processes_per_node * trainer.nodes > 1:
        variables[TERMINATION_VARIABLE] = at.settings.containers.termination_file
    variables[CONFIG_VARIABLE] = f"{names.CONFIG_FOLDER}/{names.CONFIG_FILE}"
    variables[NAMESPACE_VARIABLE] = at.spec.job.namespace
    variables |= _audit_variables(at)
    if not at.policy.pods.state_claim:
        variables[STATE_LIMIT_VARIABLE] = str(byte_count(folder_limit(trainer.resources.model_dump())))
    if _privacy_mounts(at):
        variables[PRIVACY_VARIABLE] = names.PRIVACY_MOUNT
    variables |= outputs.variables(at.policy, at.progress, at.settings.containers.termination_file)
    dials_proxy = at.settings.proxy_url and at.settings.containers.relay is None
    if dials_proxy and not at.settings.proxy_secret:
        variables[PROXY_VARIABLE] = at.settings.proxy_url
    if at.data is not None:
        variables[DATA_VARIABLE] = f"{names.DATA_FOLDER}/{SNAPSHOT_FILE}" if at.spec.query else names.DATA_FOLDER
    return variables


def _collect_own_references(at: ClientContext) -> list[dict[str, Any]]:
    """Return those of the operator's variables that the kubelet looks up."""
    references: list[dict[str, Any]] = []
    if secret := at.settings.proxy_secret:
        references.append({"name": PROXY_VARIABLE, "valueFrom": {"secretKeyRef": {"name": secret, "key": "url"}}})
    if at.spec.workflow.traits.models_stay_at_sites:  # whatever the policy says: it may change before the pod starts
        references.append({"name": PEER_HOST_VARIABLE, "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}})
    return references
