"""Which run on a W&B server is the job's. `wandb.init` cannot tell: it renames and reopens any run with its ID."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote

from ...api.limits import TRACKER_RUN_IDS
from ...errors import TransportError
from .marks import STREAMS, Mark, Stream, read_mark
from .names import OWN

# The operations with which `wandb.init` starts, so the server chooses the same default entity. `wandb.Api` has no way
# to create a run in a group.
_FIND = """query RunResumeStatus($entity: String, $project: String, $name: String!) {
  model(name: $project, entityName: $entity) {
    entity { name }
    bucket(name: $name, missingOk: true) { group summaryMetrics }
  }
}"""
_CREATE = """mutation UpsertBucket(
  $entity: String, $project: String, $name: String, $groupName: String, $displayName: String
) {
  upsertBucket(input: {
    entityName: $entity, modelName: $project, name: $name, groupName: $groupName, displayName: $displayName
  }) { bucket { project { entity { name } } } }
}"""
_DELETED = "previously created and deleted"  # with status 400, 409 or 410, by the server's version


def mark_key(stream: Stream) -> str:
    """Return the key of a mark in a run's summary."""
    return f"{OWN}mark_{stream}"


@dataclass(frozen=True)
class OwnRun:
    """A run of the job on the server. summary: as it was found."""

    id: str
    entity: str
    summary: Mapping[str, Any]

    def mark(self, stream: Stream) -> Mark:
        """Return the mark in the summary."""
        return read_mark(self.summary.get(mark_key(stream)))


class WandbServer:
    """A project on the server. settings: of `wandb.setup`, after the login. key: with which the job's group ends."""

    def __init__(self, settings: Any, project: str, key: str) -> None:
        from wandb.apis.public.service_api import ServiceApi

        self._settings, self._project, self._key = settings, project, key
        self._api = ServiceApi(settings.clone(), timeout=settings.init_timeout)

    def find_or_create(self, first_id: str, name: str, group: str) -> OwnRun:
        """Return the job's run, under the first ID that is neither another run's nor that of a deleted one."""
        for number in range(TRACKER_RUN_IDS.value):
            run_id = f"{first_id}-{number}" if number else first_id
            project = self._find(run_id)
            if (found := project.get("bucket")) is None:
                if created := self._create(run_id, name, group):
                    return created
                continue
            run = OwnRun(run_id, project["entity"]["name"], json.loads(found.get("summaryMetrics") or "{}") or {})
            if self._is_own(run, found.get("group")):
                return run
        raise TransportError(f"{TRACKER_RUN_IDS.value} IDs for the run {name} are taken; choose another project")

    def has(self, run: OwnRun) -> bool:
        """Return whether a run still exists."""
        return self._find(run.id).get("bucket") is not None

    def url(self, run: OwnRun) -> str:
        """Return the address of a run's page."""
        return f"{self._settings.app_url.rstrip('/')}/{quote(run.entity)}/{quote(self._project)}/runs/{run.id}"

    def _is_own(self, run: OwnRun, group: str | None) -> bool:
        if group:
            return group.endswith(f"-{self._key}")
        return any(run.mark(stream).points for stream in STREAMS)  # a user has taken it out of its group

    def _find(self, run_id: str) -> dict[str, Any]:
        """Return the project, with the run as `bucket` if there is one."""
        return self._request(_FIND, name=run_id).get("model") or {}

    def _create(self, run_id: str, name: str, group: str) -> OwnRun | None:
        """Create a run; return None if the ID is that of a deleted one. `wandb.init` would retry for 90 s."""
        try:
            created = self._request(_CREATE, name=run_id, displayName=name, groupName=group)
        except Exception as e:
            if _DELETED in str(e):
                return None
            raise
        return OwnRun(run_id, created["upsertBucket"]["bucket"]["project"]["entity"]["name"], {})

    def _request(self, operation: str, **variables: str) -> Any:
        where = {"entity": self._settings.entity, "project": self._project}
        try:
            return self._api.execute_graphql(operation, where | variables)
        except Exception as e:
            if isinstance(e.__cause__ or e.__context__, TimeoutError):
                raise TransportError(
                    f"{self._settings.base_url} was unreachable or busy for {self._settings.init_timeout:g} s; "
                    "WANDB_INIT_TIMEOUT sets this time"
                ) from e
            raise
