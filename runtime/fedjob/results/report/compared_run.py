"""One run as a comparison sees it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import cached_property

from fedjob.api import FederatedJob
from fedjob.results.report import series
from fedjob.results.report.differences import Fields, list_fields
from fedjob.results.report.series import Point, Series
from fedjob.results.report.summary import Outcome


@dataclass(frozen=True)
class ComparedRun:
    """A run in a comparison. job, scripts: None if its folder does not show them. outcome: without logged values."""

    label: str
    outcome: Outcome
    job: FederatedJob | None
    scripts: Mapping[str, str] | None
    scores: Series
    logged: Series

    @classmethod
    def of(
        cls, label: str, outcome: Outcome, job: FederatedJob | None = None, scripts: Mapping[str, str] | None = None
    ) -> ComparedRun:
        """Return a run with its logged values reduced to means, so that many runs fit in memory."""
        return cls(label, replace(outcome, logged=()), job, scripts, series.scores(outcome), series.logged(outcome))

    @property
    def last(self) -> Point | None:
        """A point of the newest scored model."""
        return max((points[-1] for points in self.scores.values()), key=lambda point: point.rounds, default=None)

    @property
    def is_complete(self) -> bool:
        """Whether the run has ended successfully."""
        return self.outcome.status.state == "Complete"

    @property
    def is_baseline(self) -> bool:
        """Whether each site has trained alone."""
        return self.outcome.has_own_models

    @cached_property
    def fields(self) -> Fields:
        """The fields of the spec; none if it is unknown."""
        return list_fields(self.job) if self.job else {}
