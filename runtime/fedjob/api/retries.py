"""The request to retry a job's failed scripts at once, which `fedjob resume` writes to an annotation.  PURE

Its value names each site with its count of restarts, as in `hospital-a=3,hospital-c=5`. A retry raises that count, so a
request takes effect once, and the operator need not remember it.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from .v1alpha1.names import RETRY_ANNOTATION
from .v1alpha1.reasons import BACKS_OFF

_ENTRY: Final = re.compile(r"([a-z0-9-]{1,63})=([0-9]{1,18})")


def find_failed_scripts(job: Mapping[str, Any]) -> dict[str, int]:
    """Return the sites of a FederatedJob whose scripts wait for their next retry, each with its count of restarts."""
    sites = (job.get("status") or {}).get("sites") or ()
    # A site of fedjob 0.5 reports the same reason with the state Failed, and never retries.
    waiting = (site for site in sites if (site.get("state"), site.get("reason")) == ("Starting", BACKS_OFF))
    return {site["name"]: int(site.get("restarts") or 0) for site in waiting}


def write_request(restarts: Mapping[str, int]) -> dict[str, str]:
    """Return the annotations that ask for a retry at these sites."""
    return {RETRY_ANNOTATION: ",".join(f"{site}={count}" for site, count in restarts.items())}


def read_request(job: Mapping[str, Any]) -> dict[str, int]:
    """Return the sites at which a FederatedJob asks for a retry. Malformed entries are ignored."""
    text = (job["metadata"].get("annotations") or {}).get(RETRY_ANNOTATION, "")
    entries = (_ENTRY.fullmatch(entry) for entry in text.split(","))
    return {entry[1]: int(entry[2]) for entry in entries if entry}
