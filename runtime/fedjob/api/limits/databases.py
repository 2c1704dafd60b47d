"""Limits on the queries of jobs, and on what a site remembers of them."""

from typing import Final

from .limit import Limit

_SCOPE: Final = "Databases"

QUERY_CHARACTERS: Final = Limit(
    _SCOPE, "Length of a query", 32_768, "characters", "An approver reads all of it", "The job is rejected"
)
DELETED_SNAPSHOTS: Final = Limit(
    _SCOPE,
    "Deleted snapshots whose digests a site remembers",
    1000,
    "snapshots",
    "They share one ConfigMap",
    "The oldest is forgotten. If its job is resumed, the site does not notice that the rows have changed",
)
