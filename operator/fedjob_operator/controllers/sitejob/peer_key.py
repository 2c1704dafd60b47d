"""The key with which a site's client encrypts for other sites, and the terms on its card.  PURE"""

from __future__ import annotations

import hashlib
import json
from typing import Any

from fedjob.api import SiteJobSpec
from fedjob.api.v1alpha1.privacy import has_keys
from fedjob.trust.policy.approval import FORMER_MAX_EXAMPLES, assignment_digest

from ...resources.plan import PeerKey

_ALIKE: dict[str, Any] = {
    "sites": True,
    "workflow": True,
    "privacy": True,
    "exchange": True,
    "trainer": {"image", "files"},
}


def wanted(spec: SiteJobSpec, secret: str) -> PeerKey | None:
    """Return the key that a run of the script needs in this Secret, None if its sites agree on no keys."""
    if not has_keys(spec.workflow, spec.privacy):
        return None
    return PeerKey(secret, spec.site, spec.job.uid, assignment_digest(spec), terms(spec))


def terms(spec: SiteJobSpec) -> str:
    """Return the SHA-256, in hex, of what all sites of a job are assigned alike.

    Default values are omitted, so that sites of different versions agree.
    """
    plain = spec.model_dump(mode="json", exclude_defaults=True, include=_ALIKE)
    if spec.workflow.max_examples == FORMER_MAX_EXAMPLES:  # a site's definitions of 0.2.0 add it
        del plain["workflow"]["maxExamples"]
    return hashlib.sha256(json.dumps(plain, sort_keys=True, separators=(",", ":")).encode()).hexdigest()
