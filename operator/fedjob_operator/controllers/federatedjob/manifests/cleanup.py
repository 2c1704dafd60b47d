"""Manifest of the Job that removes the sites' updates from the volume of a deleted job.  PURE

Its pod has the user, nodes and resources of the job's server, so that the namespace admits it. Users may edit the claim
that records these, so the image and everything else come from the operator's settings.
"""

from __future__ import annotations

import json
from typing import Any, Final

from fedjob.api.helper_pod import probes_like, without_devices

from .... import names
from ....resources.claim import Claim
from ....resources.plan import Manifest
from ....settings import Settings
from ...common.manifests.meta import labels, signed
from ...common.manifests.pod import UNSCRAPED_NOTES, base_variables, container, environment, mount, pod, template

_DEADLINE_SECONDS: Final = 3600  # a Job whose pod cannot start is then created again, with the present settings
_PLACEMENT: Final = ("nodeSelector", "tolerations", "priorityClassName")
_USER: Final = ("runAsUser", "runAsGroup", "fsGroup", "fsGroupChangePolicy", "supplementalGroups", "seLinuxOptions")


def job(namespace: str, claim: Claim, settings: Settings, *, is_complete: bool) -> Manifest:
    """Return the Job, which the claim owns. is_complete: whether the deleted job had completed."""
    tags = labels(claim.job, claim.job_uid, names.CLEANUP)
    kind = names.VOLUME_CLAIM
    owner = {"apiVersion": kind.api_version, "kind": kind.name, "name": claim.name, "uid": claim.uid}
    name = names.cleanup_job(claim.name)
    metadata = {"name": name, "namespace": namespace, "labels": tags, "ownerReferences": [owner]}
    spec = {
        "activeDeadlineSeconds": _DEADLINE_SECONDS,
        "backoffLimit": 0,
        "completions": 1,
        "parallelism": 1,
        "podReplacementPolicy": "Failed",
        "template": template(tags, _pod(claim, settings, is_complete=is_complete), settings, notes=UNSCRAPED_NOTES),
    }
    return signed({"apiVersion": names.JOB.api_version, "kind": names.JOB.name, "metadata": metadata, "spec": spec})


def _pod(claim: Claim, settings: Settings, *, is_complete: bool) -> Manifest:
    server = _read_server_pod(claim, settings)
    like = server["containers"][0]
    command = ["python", "-m", "fedjob.server.cleanup", names.STATE_FOLDER, *(["--complete"] if is_complete else [])]
    own = {
        **container(names.CLEANUP, settings.server_image, command, without_devices(like["resources"])),
        **probes_like(like),
        "env": environment({"PYTHONDONTWRITEBYTECODE": "1", **base_variables({})}),
        "volumeMounts": [mount("state", names.STATE_FOLDER, read_only=False)],
    }
    made = pod([own], [{"name": "state", "persistentVolumeClaim": {"claimName": claim.name}}], settings)
    made["securityContext"] |= {key: value for key, value in server["securityContext"].items() if key in _USER}
    return made | {key: server[key] for key in _PLACEMENT if key in server}


def _read_server_pod(claim: Claim, settings: Settings) -> dict[str, Any]:
    """Return the spec of the server's pod as the claim records it, or else what a new server would have."""
    try:
        spec = json.loads(claim.template)["spec"]
        first = spec["containers"][0]
        like = {**first, "resources": without_devices(first["resources"])}
        return {**spec, "containers": [like], "securityContext": dict(spec["securityContext"])}
    except ValueError, LookupError, TypeError, AttributeError:
        resources = {"requests": dict(settings.server_requests), "limits": dict(settings.server_limits)}
        return {"containers": [{"resources": resources}], "securityContext": {}}
