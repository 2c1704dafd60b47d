"""Manifests of a trial: those of a script's run, with another command and without access to the files of jobs.  PURE

The Job owns all other objects, and has a deadline and a time to live. So Kubernetes removes them even if `helm test` is
interrupted.
"""

from __future__ import annotations

import copy
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Any, Final

from fedjob.api import PolicySpec, SiteJobSpec, pod_resources
from fedjob.api.snapshot_orders import TRIAL_QUERY
from fedjob.api.v1alpha1.policy import DataVolume

from .. import names
from ..controllers.common.manifests.meta import Owner, owner_reference
from ..controllers.common.manifests.pod import literal
from ..controllers.sitejob import job_claims
from ..controllers.sitejob.manifests import client, query
from ..resources.observed import Raw
from ..resources.plan import Create, Manifest
from ..resources.snapshots import SnapshotRegister
from ..settings import Settings
from .options import TrialOptions, choose_gpu_type

JOB_NAME: Final = "helm-test"
DIRECTORY: Final = "_trial"  # on a claim that jobs share; no SiteJob can have this name
_SITE: Final = "trial"
_PROGRAM: Final = ("python", "-m", "fedjob_site.pod_trial")
_HUB_CA_FILE: Final = "hub-ca.crt"
_SPARE_SECONDS: Final = 60  # for the last look at a pod, before Kubernetes removes it
_NO_TIME: Final = datetime.fromtimestamp(0, UTC)
_WITH_PYTORCH: Final = {"requests": {"cpu": "100m", "memory": "1Gi"}, "limits": {"cpu": "2", "memory": "4Gi"}}


@dataclass(frozen=True)
class Hub:
    """A hub in another cluster. address: host:port. bundle: its CAs, in PEM."""

    address: str
    trust_domain: str
    bundle: str


@dataclass(frozen=True)
class Trial:
    """The input of the builders.

    uid: distinguishes it from other trials. gpu: the resource to request, if any. hub: None in the hub's cluster.
    """

    uid: str
    namespace: str
    policy: PolicySpec
    settings: Settings
    options: TrialOptions
    image: str
    gpu: str | None = None
    hub: Hub | None = None
    limit_ranges: Sequence[Raw] = ()
    query_image: str = ""


def describe_client(trial: Trial) -> client.ClientContext:
    """Return the trial as the run of a script. Its owner is a placeholder until the Job exists."""
    spec = _assign(trial)
    given_policy = _without_script_log(trial.policy)
    policy = job_claims.add_own_claims(given_policy, spec)
    return client.ClientContext(
        owner=Owner(names.JOB, trial.namespace, names.site_job(JOB_NAME, trial.uid, _SITE), trial.uid),
        spec=spec,
        settings=trial.settings,
        policy=policy,
        data=next((entry for entry in policy.data if entry.name == spec.data), None),
        outputs=DIRECTORY,
        own_claims=job_claims.describe_claims(policy, spec, trial.namespace),
        given_policy=given_policy,
    )


def _assign(trial: Trial) -> SiteJobSpec:
    hub = trial.hub
    trainer = {
        "image": trial.image,
        "command": _PROGRAM,
        "files": {_HUB_CA_FILE: hub.bundle} if hub else {},
        "resources": _choose_resources(trial),
        "gpuType": choose_gpu_type(trial.options, trial.policy) if trial.gpu else None,
    }
    return SiteJobSpec.model_validate(
        {
            "trustDomain": hub.trust_domain if hub else trial.settings.trust_domain,
            "job": {"name": JOB_NAME, "namespace": trial.namespace, "uid": trial.uid, "attempt": 1},
            "site": _SITE,
            "sites": [_SITE],
            "server": {"address": hub.address if hub else f"server:{names.JOB_PORT}", "name": "server"},
            "workflow": {"type": "FedAvg", "rounds": 1},
            "trainer": trainer,
            "data": trial.options.data or None,
            "scheduling": trial.options.scheduling,
            "restarts": {"allowed": 0},
        }
    )


def _choose_resources(trial: Trial) -> pod_resources.Resources:
    if trial.gpu is None:
        return pod_resources.ample({}, trial.limit_ranges)
    resources = pod_resources.like(_WITH_PYTORCH, trial.limit_ranges)
    return {kind: {**amounts, trial.gpu: "1"} for kind, amounts in resources.items()}


def _without_script_log(policy: PolicySpec) -> PolicySpec:
    """Return a policy that sends no log, for which there is no server."""
    exchange = policy.limits.exchange.model_copy(update={"script_log": None})
    return policy.model_copy(update={"limits": policy.limits.model_copy(update={"exchange": exchange})})


def job(trial: Trial, script: client.ClientContext) -> Create:
    """Return the Job. script: from `describe_client`."""
    create = _detach(client.job(script, 1), trial)
    pod = create.manifest["spec"]["template"]["spec"]
    _forgo_certificate(pod)
    _protect_data(pod, script)
    _keep_out_of_job_directories(pod)
    (container,) = pod["containers"]
    container["command"] += map(literal, _list_arguments(trial, pod, script))
    return create


def describe_query(trial: Trial, entry: DataVolume) -> client.ClientContext:
    """Return the trial of a database as a job with a query that reads no table. It has no GPU, and no claim."""
    script = describe_client(replace(trial, uid=names.digest(f"{trial.uid} {entry.name}", 32), gpu=None))
    spec = script.spec.model_copy(update={"data": entry.name, "query": TRIAL_QUERY})
    reserved = SnapshotRegister().reserve(spec.model_dump(mode="json", exclude_none=True), (), DIRECTORY, _NO_TIME)
    settings = replace(trial.settings, query_image=trial.query_image)
    return replace(script, spec=spec, settings=settings, data=entry, snapshot=reserved.snapshots[0], own_claims=())


def query_job(trial: Trial, job: client.ClientContext) -> Create:
    """Return the Job that tries a database. job: from `describe_query`."""
    create = _detach(query.job(job, 1), trial)
    volumes = create.manifest["spec"]["template"]["spec"]["volumes"]
    volumes[:] = [{"name": each["name"], "emptyDir": {}} if each["name"] == query.VOLUME else each for each in volumes]
    return create


def _detach(create: Create, trial: Trial) -> Create:
    """Return a copy of a Job that no operator follows, and that Kubernetes removes."""
    manifest = copy.deepcopy(create.manifest)
    del manifest["metadata"]["ownerReferences"]
    del manifest["metadata"]["labels"][names.MANAGED_BY]
    manifest["spec"]["activeDeadlineSeconds"] = trial.options.timeout_seconds + _SPARE_SECONDS
    manifest["spec"]["ttlSecondsAfterFinished"] = _SPARE_SECONDS
    return replace(create, manifest=manifest)


def _forgo_certificate(pod: dict[str, Any]) -> None:
    """Let the pod start without the Secret, for which the hub signs no certificate."""
    for volume in pod["volumes"]:
        if "secret" in volume:
            volume["secret"]["optional"] = True


def _protect_data(pod: dict[str, Any], script: client.ClientContext) -> None:
    """Remove all mounts of claims with data, except a read-only one of the chosen dataset."""
    with_data = {entry.claim for entry in script.policy.data}
    protected = {name for name, claim in _list_claims(pod).items() if claim in with_data}
    (container,) = pod["containers"]
    mounts = []
    for mount in container["volumeMounts"]:
        if mount["mountPath"] == names.DATA_FOLDER:
            mounts.append({**mount, "mountPath": f"{names.DATA_FOLDER}/{script.spec.data}", "readOnly": True})
        elif mount["name"] not in protected:
            mounts.append(mount)
    container["volumeMounts"] = mounts

    mounted = {mount["name"] for mount in mounts}
    pod["volumes"] = [volume for volume in pod["volumes"] if volume["name"] in mounted]
    for volume in pod["volumes"]:
        if volume["name"] in protected:
            volume["persistentVolumeClaim"]["readOnly"] = True  # or the kubelet would apply the fsGroup to its files


def _keep_out_of_job_directories(pod: dict[str, Any]) -> None:
    """Give every trial the same directory on a claim. The kubelet creates it, and no pod can remove it."""
    claims = _list_claims(pod)
    for mount in _list_writable_mounts(pod):
        if mount["name"] in claims:
            mount["subPath"] = DIRECTORY


def _list_arguments(trial: Trial, pod: Mapping[str, Any], script: client.ClientContext) -> list[str]:
    arguments = ["--report", names.TERMINATION_FILE]
    labels = {name: f"the claim {claim}" for name, claim in _list_claims(pod).items()}
    own_claims = {claim["metadata"]["name"] for claim in script.own_claims}
    labels |= {name: "new claims" for name, claim in _list_claims(pod).items() if claim in own_claims}
    labels |= {"scratch": names.SCRATCH_FOLDER, "shm": "/dev/shm"}
    for mount in _list_writable_mounts(pod):
        arguments += ["--volume", labels.get(mount["name"], mount["mountPath"]), mount["mountPath"]]
    if script.mounted_data is not None:
        arguments += ["--data", script.mounted_data.name]
    if script.policy.ca_bundle is not None:
        arguments += ["--ca-bundle", f"{names.CA_FOLDER}/{names.CA_FILE}"]
    if hub := trial.hub:
        server_name = names.enrolment_host(hub.trust_domain)  # the only one that needs no client certificate
        arguments += ["--hub", hub.address, server_name, f"{names.CODE_FOLDER}/{_HUB_CA_FILE}"]
    if trial.gpu:
        arguments.append("--gpu")
    return arguments


def _list_claims(pod: Mapping[str, Any]) -> dict[str, str]:
    """Return the name of each claim, by that of its volume."""
    volumes = (volume for volume in pod["volumes"] if "persistentVolumeClaim" in volume)
    return {volume["name"]: volume["persistentVolumeClaim"]["claimName"] for volume in volumes}


def _list_writable_mounts(pod: Mapping[str, Any]) -> list[dict[str, Any]]:
    return [mount for mount in pod["containers"][0]["volumeMounts"] if not mount.get("readOnly")]


def supporting_objects(script: client.ClientContext, created_job: Raw) -> list[Manifest]:
    """Return the objects that the pod needs, in order. It cannot start before the last, and so without a NetworkPolicy."""
    if script.spec.query:
        needed = query.supporting_objects(script)
    else:
        needed = [client.network_policy(script), *script.own_claims, client.config_map(script)]
    metadata = created_job["metadata"]
    reference = owner_reference(Owner(names.JOB, metadata["namespace"], metadata["name"], metadata["uid"]))
    del reference["blockOwnerDeletion"]  # some clusters allow it only with a right on the finalizers of Jobs
    found = copy.deepcopy(needed)
    for manifest in found:
        manifest["metadata"]["ownerReferences"] = [reference]
        del manifest["metadata"]["labels"][names.MANAGED_BY]
    return found
