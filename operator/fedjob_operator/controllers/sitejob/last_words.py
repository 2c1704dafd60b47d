"""What the status of a SiteJob, which the hub reads, tells of a script's end.  PURE"""

from __future__ import annotations

from dataclasses import replace

from fedjob.api import PolicySpec, SiteJobSpec
from fedjob.api.v1alpha1.privacy import protections_of
from fedjob.config import SiteConfig, restrictions
from fedjob.earlier_messages import Rejection, read_rejection

from ... import names
from ...resources.observed import ObservedSite, Pod

_CONFIG = f"{names.CONFIG_FOLDER}/{names.CONFIG_FILE}"
_SETTINGS = {  # by the field of the configuration that earlier releases reject
    "withhold_words": "lastWords: ExitCode",
    "withhold_metrics": "metrics: Withhold",
    "min_sites": "minSites",
    "forbid_deltas": "losslessDeltas: Forbid",
    "require_audit": "audit.claim",
    "require_encryption": "peerEncryption: Required",
    "peer_keys": "peers.keys",
}
_INTERNAL = frozenset({*_SETTINGS, "masking", "noise"})  # users know these by other names


def as_told(seen: ObservedSite, spec: SiteJobSpec, policy: PolicySpec) -> ObservedSite:
    """Return the pods without what their scripts wrote, if the policy or differential privacy hides that. Exit codes stay."""
    old_image, hides = _old_image(spec, policy), restrictions(spec.workflow, spec.privacy, policy)["withhold_words"]
    return replace(seen, pods=tuple(_told(pod, old_image, hides=hides) for pod in seen.pods))


def _old_image(spec: SiteJobSpec, policy: PolicySpec) -> str:
    """Return the message for an image that rejects its configuration, with the restrictions that are in force."""
    given = restrictions(spec.workflow, spec.privacy, policy)
    changed = {field for field, value in given.items() if value != SiteConfig.model_fields[field].default}
    named = ", ".join(setting for field, setting in _SETTINGS.items() if field in changed)
    named = protections_of(spec.privacy) or named
    return (
        "the image's fedjob rejects its configuration: it is too old for a setting of the job or of the site's policy"
        f"{f' ({named})' if named else ''}; use an image with the fedjob of the site's operator"
    )


def _names_settings(rejection: Rejection) -> bool:
    """Return whether an image's own error says which settings to remove."""
    return bool(rejection.fields) and _INTERNAL.isdisjoint(rejection.fields)


def _told(pod: Pod, old_image: str, *, hides: bool) -> Pod:
    if pod.exit_code is None:
        return replace(pod, previous=pod.previous and _told(pod.previous, old_image, hides=hides))
    rejection = read_rejection(pod.words, _CONFIG)
    if rejection is not None and (hides or not _names_settings(rejection)):
        return replace(pod, words=old_image, verdict="", report=None)  # our own text, which tells nothing of the data
    return replace(pod, words="", verdict="", report=None) if hides else pod
