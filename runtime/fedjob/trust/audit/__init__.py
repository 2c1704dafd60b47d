"""Audit logs of a site: hash-chained entries of its operator and its clients, and the names of their storage."""

from typing import Final

from ...api.v1alpha1.names import CHILD_PREFIX, GROUP

AUDIT_FOLDER: Final = "audit"  # of the clients' logs: in a run folder, and in a site's claim
SEGMENT_LABEL: Final = f"{GROUP}/audit"  # "true" on the ConfigMaps of the operator's log
SEGMENT_PREFIX: Final = f"{CHILD_PREFIX}audit-"  # of their names; six digits follow, which no child of a job has
ENTRIES_KEY: Final = "entries.jsonl"
