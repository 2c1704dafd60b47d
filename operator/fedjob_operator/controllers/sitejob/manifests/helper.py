"""Pods that run a program of fedjob at a site, and no code of a job.  PURE

They have the labels, user and runtime of the site's clients, so the namespace admits them wherever it admits those.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from fedjob.api import PolicySpec
from fedjob.api.helper_pod import place_at_site
from fedjob.api.v1alpha1.policy import DataVolume

from .... import names
from ....resources.observed import Raw
from ....resources.plan import Manifest
from ....settings import Settings
from ...common.manifests.meta import signed
from ...common.manifests.pod import UNSCRAPED_NOTES, base_variables, container, environment, pod, template
from ..mirrors import mirrored
from . import ownership


@dataclass(frozen=True)
class Program:
    """The one container of such a pod. role: its name, and the role in the pod's labels."""

    role: str
    image: str
    command: Sequence[str]
    mounts: Sequence[Raw]
    volumes: Sequence[Raw]


def describe_pod(
    program: Program, resources: Raw, policy: PolicySpec, settings: Settings, data: DataVolume | None = None
) -> dict[str, Any]:
    """Return the spec of a pod that is not placed yet. data: the dataset whose user it has."""
    image, secret = mirrored(program.image, policy.pods.image_mirrors)
    own = container(program.role, image, program.command, resources)
    own["env"] = environment({"PYTHONDONTWRITEBYTECODE": "1", **base_variables({})})
    own["volumeMounts"] = list(program.mounts)
    made = pod([own], program.volumes, settings)
    made["securityContext"] = ownership.for_data(made["securityContext"], policy, data)
    if secret and secret not in settings.image_pull_secrets:
        made["imagePullSecrets"] = [*made.get("imagePullSecrets", ()), {"name": secret}]
    return made


def place_anywhere(spec: Raw, policy: PolicySpec) -> dict[str, Any]:
    """Return a pod's spec that can run on every node of the site's scripts."""
    placed = place_at_site(policy.pods.model_dump(mode="json", exclude_none=True))
    return {**spec, **placed, "tolerations": [*spec["tolerations"], *placed.get("tolerations", ())]}


def describe_job_spec(pod_template: Raw) -> dict[str, Any]:
    """Return the spec of a Job that runs a pod once."""
    once = {"backoffLimit": 0, "completions": 1, "parallelism": 1, "podReplacementPolicy": "Failed"}
    return {**once, "template": pod_template}


def describe_own_job(name: str, spec: Raw, owner: Raw, policy: PolicySpec, settings: Settings) -> Manifest:
    """Return a Job that belongs to no job of a hub. owner: the SitePolicy."""
    metadata = owner["metadata"]
    (own,) = spec["containers"]
    tags = {names.MANAGED_BY: names.MANAGER, names.ROLE_LABEL: own["name"], names.UID_LABEL: metadata["uid"]}
    pod_tags = {**tags, names.JOB_LABEL: ""}  # a rule may exempt the pods that have this label
    reference = {
        "apiVersion": names.API_VERSION,
        "kind": owner["kind"],
        "name": metadata["name"],
        "uid": metadata["uid"],
    }
    return signed(
        {
            "apiVersion": names.JOB.api_version,
            "kind": names.JOB.name,
            "metadata": {
                "name": name,
                "namespace": metadata["namespace"],
                "labels": tags,
                "ownerReferences": [reference],
            },
            "spec": describe_job_spec(template(pod_tags, spec, settings, policy.pods, UNSCRAPED_NOTES)),
        }
    )
