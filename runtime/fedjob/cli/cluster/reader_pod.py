"""The temporary pod that reads a server's volume, derived from the server's own pod.  PURE

It differs from that pod only in its command, its volumes and its role, so the namespace's quotas, limit ranges and
admission rules admit it if they admit the server.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Final

from ...api.quantity import number
from ...api.v1alpha1.names import (
    FEDERATED_JOB,
    JOB_LABEL,
    PLACEMENT_ANNOTATION,
    POD,
    ROLE_LABEL,
    SECURITY_ANNOTATION,
    SERVER,
    STATE_FOLDER,
    UID_LABEL,
    USER,
)

Raw = Mapping[str, Any]

READER: Final = "reader"
_LIFE_SECONDS: Final = 4 * 3600  # of a pod whose command was killed before it could delete it
_ENOUGH: Final = {"requests": {"cpu": "100m", "memory": "64Mi"}, "limits": {"cpu": "2", "memory": "256Mi"}}
_SERVER_DEFAULTS: Final = {"requests": {"cpu": "100m", "memory": "512Mi"}, "limits": {"memory": "1Gi"}}  # the chart's
_PROBES: Final = ("startupProbe", "readinessProbe", "livenessProbe")
_ALIVE: Final = {"exec": {"command": ["python", "-S", "-c", ""]}, "periodSeconds": 60, "timeoutSeconds": 60}
_OF_THE_JOB_CONTROLLER: Final = ("batch.kubernetes.io/", "controller-uid", "job-name")
_SCRAPING: Final = ("prometheus.io/", "fedjob.dev/metrics")
# Whoever may edit the volume's annotations must not gain the rights of an administrator who downloads a model.
_NOT_INHERITED: Final = frozenset({
    "initContainers", "ephemeralContainers", "hostNetwork", "hostPID", "hostIPC", "nodeName", "serviceAccount",
    "serviceAccountName", "resourceClaims",
})  # fmt: skip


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


def candidates(job: Raw, claim: str, image: str, template: Raw) -> list[dict[str, Any]]:
    """Return the pods to try, in this order. template: of the server's pod.

    The first fits a busy cluster, and has a deadline. The second has the server's resources and scopes of quotas.
    """
    like = _reader(job, claim, image, template)
    (container,) = like["spec"]["containers"]
    resources = {kind: _capped(container["resources"].get(kind) or {}, most) for kind, most in _ENOUGH.items()}
    small = {"activeDeadlineSeconds": _LIFE_SECONDS, "containers": [{**container, "resources": resources}]}
    return [{**like, "spec": {**like["spec"], **small}}, like]


def of_folder(claim: str, folder: str, like: Raw) -> dict[str, Any]:
    """Return a pod that belongs to no job, and mounts one folder of a claim. like: the spec to start from."""
    spec = _spec(claim, like["containers"][0]["image"], like)
    (container,) = spec["containers"]
    mounts = [{**mount, "subPath": folder} for mount in container["volumeMounts"]]
    spec["containers"] = [{**container, "resources": _ENOUGH, "volumeMounts": mounts}]
    metadata = {"generateName": "fedjob-read-", "labels": {ROLE_LABEL: READER}}
    spec["activeDeadlineSeconds"] = _LIFE_SECONDS
    return {"apiVersion": POD.api_version, "kind": POD.name, "metadata": metadata, "spec": spec}


def _capped(amounts: Raw, most: Mapping[str, str]) -> dict[str, str]:
    """Return the lower of two amounts for each resource, and no GPUs or other extended resources."""
    plain = {name: str(amount) for name, amount in amounts.items() if "/" not in name}
    return {**plain, **{name: min(plain.get(name, amount), amount, key=number) for name, amount in most.items()}}


def _reader(job: Raw, claim: str, image: str, template: Raw) -> dict[str, Any]:
    metadata = _metadata(job["metadata"], claim, template.get("metadata") or {})
    spec = _spec(claim, image, template["spec"])
    return {"apiVersion": POD.api_version, "kind": POD.name, "metadata": metadata, "spec": spec}


def _spec(claim: str, image: str, like: Raw) -> dict[str, Any]:
    """Return a pod that mounts a volume read-only and conforms to the Pod Security Standard "restricted"."""
    inherited = {key: value for key, value in like.items() if key not in _NOT_INHERITED}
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
        "containers": [_container(inherited["containers"][0], image)],
        "volumes": [{"name": "state", "persistentVolumeClaim": {"claimName": claim, "readOnly": True}}],
    }


def _metadata(job: Raw, claim: str, server: Raw) -> dict[str, Any]:
    """Return the metadata of a pod that is deleted with its job, and that nothing takes for a server."""
    labels, notes = (
        {k: v for k, v in (server.get(part) or {}).items() if not k.startswith((*_OF_THE_JOB_CONTROLLER, *_SCRAPING))}
        for part in ("labels", "annotations")
    )
    owner = {
        "apiVersion": FEDERATED_JOB.api_version,
        "kind": FEDERATED_JOB.name,
        "name": job["name"],
        "uid": job["uid"],
    }
    return {
        "generateName": f"{claim[:50]}-read-",
        "labels": {**labels, JOB_LABEL: job["name"], UID_LABEL: job["uid"], ROLE_LABEL: READER},
        "annotations": {**notes, "kubectl.kubernetes.io/default-container": READER},
        "ownerReferences": [{**owner, "controller": True}],
    }


def _container(server: Raw, image: str) -> dict[str, Any]:
    variables = {"PYTHONDONTWRITEBYTECODE": "1", "NVIDIA_VISIBLE_DEVICES": "void"}
    return {
        **{key: server[key] for key in ("imagePullPolicy", "terminationMessagePolicy") if key in server},
        **{probe: _ALIVE for probe in _PROBES if probe in server},
        "name": READER,
        "image": image,
        "command": ["python", "-c", f"import time; time.sleep({_LIFE_SECONDS})"],
        "env": [{"name": name, "value": value} for name, value in variables.items()],
        "resources": server.get("resources") or {},
        "securityContext": {
            "allowPrivilegeEscalation": False,
            "readOnlyRootFilesystem": True,
            "capabilities": {"drop": ["ALL"]},
        },
        "volumeMounts": [{"name": "state", "mountPath": STATE_FOLDER, "readOnly": True}],
    }
