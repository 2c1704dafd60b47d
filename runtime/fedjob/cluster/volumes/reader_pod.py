"""The temporary pod through which a command reads or writes a claim, derived from the pod of a job.  PURE

It differs from that pod only in its command, its volumes, its role and its resources, so the namespace's quotas, limit
ranges and admission rules admit it if they admit the job.
"""

from __future__ import annotations

import copy
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from ...api import pod_resources
from ...api.helper_pod import probes_like
from ...api.v1alpha1.names import (
    FEDERATED_JOB,
    GROUP,
    JOB_LABEL,
    PLACEMENT_ANNOTATION,
    POD,
    ROLE_LABEL,
    RUN_LABEL,
    SECURITY_ANNOTATION,
    SERVER,
    STATE_FOLDER,
    UID_LABEL,
    USER,
    VOLUME_CLAIM,
)

Raw = Mapping[str, Any]

READER: Final = "reader"  # the name of the container, and the role of a pod that only reads
WRITER: Final = "writer"
SOURCE_FOLDER: Final = "/var/lib/fedjob-source"
_MOST_TEMPLATES: Final = 8
_LIFE_SECONDS: Final = 4 * 3600  # of a pod whose command was killed before it could delete it
_SERVER_DEFAULTS: Final = {"requests": {"cpu": "100m", "memory": "512Mi"}, "limits": {"memory": "1Gi"}}  # the chart's
_OF_THE_JOB_CONTROLLER: Final = ("batch.kubernetes.io/", "controller-uid", "job-name")
_SCRAPING: Final = ("prometheus.io/", "fedjob.dev/metrics")
# Whoever may edit the volume's annotations must not gain the rights of an administrator who downloads a model.
_NOT_INHERITED: Final = frozenset({
    "initContainers", "ephemeralContainers", "hostNetwork", "hostPID", "hostIPC", "nodeName", "serviceAccount",
    "serviceAccountName", "resourceClaims",
})  # fmt: skip


@dataclass(frozen=True)
class Purpose:
    """What a pod mounts, and for which job.

    folder: of the claim, "" for all of it. job: its name, "" for none. job_uid: of a FederatedJob that owns the pod.
    owner_uid: its metadata.uid, if that differs because it has adopted a volume.
    claim_uid: if the job was deleted; the claim then owns the pod.
    """

    claim: str
    job: str = ""
    job_uid: str = ""
    folder: str = ""
    writes: bool = False
    owner_uid: str = ""
    claim_uid: str = ""


def recorded(notes: Mapping[str, str], key: str) -> dict[str, Any]:
    """Return the object in an annotation of the volume; an empty one if it is missing or invalid."""
    try:
        found = json.loads(notes.get(key, "{}"))
    except ValueError:
        return {}
    return found if isinstance(found, dict) else {}


def former_template(job: Raw, notes: Mapping[str, str]) -> dict[str, Any]:
    """Return what is known of a server's pod if the volume is of a version that recorded only parts of it."""
    server = job["spec"].get("server") or {}
    asked = server.get("resources") or {}
    said = {*asked.get("requests", ()), *asked.get("limits", ())}
    resources = {
        kind: {**{name: amount for name, amount in defaults.items() if name not in said}, **asked.get(kind, {})}
        for kind, defaults in _SERVER_DEFAULTS.items()
    }
    spec = {
        **(server.get("scheduling") or {}),
        **recorded(notes, PLACEMENT_ANNOTATION),
        "securityContext": recorded(notes, SECURITY_ANNOTATION) if SECURITY_ANNOTATION in notes else USER,
        "containers": [{"name": SERVER, "resources": resources}],
    }
    return {"spec": spec}


def choose_templates(templates: Sequence[Raw]) -> list[Raw]:
    """Return the first few templates that differ in more than their job, in the same order."""
    distinct: dict[str, Raw] = {}
    for template in templates:
        pods = candidates(Purpose("any", "any", "any"), "any", template)
        for pod in pods:
            notes = pod["metadata"]["annotations"]
            pod["metadata"]["annotations"] = {key: text for key, text in notes.items() if not key.startswith(GROUP)}
            pod["metadata"]["labels"].pop(RUN_LABEL, None)
        distinct.setdefault(json.dumps(pods, sort_keys=True), template)
    return list(distinct.values())[:_MOST_TEMPLATES]


def candidates(purpose: Purpose, image: str, template: Raw, ranges: Sequence[Raw] = ()) -> list[dict[str, Any]]:
    """Return the pods to try, in this order. template: of a job's pod. ranges: the namespace's LimitRanges.

    The first fits a busy cluster, and has a deadline. The others have none, which puts them in the job's scope of a
    quota; the second is as small as possible, and the third as large as the job's pod.
    """
    of_job = template["spec"]["containers"][0].get("resources") or {}
    sizes = (pod_resources.ample(of_job, ranges), pod_resources.least(ranges), pod_resources.like(of_job, ranges))
    specs = [_spec(purpose, image, template["spec"], resources) for resources in sizes]
    specs[0]["activeDeadlineSeconds"] = _LIFE_SECONDS
    metadata = _metadata(purpose, template.get("metadata") or {})
    return [{"apiVersion": POD.api_version, "kind": POD.name, "metadata": metadata, "spec": spec} for spec in specs]


def with_source(pod: Raw, claim: Raw) -> dict[str, Any]:
    """Return a pod that also reads another job's claim, and prefers the node on which that is in use."""
    spec = copy.deepcopy(pod["spec"])
    source = {"claimName": claim["metadata"]["name"], "readOnly": True}
    spec["volumes"].append({"name": "source", "persistentVolumeClaim": source})
    spec["containers"][0]["volumeMounts"].append({"name": "source", "mountPath": SOURCE_FOLDER, "readOnly": True})
    labels = {UID_LABEL: claim["metadata"]["labels"][UID_LABEL], ROLE_LABEL: SERVER}
    beside = {"labelSelector": {"matchLabels": labels}, "topologyKey": "kubernetes.io/hostname"}
    affinity = spec.setdefault("affinity", {}).setdefault("podAffinity", {})
    preferred = affinity.setdefault("preferredDuringSchedulingIgnoredDuringExecution", [])
    preferred.append({"weight": 100, "podAffinityTerm": beside})
    return {**pod, "spec": spec}


def _spec(purpose: Purpose, image: str, like: Raw, resources: Raw) -> dict[str, Any]:
    """Return a pod that mounts the claim and conforms to the Pod Security Standard "restricted"."""
    inherited = {key: value for key, value in like.items() if key not in _NOT_INHERITED}
    claim = {"claimName": purpose.claim, "readOnly": not purpose.writes}
    return {
        **inherited,
        "restartPolicy": "Never",
        "automountServiceAccountToken": False,
        "enableServiceLinks": False,
        "terminationGracePeriodSeconds": 1,
        "securityContext": {
            **inherited.get("securityContext", {}),
            "runAsNonRoot": True,
            "seccompProfile": {"type": "RuntimeDefault"},
        },
        "containers": [_container(purpose, image, inherited["containers"][0], resources)],
        "volumes": [{"name": "state", "persistentVolumeClaim": claim}],
    }


def _metadata(purpose: Purpose, like: Raw) -> dict[str, Any]:
    """Return the metadata of a pod that nothing takes for a server or a client."""
    labels, notes = (
        {k: v for k, v in (like.get(part) or {}).items() if not k.startswith((*_OF_THE_JOB_CONTROLLER, *_SCRAPING))}
        for part in ("labels", "annotations")
    )
    # Without a job, the label is empty: a rule may exempt the pods that have it.
    labels |= {JOB_LABEL: purpose.job, ROLE_LABEL: WRITER if purpose.writes else READER}
    metadata: dict[str, Any] = {
        "generateName": f"{purpose.claim[:50].rstrip('.')}-{'load' if purpose.writes else 'read'}-",
        "labels": labels,
        "annotations": {**notes, "kubectl.kubernetes.io/default-container": READER},
    }
    if purpose.job_uid:
        labels[UID_LABEL] = purpose.job_uid
        metadata["ownerReferences"] = [_owner(purpose)]
    return metadata


def _owner(purpose: Purpose) -> dict[str, Any]:
    if purpose.claim_uid:
        kind, name, uid = VOLUME_CLAIM, purpose.claim, purpose.claim_uid
    else:
        kind, name, uid = FEDERATED_JOB, purpose.job, purpose.owner_uid or purpose.job_uid
    return {"apiVersion": kind.api_version, "kind": kind.name, "name": name, "uid": uid, "controller": True}


def _container(purpose: Purpose, image: str, like: Raw, resources: Raw) -> dict[str, Any]:
    variables = {"PYTHONDONTWRITEBYTECODE": "1", "NVIDIA_VISIBLE_DEVICES": "void"}
    mount = {"name": "state", "mountPath": STATE_FOLDER, "readOnly": not purpose.writes}
    if purpose.folder:
        mount["subPath"] = purpose.folder
    return {
        **{key: like[key] for key in ("imagePullPolicy", "terminationMessagePolicy") if key in like},
        **probes_like(like),
        "name": READER,
        "image": image,
        "command": ["python", "-c", f"import time; time.sleep({_LIFE_SECONDS})"],
        "env": [{"name": name, "value": value} for name, value in variables.items()],
        "resources": resources,
        "securityContext": {
            "allowPrivilegeEscalation": False,
            "readOnlyRootFilesystem": True,
            "capabilities": {"drop": ["ALL"]},
        },
        "volumeMounts": [mount],
    }
