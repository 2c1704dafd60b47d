"""The job's folder on the site's outputs.claim, and how a client's pod gets it.  PURE"""

from __future__ import annotations

import json
import re
from typing import Any

from fedjob.api import PolicySpec, SiteJobSpec
from fedjob.api.config import MODEL_FOLDER_VARIABLE, OUTPUT_VARIABLE, RECORD_FILE_VARIABLE, RECORD_VARIABLE
from fedjob.api.v1alpha1.policy import DataVolume
from fedjob.telemetry.site_record import OUTPUTS_FOLDER, SCRIPT_FOLDER

from .... import names
from ....resources.observed import Raw
from ...common.manifests.pod import mount

_VOLUME = "outputs"
_SCRIPT_MOUNT = f"{names.OUTPUTS_MOUNT}/{SCRIPT_FOLDER}"


def folder(metadata: Raw, spec: SiteJobSpec, data: DataVolume | None) -> str:
    """Return the job's folder on the claim. metadata: of the SiteJob, whose UID no hub can choose or repeat.

    A script reads what earlier ones wrote there. So the folder changes with what a script can read: its data and
    secrets. Under differential privacy it also changes with the code, as earlier outputs have no noise.
    """
    created = re.sub("[-:]", "", metadata.get("creationTimestamp") or "")
    return f"{OUTPUTS_FOLDER}/{spec.job.name}/{spec.job.namespace}.{created}.{readers(metadata['uid'], spec, data)}"


def readers(uid: str, spec: SiteJobSpec, data: DataVolume | None) -> str:
    """Return a digest that is the same for scripts that may read each other's files. uid: of the SiteJob."""
    trainer, noised = spec.trainer, spec.privacy.differential is not None
    readable: dict[str, object] = {
        "data": data and [data.name, data.claim, data.sub_path, data.version],
        "secrets": sorted({each.value_from.model_dump_json() for each in trainer.env if each.value_from}),
        "code": noised and trainer.model_dump(include={"image", "command", "files", "env"}, exclude_defaults=True),
    }
    if spec.query is not None:  # the rows are those of the job's snapshot, whatever becomes of the policy's entry
        readable["data"] = [spec.data, spec.data_version, spec.query]
    if spec.base is not None:  # what a script has kept fits no other model
        readable["base"] = spec.base.digest
    return names.digest(json.dumps([uid, readable], sort_keys=True), 32)


def volumes(policy: PolicySpec) -> list[dict[str, Any]]:
    """Return the volume of the claim, unless the pod has it already."""
    own = policy.outputs.claim is not None and _volume(policy) == _VOLUME
    return [{"name": _VOLUME, "persistentVolumeClaim": {"claimName": policy.outputs.claim}}] if own else []


def mounts(policy: PolicySpec, path: str) -> list[dict[str, Any]]:
    """Return the mounts of the job's folder, or of scratch space for the script. path: from `folder`."""
    if policy.outputs.claim is None:
        return [mount("scratch", _SCRIPT_MOUNT, read_only=False, sub_path=OUTPUTS_FOLDER)]
    # The inner folder is mounted in its own place, so that no script can replace it by a link for the kubelet to follow.
    paths = {names.OUTPUTS_MOUNT: path, _SCRIPT_MOUNT: f"{path}/{SCRIPT_FOLDER}"}
    return [mount(_volume(policy), at, read_only=False, sub_path=sub_path) for at, sub_path in paths.items()]


def variables(policy: PolicySpec, progress: Raw | None, termination_file: str) -> dict[str, str]:
    """Return the variables of the client. progress: from the SiteJob's status."""
    return {
        OUTPUT_VARIABLE: _SCRIPT_MOUNT,
        RECORD_FILE_VARIABLE: termination_file,
        **({MODEL_FOLDER_VARIABLE: names.OUTPUTS_MOUNT} if policy.outputs.claim else {}),
        **({RECORD_VARIABLE: json.dumps(progress, sort_keys=True)} if progress else {}),
    }


def _volume(policy: PolicySpec) -> str:
    """Return the name of the claim's volume: a kubelet mounts a claim once."""
    return {policy.audit.claim: "audit", policy.pods.state_claim: "state"}.get(policy.outputs.claim, _VOLUME)
