"""What a client's pod gets if its job has a base model or inputs.  PURE

An init container from the site's own image downloads or verifies them. It gets none of the job's files, variables or
data. The script then mounts only their folders, read-only.
"""

from __future__ import annotations

import copy
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from fedjob.api import PolicySpec, SiteJobSpec, pod_resources
from fedjob.api.base_orders import CACHE_FOLDER, FILES_FOLDER, Census, Orders
from fedjob.api.config import BASE_VARIABLE, INPUTS_VARIABLE, PROXY_VARIABLE
from fedjob.api.helper_pod import without_devices
from fedjob.api.v1alpha1.base_model import AssignedBase
from fedjob.api.v1alpha1.inputs import AssignedInput
from fedjob.trust.policy import bases

from .... import names
from ....resources.plan import Create
from ....settings import Settings
from ...common.manifests.pod import base_variables, container, environment, mount
from ..mirrors import mirrored

_VOLUME: Final = "base"
_OVERHEAD_BYTES: Final = 256 << 20  # of an emptyDir: the table of chunks, and the file system's own blocks
_VARIABLES: Final = {"PYTHONDONTWRITEBYTECODE": "1", "OPENBLAS_NUM_THREADS": "1"}


@dataclass(frozen=True)
class _Place:
    """Where a model is. claim: None for an emptyDir. provider_path, script_path: the folders that the two mount."""

    claim: str | None
    provider_path: str
    script_path: str
    is_copy: bool


def count_added_disk_bytes(spec: SiteJobSpec, policy: PolicySpec) -> int:
    """Return the ephemeral storage that a pod requests for its base model, in addition to the job's own."""
    if spec.base is None or _choose_place(spec.base, policy).claim is not None:
        return 0
    resources = spec.trainer.resources
    is_mentioned = pod_resources.DISK in resources.requests | resources.limits
    if spec.scheduling.queue_name and not is_mentioned:  # Kueue admits no pod that requests what its queue lacks
        return 0
    return spec.base.size + _OVERHEAD_BYTES


def request_disk(pod: Mapping[str, Any], spec: SiteJobSpec, policy: PolicySpec) -> dict[str, Any]:
    """Return a pod spec that requests room for a base model on its node's disk, within the policy's limits."""
    added_bytes = count_added_disk_bytes(spec, policy)
    if not added_bytes:
        return dict(pod)
    (client,) = pod["containers"]
    most_bytes = bases.count_most_disk_bytes(policy, spec.trainer.nodes)
    resources = pod_resources.add_disk(client["resources"], added_bytes, most_bytes)
    return {**pod, "containers": [{**client, "resources": resources}]}


def add_base(pod: Mapping[str, Any], base: AssignedBase, policy: PolicySpec, settings: Settings) -> dict[str, Any]:
    """Return a pod spec whose script finds its base model."""
    made = copy.deepcopy(dict(pod))
    (client,) = made["containers"]
    place = _choose_place(base, policy)
    volume = _add_volume(made["volumes"], place, base.size)
    provider = _add_provider(made, policy, settings)
    orders = _write_orders(base, policy, place).model_dump_json(exclude_defaults=True)
    provider["command"] += ["--orders", orders, "--folder", names.BASE_MOUNT]
    provider["volumeMounts"].append(
        mount(volume, names.BASE_MOUNT, read_only=place.is_copy, sub_path=place.provider_path)
    )
    client["volumeMounts"].append(mount(volume, names.BASE_MOUNT, sub_path=place.script_path))
    client["env"] += environment({BASE_VARIABLE: names.BASE_MOUNT})
    return made


def add_inputs(
    pod: Mapping[str, Any], inputs: Sequence[AssignedInput], kept_in: str, policy: PolicySpec, settings: Settings
) -> dict[str, Any]:
    """Return a pod spec whose script finds its inputs.

    kept_in: the SiteJob's folder on the claim for state, "" without one. On a machine, containers share no emptyDir.
    """
    made = copy.deepcopy(dict(pod))
    (client,) = made["containers"]
    volume, folder = ("state", f"{kept_in}/inputs") if kept_in else ("inputs", "")
    if not kept_in:
        made["volumes"].append({"name": volume, "emptyDir": {}})
    provider = _add_provider(made, policy, settings)
    provider["command"] += ["--inputs", names.INPUTS_MOUNT]
    for each in inputs:
        provider["command"] += ["--input", each.model_dump_json()]
    provider["volumeMounts"].append(mount(volume, names.INPUTS_MOUNT, read_only=False, sub_path=folder))
    client["volumeMounts"].append(mount(volume, names.INPUTS_MOUNT, sub_path=folder))
    client["env"] += environment({INPUTS_VARIABLE: names.INPUTS_MOUNT})
    return made


def add_census(job: Create, census: Census) -> Create:
    """Return a Job that knows which models it must not delete. Its digest stays, or each moment would outdate it."""
    manifest = copy.deepcopy(job.manifest)
    (provider,) = manifest["spec"]["template"]["spec"]["initContainers"]
    provider["command"] += ["--census", census.model_dump_json()]
    return replace(job, manifest=manifest)


def _choose_place(base: AssignedBase, policy: PolicySpec) -> _Place:
    if own := bases.find_copy(policy, base.digest):
        return _Place(own.claim, own.sub_path or "", own.sub_path or "", is_copy=True)
    files = f"{CACHE_FOLDER}/{base.digest}/{FILES_FOLDER}"
    return _Place(bases.choose_claim(policy), CACHE_FOLDER, files, is_copy=False)


def _add_volume(volumes: list[dict[str, Any]], place: _Place, size_bytes: int) -> str:
    """Add the volume of a place, and return its name. A kubelet mounts a claim once."""
    if place.claim is None:
        volumes.append({"name": _VOLUME, "emptyDir": {"sizeLimit": str(size_bytes + _OVERHEAD_BYTES)}})
        return _VOLUME
    for volume in volumes:
        if volume.get("persistentVolumeClaim", {}).get("claimName") == place.claim:
            return str(volume["name"])
    volumes.append({"name": _VOLUME, "persistentVolumeClaim": {"claimName": place.claim, "readOnly": place.is_copy}})
    return _VOLUME


def _write_orders(base: AssignedBase, policy: PolicySpec, place: _Place) -> Orders:
    given = bases.read_settings(policy)
    return Orders(
        digest=base.digest,
        size_bytes=base.size,
        quota_bytes=None if place.is_copy else bases.count_quota_bytes(policy),
        shares_volume=given.claim is None and given.quota is None,
    )


def _add_provider(pod: dict[str, Any], policy: PolicySpec, settings: Settings) -> dict[str, Any]:
    """Give a pod spec its only init container, unless it has that already, and return the container."""
    image, secret = mirrored(settings.archive_image, policy.pods.image_mirrors)
    if secret and {"name": secret} not in pod.setdefault("imagePullSecrets", []):
        pod["imagePullSecrets"].append({"name": secret})
    providers: list[dict[str, Any]] = pod.setdefault("initContainers", [_describe_provider(image, *pod["containers"])])
    return providers[0]


def _describe_provider(image: str, client: Mapping[str, Any]) -> dict[str, Any]:
    """Return the init container. With the script's resources, it adds nothing to the pod's and fits any LimitRange."""
    command = [
        "python", "-m", "fedjob.pretrained.provide",
        "--config", f"{names.CONFIG_FOLDER}/{names.CONFIG_FILE}",
        "--tls", names.TLS_FOLDER,
    ]  # fmt: skip
    made = container(names.BASE_PROVIDER, image, command, without_devices(client["resources"]))
    proxy = [variable for variable in client["env"] if variable["name"] == PROXY_VARIABLE]
    made["env"] = [*environment(_VARIABLES | base_variables({})), *proxy]
    made["volumeMounts"] = [mount("config", names.CONFIG_FOLDER), mount("tls", names.TLS_FOLDER)]
    return made
