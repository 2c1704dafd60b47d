"""What the status of a SiteJob, which the hub reads, tells of a script's end.  PURE"""

from __future__ import annotations

from dataclasses import replace

from fedjob.api import PolicySpec
from fedjob.policy.limits import hides_last_words

from ... import names
from ...resources.observed import ObservedSite, Pod

_REJECTED = f"ConfigError: {names.CONFIG_FOLDER}/{names.CONFIG_FILE}: "  # the same in every release
OLD_IMAGE = (
    "the image's fedjob rejects its configuration: it is too old for a setting of the job or of the site's policy, such "
    "as limits.exchange.lastWords or metrics; use an image with the fedjob of the site's operator"
)


def as_told(seen: ObservedSite, policy: PolicySpec) -> ObservedSite:
    """Return the pods without what their scripts wrote, if the policy hides that. Exit codes stay."""
    return replace(seen, pods=tuple(_told(pod, hides=hides_last_words(policy)) for pod in seen.pods))


def _told(pod: Pod, *, hides: bool) -> Pod:
    if pod.exit_code is None:
        return replace(pod, previous=pod.previous and _told(pod.previous, hides=hides))
    if _REJECTED in pod.words and (hides or "does not support" not in pod.words):
        return replace(pod, words=OLD_IMAGE, verdict="", report=None)  # a fixed text, which tells nothing of the data
    return replace(pod, words="", verdict="", report=None) if hides else pod
