"""The figures in a server's termination message, which stand in for a last report that no operator received.  PURE"""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from typing import Any

from pydantic import ValidationError

from fedjob.api.v1alpha1.status import FailureValues, FinalModel, Metric, Progress
from fedjob.base.failure import Values


@dataclass(frozen=True, slots=True)
class FinalReport:
    """Parts of a job's status. metrics: None if they had no room in the message. values: of the job's failure."""

    progress: Progress
    model: FinalModel | None
    metrics: tuple[Metric, ...] | None
    values: Values = field(default_factory=dict, hash=False)

    def over(self, status: dict[str, Any]) -> dict[str, Any]:
        """Return the fields of a status that this report replaces; none if the server's last report has arrived."""
        before = status.get("progress") or {}
        if (before.get("state"), before.get("completedRounds")) == (
            self.progress.state,
            self.progress.completed_rounds,
        ):
            return {}
        rounds, total = self.progress.completed_rounds or 0, self.progress.total_rounds or 1
        known = {"percent": min(round(100 * rounds / total), 100), "etaSeconds": 0}
        found: dict[str, Any] = {"progress": {**before, **_written(self.progress), **known}}
        if (privacy := before.get("privacy")) and "spent" in privacy:  # rounds have passed that no report has counted
            spent = [{**each, "epsilon": privacy["epsilon"]} for each in privacy["spent"]]
            found["progress"]["privacy"] = {**privacy, "spent": spent}
        if privacy and before.get("attempt") != status.get("attempt"):  # this attempt may have had other settings
            found["progress"]["privacy"] = {
                name: value for name, value in found["progress"]["privacy"].items() if name != "colludingSites"
            }
        if self.model is not None:
            found["model"] = _written(self.model)
        if self.metrics is not None:
            found["metrics"] = [_written(metric) for metric in self.metrics]
        return found


def read(message: str) -> FinalReport | None:
    """Parse a termination message. None if it has no figures, or invalid ones."""
    try:
        said = json.loads(message)
        progress = Progress.model_validate(said["progress"])
        model = FinalModel.model_validate(said["model"]) if "model" in said else None
    except ValueError, KeyError, TypeError, RecursionError:
        return None
    if progress.state is None or progress.completed_rounds is None:
        return None
    try:
        metrics = tuple({m.name: m for m in map(Metric.model_validate, said["metrics"])}.values())
    except ValidationError, KeyError, TypeError:
        return FinalReport(progress, model, None, _read_values(said))
    return FinalReport(progress, model, metrics, _read_values(said))


def _read_values(said: dict[str, Any]) -> Values:
    try:
        return _written(FailureValues.model_validate(said.get("values", {})))
    except ValidationError:
        return {}


def _written(part: Progress | FinalModel | Metric | FailureValues) -> dict[str, Any]:
    return part.model_dump(mode="json", by_alias=True, exclude_none=True)
