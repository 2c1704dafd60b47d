"""Digests of the editable settings that a server or a client reads only when it starts.  PURE

A Job records the digest with which it was created. After an edit it is replaced, so that the edit takes effect. The
server and the clients continue the open round, and the replacement does not count as a restart.
"""

from __future__ import annotations

import json
from typing import Any, Final

from pydantic import BaseModel

from fedjob.api import JobSpec, SiteJobSpec

from ... import names
from ...resources.observed import BatchJob

# The API server rejects edits of the other fields that these processes read, unless the job is paused.
_OF_SERVER: Final[dict[str, Any]] = {
    "active_deadline_seconds": True,
    "start_deadline_seconds": True,
    "start_when": True,
    "failure_policy": {"default_quorum", "on_quorum_lost", "quorum_timeout_seconds", "site_lost_seconds"},
    "sites": {"__all__": {"name", "required", "data", "data_version", "query"}},
    "tracking": True,
    "tracked_parameters": True,
}
_OF_CLIENT: Final[dict[str, Any]] = {
    "trainer": True,
    "scheduling": True,
    "data": True,
    "data_version": True,
    "query": True,
    "inputs": True,
    "server_lost_seconds": True,
}


def of_server(spec: JobSpec) -> str:
    """Return the digest for the Job of a server."""
    return _digest(spec, _OF_SERVER)


def of_client(spec: SiteJobSpec) -> str:
    """Return the digest for the Job of a client."""
    return _digest(spec, _OF_CLIENT)


def has_changed(job: BatchJob, digest: str) -> bool:
    """Return whether an active Job was created with other settings. That of an earlier release does not say."""
    return not (job.finished or job.leaving) and job.settings not in ("", digest)


def _digest(spec: BaseModel, fields: dict[str, Any]) -> str:
    # Without defaults, a field that a later release adds restarts nothing.
    values = spec.model_dump(mode="json", include=fields, exclude_defaults=True)
    return names.digest(json.dumps(values, sort_keys=True), 16)
