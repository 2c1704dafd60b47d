"""Mapping of messages by the API server, the scheduler and kubelets to fedjob's reasons.  PURE

These messages are not a stable API. The patterns match phrases that have long been stable, and other messages
map to a general reason. User-chosen names are removed first, so that an image called `not-found` does not match.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from fedjob.text.sanitize import one_line

from . import capacity

Patterns = Sequence[tuple[str, re.Pattern[str]]]

_IMAGES: Final[Patterns] = (
    ("InvalidImageName", re.compile("InvalidImageName|invalid reference format|couldn't parse image")),
    ("ImagePullDenied", re.compile("(?i)denied|unauthori[sz]ed|authorization|forbidden|no basic auth")),
    ("ImageNotFound", re.compile("(?i)not found|(manifest|name) unknown|ErrImageNeverPull")),
)
_NO_IMAGE: Final = frozenset({
    "ErrImagePull", "ImagePullBackOff", "InvalidImageName", "ImageInspectError", "ErrImageNeverPull",
    "RegistryUnavailable", "SignatureValidationFailed",
})  # fmt: skip
_NO_CONTAINER: Final = frozenset({"CreateContainerConfigError", "CreateContainerError", "RunContainerError"})
_NEVER_RAN: Final = frozenset({"StartError", "ContainerCannotRun"})  # of terminated containers
_NO_CONFIG: Final = re.compile('(secret|configmap) "[^"]+" not found|couldn\'t find key|references non-existent')
_NAMES: Final = re.compile(r'"[^"]*"|\S*/\S*')  # image names and addresses, with or without quotes
_MISSING_CLAIM: Final = re.compile(r'persistentvolumeclaim "([^"]+)" (not found|is being deleted)')
_UNBOUND: Final = re.compile("unbound immediate PersistentVolumeClaims")
_LACKING: Final = re.compile(r"Insufficient ([a-z0-9./-]+)")
_TAINT: Final = re.compile("untolerated taint|had taints? ")
_TAINT_KEY: Final = re.compile(r"taints? \{([^:}]+)")
_HELD_BY_VOLUME: Final = re.compile("PersistentVolume's node affinity|volume node affinity conflict")
_OTHER_LABELS: Final = re.compile("didn't match (Pod's )?node (affinity|selector)")


def pod(raw: Mapping[str, Any]) -> tuple[str, str]:
    """Return reason and message of what keeps a pod from running, according to its status; both "" if nothing does."""
    spec, status = raw.get("spec") or {}, raw.get("status") or {}
    scheduled: Mapping[str, Any] = next((c for c in status.get("conditions") or () if c["type"] == "PodScheduled"), {})
    if scheduled.get("status") == "False" and scheduled.get("reason") == "Unschedulable":
        claims = [
            v["persistentVolumeClaim"]["claimName"] for v in spec.get("volumes") or () if "persistentVolumeClaim" in v
        ]
        said = capacity.explained(one_line(str(scheduled.get("message", ""))), spec)
        return scheduling(said, raw["metadata"]["namespace"], claims)
    for one in (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())):
        state = one.get("state") or {}
        told = state.get("waiting") or state.get("terminated") or {}
        if reason := container(str(told.get("reason", "")), str(told.get("message", ""))):
            words = f"{one.get('image', '')}: {told['reason']}: {told.get('message', '')}"
            return reason, one_line(words)
    return "", ""


def container(reason: str, words: str) -> str:
    """Return why a container cannot start, "" if it can. reason, words: the kubelet's reason and message."""
    if reason in _NO_IMAGE:
        return _first(_IMAGES, f"{reason} {_NAMES.sub('', words)}", "ImagePull")
    if reason in _NO_CONTAINER | _NEVER_RAN:
        return "ConfigMissing" if _NO_CONFIG.search(words) else "ContainerError"
    return ""


def scheduling(words: str, namespace: str, claims: Iterable[str]) -> tuple[str, str]:
    """Return reason and message of a pod that cannot be scheduled. claims: the pod's PersistentVolumeClaims."""
    if missing := _MISSING_CLAIM.search(words):
        return "VolumeNotFound", f"PersistentVolumeClaim {missing[1]} in namespace {namespace} {_tidy(missing[2])}"
    if _UNBOUND.search(words):
        return "VolumeNotBound", f"PersistentVolumeClaim {' or '.join(claims)} in namespace {namespace} is not bound"
    return _nodes(words), words


def _nodes(words: str) -> str:
    """Return why no node is suitable.

    A node that lacks resources has passed all other checks. But if GPUs, for example, are insufficient and some
    nodes have a taint of the same vendor, then the GPUs may all be on those nodes.
    """
    lacking = _LACKING.findall(words)
    owners = {resource.partition("/")[0] for resource in lacking if "/" in resource}
    if any(key.partition("/")[0] in owners for key in _TAINT_KEY.findall(words)):
        return "NodesTainted"
    if lacking or _HELD_BY_VOLUME.search(words):
        return "Unschedulable"
    if _OTHER_LABELS.search(words):
        return "NodesUnsuitable"
    return "NodesTainted" if _TAINT.search(words) else "Unschedulable"


def _tidy(words: str) -> str:
    return "does not exist" if words == "not found" else words


def _first(patterns: Patterns, words: str, otherwise: str) -> str:
    return next((reason for reason, pattern in patterns if pattern.search(words)), otherwise)
