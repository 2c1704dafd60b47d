"""Manifests of a job's server: one Job per run, and the objects that it needs.  PURE

The Jobs have `backoffLimit: 0`, because the operator decides on restarts, not the Job controller.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from fedjob.api import FederatedJob
from fedjob.api.config import COMPLETED_ROUNDS_VARIABLE, MALLOC_ENVIRONMENT, Report, ServerConfig, text
from fedjob.api.v1alpha1.names import BASE_FILE
from fedjob.api.v1alpha1.retention import OUTLIVES_ANNOTATION
from fedjob.api.v1alpha1.workflows.custom import code_in, file_of
from fedjob.base.environment import FIXED_HASH_SEED
from fedjob.trust.security.tls import SERVER_ENVIRONMENT

from .... import names
from ....resources.initial_model import NO_INITIAL_MODEL, InitialModel
from ....resources.plan import Create, Issue, Manifest
from ....settings import Settings
from ...common import settings_digest
from ...common.manifests import ca_bundle, code, network, wrapper
from ...common.manifests.meta import Owner, child, labels, signed
from ...common.manifests.pod import (
    SCRAPED_TAGS,
    base_variables,
    container,
    empty_folder,
    environment,
    literal,
    metrics_port,
    mount,
    mounts,
    node_loss,
    pod,
    scraped_notes,
    secret_mode,
    security,
    template,
    volumes,
)
from . import tracker

_MADE = f"{names.FIRST_FOLDER}/initial.safetensors"
_FIRST, _FIRST_SCRATCH = "first-model", "first-scratch"  # volumes of the code that creates it


@dataclass(frozen=True)
class ServerContext:
    """A FederatedJob as input of the builders. quorum: the effective one, also if the spec has none."""

    job: FederatedJob
    uid: str
    attempt: int
    settings: Settings
    quorum: int
    storage_class: str = ""  # of the existing volume; "" for the cluster's default
    completed_rounds: int | None = None  # that the volume must have; None if it may be empty
    limits_initial_model: bool = False  # the namespace demands limits, also for the code that creates the initial model
    submitter: str = ""  # only if it is verified
    may_track: bool = True  # False if the pod cannot start with the sidecar for spec.tracking
    blocks_drains: bool = True  # False while the server has no round to interrupt
    continued_after: int = 0  # see `PersistedState`
    oldest_client: tuple[int, int] | None = None  # see `ServerConfig`
    initial: InitialModel = NO_INITIAL_MODEL
    inputs: tuple[InitialModel, ...] = ()
    owner_uid: str = ""  # metadata.uid, which differs from `uid` after an adoption; "" for the same

    @property
    def makes_model(self) -> bool:
        """Whether the job's code creates the initial model."""
        return self.job.spec.model.initial is not None and self.job.spec.model.initial.object is not None

    @property
    def base(self) -> str:
        """The name of the Service, ConfigMap, Secret, PersistentVolumeClaim and policies."""
        return names.base(self.job.metadata.name, self.uid)

    @property
    def owner(self) -> Owner:
        """The FederatedJob as owner of its objects."""
        return Owner(
            names.FEDERATED_JOB, self.job.metadata.namespace, self.job.metadata.name, self.owner_uid or self.uid
        )

    @property
    def labels(self) -> dict[str, str]:
        """The labels of the server's objects."""
        return labels(self.job.metadata.name, self.uid, names.SERVER)

    @property
    def host(self) -> str:
        """The DNS name of the server."""
        return names.service_host(self.base, self.job.metadata.namespace)

    @property
    def address(self) -> str:
        """The server's address as host:port."""
        return f"{self.host}:{names.JOB_PORT}"

    @property
    def aggregator_services(self) -> list[str]:
        """The name of each aggregator's Service."""
        return [f"{self.base}-agg{number}" for number in range(self.job.spec.server.aggregators)]

    def service_for(self, site: str) -> str:
        """Return the Service to which a site connects: that of its aggregator, or of the server."""
        return self.aggregator_services[self.job.spec.aggregator_of[site]] if self.aggregator_services else self.base

    def remote_host(self, service: str) -> str:
        """Return the name of a Service for sites in other clusters, which connect to the gateway."""
        return names.remote_job_host(service, self.job.metadata.namespace, self.settings.trust_domain)

    def pods(self, role: str) -> dict[str, str]:
        """Return the labels that select the job's pods of a role."""
        return {names.UID_LABEL: self.uid, names.ROLE_LABEL: role}


def supporting_objects(of: ServerContext) -> list[Manifest]:
    """Return all objects except the Job and the Secret, in the order of creation."""
    return [config_map(of), service(of), volume_claim(of), disruption_budget(of), network_policy(of)]


def config_map(of: ServerContext) -> Manifest:
    """Return the ConfigMap with the server's configuration, and the trainer's files if they make the initial model."""
    settings, initial = of.settings, of.job.spec.model.initial
    job = of.job.with_initial_digest(of.initial.digest) if of.initial.digest else of.job
    file = names.MADE_INITIAL_FILE if of.makes_model else names.INITIAL_FILE
    config = ServerConfig(
        # The quorum comes first, because its default depends on startWhen, which `untracked` drops.
        job=job.with_quorum(of.quorum).anonymous().untracked(),
        uid=of.uid,
        attempt=of.attempt,
        continued_after=of.continued_after,
        oldest_client=of.oldest_client,
        trust_domain=settings.trust_domain,
        listen=f"[::]:{names.JOB_PORT}",
        tls=Path(names.TLS_FOLDER),
        run=Path(names.RUN_FOLDER),
        state=Path(names.STATE_FOLDER, "state"),
        initial=Path(file) if initial is not None else None,
        base=Path(BASE_FILE) if job.spec.model.base is not None else None,
        initial_job_uid=of.initial.job_uid,
        inputs=tuple(each.assigned for each in of.inputs),
        workflow_code=code_in(of.job.spec.trainer.files, of.job.spec.workflow),
        termination=Path(names.TERMINATION_FILE),
        report=_report(of),
        metrics=names.METRICS_LISTEN,
        log="json",
    )
    data = {names.CONFIG_FILE: text(config)}
    if of.makes_model:
        data.update(code.data(of.job.spec.trainer.files))
    return child(names.CONFIG_MAP, of.base, of.owner, of.labels, data=data)


def _report(of: ServerContext) -> Report | None:
    if not of.settings.hub_url:
        return None
    where = of.job.metadata
    url = f"{of.settings.hub_url}/v1alpha1/namespaces/{where.namespace}/federatedjobs/{where.name}/progress"
    return Report(url=url, server_name=of.settings.hub_name)


def service(of: ServerContext) -> Manifest:
    """Return the Service: the server's stable address, independent of its pods."""
    port = {"name": "grpc", "port": names.JOB_PORT, "targetPort": "grpc", "protocol": "TCP", "appProtocol": "grpc"}
    exposure = of.job.spec.server.exposure
    spec = {
        "type": exposure.type,
        "selector": of.pods(names.SERVER),
        "ports": [port],
        "publishNotReadyAddresses": True,  # else an injected sidecar that is not ready would cut the server off
    }
    return child(names.SERVICE, of.base, of.owner, of.labels, notes=exposure.annotations, spec=spec)


def certificate(of: ServerContext) -> Issue:
    """Return the Secret with the server's key and certificate."""
    manifest = child(names.SECRET, of.base, of.owner, of.labels, type="kubernetes.io/tls")
    remote = map(of.remote_host, of.aggregator_services or [of.base])
    hosts = (of.host, *remote) if of.settings.gateway else (of.host,)
    return Issue(manifest, of.uid, None, hosts, of.settings.certificate_life)


def volume_claim(of: ServerContext) -> Manifest:
    """Return the PersistentVolumeClaim for the server's state. It has no owner: see `retention`."""
    spec: dict[str, Any] = {
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": of.job.spec.server.storage.size}},
    }
    if of.storage_class:
        spec["storageClassName"] = of.storage_class
    notes = {names.IMAGE_ANNOTATION: of.settings.server_image}  # for pods that read the volume after the job's end
    if (user := of.settings.job_pods.security) is not None:
        notes[names.SECURITY_ANNOTATION] = json.dumps(dict(user), sort_keys=True)
    if placement := _placement(of):
        notes[names.PLACEMENT_ANNOTATION] = json.dumps(placement)
    notes[names.TEMPLATE_ANNOTATION] = json.dumps(_template(of), sort_keys=True)
    notes[OUTLIVES_ANNOTATION] = "true"
    metadata = {"name": of.base, "namespace": of.job.metadata.namespace, "labels": of.labels, "annotations": notes}
    kind = names.VOLUME_CLAIM
    return signed({"apiVersion": kind.api_version, "kind": kind.name, "metadata": metadata, "spec": spec})


def _template(of: ServerContext) -> dict[str, Any]:
    """Return the server's pod template without what only its process needs: what the namespace's rules have admitted."""
    own = {key: value for key, value in main_container(of).items() if key not in ("env", "ports", "volumeMounts")}
    return template(of.labels, pod([own], [], of.settings) | placed(of), of.settings)


def _placement(of: ServerContext) -> dict[str, Any]:
    """Return the parts of a pod spec with which another pod can run on the server's nodes."""
    scheduling = of.job.spec.server.scheduling.model_dump(mode="json", by_alias=True, exclude_none=True)
    secrets = [{"name": name} for name in of.settings.image_pull_secrets]
    found = {**{key: scheduling[key] for key in ("nodeSelector", "tolerations")}, "imagePullSecrets": secrets}
    return {key: value for key, value in found.items() if value}


def disruption_budget(of: ServerContext) -> Manifest:
    """Return the PodDisruptionBudget that keeps a node drain from interrupting a round.

    It uses minAvailable, because maxUnavailable needs a controller with a scale subresource, which a Job lacks.
    """
    spec = {
        "minAvailable": 1 if of.blocks_drains else 0,
        "selector": {"matchLabels": of.pods(names.SERVER)},
        "unhealthyPodEvictionPolicy": "AlwaysAllow",
    }
    return child(names.DISRUPTION_BUDGET, of.base, of.owner, of.labels, spec=spec)


def site_peers(of: ServerContext) -> list[dict[str, Any]]:
    """Return where the connections of sites come from, for a NetworkPolicy: the job's clients and the gateway."""
    clients = {"namespaceSelector": {}, "podSelector": {"matchLabels": of.pods(names.CLIENT)}}
    gateway = {
        **network.namespace(of.settings.namespace),
        "podSelector": {"matchLabels": {names.ROLE_LABEL: names.GATEWAY}},
    }
    return [clients, gateway] if of.settings.gateway else [clients]


def network_policy(of: ServerContext) -> Manifest:
    """Return the NetworkPolicy. Ingress: the job's aggregators or else its sites, metrics. Egress: DNS, hub, trackers."""
    aggregators = [{"podSelector": {"matchLabels": of.pods(names.AGGREGATOR)}}]
    callers = aggregators if of.aggregator_services else site_peers(of)
    hub = network.namespace(of.settings.namespace)
    return network.policy(
        of.base,
        of.owner,
        of.labels,
        of.pods(names.SERVER),
        ingress=[
            {"from": callers, "ports": [network.tcp(names.JOB_PORT)]},
            *network.scraping(of.settings.scrape_from),
        ],
        egress=[
            *network.dns(of.settings),
            {"to": [hub], "ports": [network.tcp(names.HUB_PORT)]},
            *tracker.egress(of.job, of.settings.tracking),
        ],
    )


def job(of: ServerContext, run: int) -> Create:
    """Return the Job for a run of the server, to be created only while no pod of another run is alive."""
    tags = {**of.labels, names.RUN_LABEL: str(run)}
    pod_notes = scraped_notes(of.settings)
    spec: dict[str, Any] = {
        "backoffLimit": 0,
        "completions": 1,
        "parallelism": 1,
        "podReplacementPolicy": "Failed",
        "template": template({**tags, **SCRAPED_TAGS}, _pod(of), of.settings, notes=pod_notes, is_protected=True),
    }
    name = names.server_job(of.job.metadata.name, of.uid, run)
    notes = {names.SETTINGS_ANNOTATION: settings_digest.of_server(of.job.spec)}
    return Create(child(names.JOB, name, of.owner, tags, notes, spec=spec), require_no_live_pods=of.pods(names.SERVER))


def _pod(of: ServerContext) -> dict[str, Any]:
    files = of.job.spec.trainer.files
    own = resources(of, of.settings.server_limits)
    found = volumes(of.base, {"persistentVolumeClaim": {"claimName": of.base}}, own, secret_mode(security(of.settings)))
    made = pod([main_container(of)], found, of.settings) | placed(of)
    if of.makes_model:
        made["initContainers"] = [_initial_model(of), _taken_over(of)]
        made["volumes"] += [{"name": name, **empty_folder(own)} for name in (_FIRST, _FIRST_SCRATCH)]
        if files:
            made["volumes"].append(code.volume(files, of.base))
        if (bundle := of.settings.ca_bundle) is not None:
            made["volumes"].append(ca_bundle.volume(bundle.config_map, bundle.key))
    return tracker.added_to(made, of.job, of.settings) if of.may_track else made


def placed(of: ServerContext) -> dict[str, Any]:
    """Return the scheduling fields of the server's pod, with the common tolerations."""
    scheduling = of.job.spec.server.scheduling.model_dump(mode="json", by_alias=True, exclude_none=True)
    scheduling["tolerations"] = [*node_loss(of.settings), *scheduling["tolerations"]]
    return {key: value for key, value in scheduling.items() if value}


def main_container(of: ServerContext) -> dict[str, Any]:
    """Return the container of the server."""
    command = ["python", "-m", "fedjob.server", f"{names.CONFIG_FOLDER}/{names.CONFIG_FILE}"]
    port = {"tcpSocket": {"port": "grpc"}}
    return {
        **container(names.SERVER, of.settings.server_image, command, resources(of, of.settings.server_limits)),
        "env": environment(
            {**SERVER_ENVIRONMENT, **MALLOC_ENVIRONMENT, "GRPC_TRACE": "handshaker", "PYTHONUNBUFFERED": "1"}
            | dict(FIXED_HASH_SEED if file_of(of.job.spec.workflow) else {})
            | base_variables(of.job.spec.server.resources.limits)
            | ({} if of.completed_rounds is None else {COMPLETED_ROUNDS_VARIABLE: str(of.completed_rounds)})
        ),
        "ports": [{"name": "grpc", "containerPort": names.JOB_PORT, "protocol": "TCP"}, metrics_port()],
        # The port opens after the state is read, which may be large: allow 30 minutes, later one minute without answer.
        "startupProbe": {**port, "periodSeconds": 2, "failureThreshold": 900},
        "readinessProbe": {**port, "periodSeconds": 10},
        "livenessProbe": {**port, "periodSeconds": 20, "failureThreshold": 3},
        "volumeMounts": mounts(),
    }


def _initial_model(of: ServerContext) -> dict[str, Any]:
    """Return the init container in which the trainer's code creates the initial model.

    It has no access to the server's key and volumes, which hold the sites' updates. Only this container gets the CA
    bundle for HTTPS: the server calls nothing but the hub. A server with a checkpoint ignores the model.
    """
    spec, bundle = of.job.spec, of.settings.ca_bundle
    variables = {
        **FIXED_HASH_SEED,
        "PYTHONDONTWRITEBYTECODE": "1",
        **base_variables(spec.server.resources.limits),
        **of.settings.job_pods.variables,
        **(ca_bundle.variables() if bundle else {}),
    }
    initial = spec.model.initial
    assert initial is not None
    command = ["python", "-m", "fedjob.server.model_from_code", "make", literal(str(initial.object)), _MADE]
    command = wrapper.launch(command)
    limits = of.settings.server_limits if of.limits_initial_model else ()
    made = {
        **container(
            names.INITIAL_MODEL, spec.trainer.image or of.settings.runtime_image, command, resources(of, limits)
        ),
        "env": environment(variables),
        "volumeMounts": [
            mount(_FIRST, names.FIRST_FOLDER, read_only=False),
            mount(_FIRST_SCRATCH, names.SCRATCH_FOLDER, read_only=False),
            *([ca_bundle.mounted()] if bundle else []),
        ],
    }
    if spec.trainer.files:
        made["volumeMounts"].append(mount(code.VOLUME, names.CODE_FOLDER))
        made["workingDir"] = names.CODE_FOLDER
    return made


def _taken_over(of: ServerContext) -> dict[str, Any]:
    """Return the init container that moves the initial model to the state volume, once. It runs no code of the job."""
    command = ["python", "-m", "fedjob.server.model_from_code", "copy", _MADE, names.MADE_INITIAL_FILE]
    return {
        **container(names.TAKE_MODEL, of.settings.server_image, command, resources(of, of.settings.server_limits)),
        "env": environment({"PYTHONDONTWRITEBYTECODE": "1", **base_variables(of.job.spec.server.resources.limits)}),
        "volumeMounts": [mount(_FIRST, names.FIRST_FOLDER), mount("state", names.STATE_FOLDER, read_only=False)],
    }


def resources(of: ServerContext, limits: Iterable[tuple[str, str]]) -> dict[str, Any]:
    """Return the job's resources, with the installation's requests and `limits` for resources that it does not mention.

    The code that creates an initial model gets no default limit, because unlike a server it holds the model in memory.
    """
    asked = of.job.spec.server.resources
    said = asked.requests.keys() | asked.limits.keys()
    found = {
        "limits": {**{name: amount for name, amount in limits if name not in said}, **asked.limits},
        "requests": {
            **{name: amount for name, amount in of.settings.server_requests if name not in said},
            **asked.requests,
        },
    }
    return {kind: amounts for kind, amounts in found.items() if amounts}
