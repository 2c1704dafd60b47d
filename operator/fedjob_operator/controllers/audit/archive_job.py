"""Manifest of the Job that copies segments to an archive on the site's claim.  PURE

Its pod mounts only the segments and the folder of the archives, and has no access to the API server.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from fedjob.api import PolicySpec, pod_resources
from fedjob.api.helper_pod import tolerate_devices
from fedjob.trust.audit import AUDIT_FOLDER, ENTRIES_KEY, SEGMENT_PREFIX, archives
from fedjob.trust.audit.archives import Archive

from ... import names
from ...resources.observed import Raw
from ...resources.plan import Manifest
from ...settings import Settings
from ..common.manifests.pod import mount
from ..sitejob.manifests import helper
from . import segments

NAME: Final = f"{SEGMENT_PREFIX}archive"
ROLE: Final = "archive"
_SEGMENTS_MOUNT: Final = "/var/run/fedjob/segments"


def manifest(
    policy: Raw,
    archive: Archive,
    numbers: Sequence[int],
    limit_ranges: Sequence[Raw],
    settings: Settings,
    site_job: Raw | None = None,
) -> Manifest:
    """Return the Job. The SitePolicy owns it. Raises ValidationError if that has unknown fields.

    site_job: an accepted SiteJob, whose priority and tolerations the pod gets.
    """
    spec = PolicySpec.model_validate(policy["spec"], by_name=False)
    program = _describe_program(archive, numbers, settings)
    made = helper.describe_pod(program, pod_resources.least(limit_ranges), spec, settings)
    made = helper.place_anywhere(made, spec)
    if site_job is not None:
        made = _schedule_like(site_job["spec"], made, spec)
    return helper.describe_own_job(NAME, made, policy, spec, settings)


def _schedule_like(assignment: Raw, made: Raw, policy: PolicySpec) -> dict[str, Any]:
    """Return a pod with a client's tolerations, as the claim may be on a tainted node, and its priority class."""
    scheduling = assignment.get("scheduling") or {}
    limits = (assignment["trainer"].get("resources") or {}).get("limits") or {}
    tolerated = tolerate_devices(name for name in limits if "/" in name)
    scheduled = {**made, "tolerations": [*made["tolerations"], *tolerated, *scheduling.get("tolerations", ())]}
    if scheduling.get("priorityClassName") in policy.limits.pod.priority_class_names:
        scheduled["priorityClassName"] = scheduling["priorityClassName"]
    return scheduled


def _describe_program(archive: Archive, numbers: Sequence[int], settings: Settings) -> helper.Program:
    sources = [segments.name_of(each) for each in numbers]
    command = [
        "python", "-m", "fedjob.state.audit_archive", f"{names.AUDIT_MOUNT}/{archive.file}", archive.digest,
        *(f"{_SEGMENTS_MOUNT}/{name}/{ENTRIES_KEY}" for name in sources),
    ]  # fmt: skip
    mounts = [
        mount(ROLE, names.AUDIT_MOUNT, read_only=False, sub_path=f"{AUDIT_FOLDER}/{archives.FOLDER}"),
        *(mount(name, f"{_SEGMENTS_MOUNT}/{name}") for name in sources),
    ]
    volumes = [
        {"name": ROLE, "persistentVolumeClaim": {"claimName": archive.claim}},
        # Without a segment that was deleted meanwhile, the pod fails instead of waiting for ever.
        *({"name": name, "configMap": {"name": name, "optional": True}} for name in sources),
    ]
    return helper.Program(ROLE, settings.archive_image, command, mounts, volumes)
