"""Limits on a site's rehearsal of a job."""

from typing import Final

from .limit import Limit

REHEARSED_SITES: Final = Limit(
    "Rehearsal of a SiteJob",
    "Sites that run on the machine: the site itself and its stand-ins",
    16,
    "sites",
    "Each is a container that reads the site's data, and the hub chooses the job's sites",
    "The rehearsal is refused",
)
