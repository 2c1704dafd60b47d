"""Manifest of the Job that deletes a snapshot from its claim.  PURE"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from fedjob.api import PolicySpec, pod_resources
from fedjob.api.helper_pod import tolerate_devices

from .... import names
from ....resources import snapshots
from ....resources.observed import Raw
from ....resources.plan import Manifest
from ....resources.snapshots import Snapshot
from ....settings import Settings
from ...common.manifests.pod import mount
from . import helper

_MOUNT: Final = "/var/lib/fedjob-snapshots"
_GPUS: Final = ("nvidia.com/gpu", "amd.com/gpu")


def name_job(snapshot: Snapshot) -> str:
    """Return the name of the Job."""
    return f"{names.CHILD_PREFIX}erase-{snapshot.id}"


def job(snapshot: Snapshot, owner: Raw, limit_ranges: Sequence[Raw], settings: Settings) -> Manifest:
    """Return the Job. owner: the SitePolicy. Raises ValidationError if that has unknown fields."""
    policy = PolicySpec.model_validate(owner["spec"], by_name=False)
    program = helper.Program(
        role=names.ERASER,
        image=settings.archive_image,
        command=["python", "-m", "fedjob.databases.erase", f"{_MOUNT}/{snapshot.id}"],
        mounts=[mount("snapshots", _MOUNT, read_only=False, sub_path=snapshots.FOLDER)],
        volumes=[{"name": "snapshots", "persistentVolumeClaim": {"claimName": snapshot.claim}}],
    )
    data = next((entry for entry in policy.data if entry.name == snapshot.data), None)
    pod = helper.describe_pod(program, pod_resources.least(limit_ranges), policy, settings, data)
    pod = helper.place_anywhere(pod, policy)
    # The claim may be bound to any node on which a script can have run.
    allowed = (toleration.model_dump(exclude_none=True) for toleration in policy.limits.pod.tolerations)
    pod["tolerations"] += [*tolerate_devices(_GPUS), *allowed]
    return helper.describe_own_job(name_job(snapshot), pod, owner, policy, settings)
