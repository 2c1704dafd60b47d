"""What the sites have said in a round without masks, as the checkpoint keeps it.  PURE"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, ClassVar

from ...telemetry.records import Missing, from_json
from . import summaries
from .summaries import Remarks
from .table_one.answer import Answer

Row = Sequence[Any]  # see `summaries`
Said = Mapping[str, tuple[Row, Remarks]]  # of one feature, by site


@dataclass(frozen=True)
class SiteFacts:
    """examples: as the history shows them. min_count: the site's threshold. table: its answer for Table 1."""

    examples: int
    min_count: int
    table: Answer


@dataclass(frozen=True)
class State:
    """round: number of completed rounds. moments, remarks, facts: the results of the first. features: their names.

    remarks, facts, absent: `Remarks`, `SiteFacts` and `Missing` as JSON, by site.
    """

    CHECKPOINT_VERSION: ClassVar[int] = 3

    round: int
    moments: Mapping[str, Sequence[Row]]  # by site, in name order
    model: None = None
    features: Sequence[str] = ()
    remarks: Mapping[str, Sequence[Mapping[str, Any]]] = field(default_factory=dict)
    facts: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    absent: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)

    def select(self, name: str) -> Said:
        """Return what the sites have said of a numeric feature."""
        if name not in self.features:
            return {}
        at = self.features.index(name)
        return {site: (rows[at], summaries.read_remarks(self.remarks[site][at])) for site, rows in self.moments.items()}

    def read_facts(self, site: str) -> SiteFacts:
        """Return the facts of a site that has answered."""
        return SiteFacts(**self.facts[site])

    def read_absence(self, site: str) -> Missing | None:
        """Return why a site has not answered; None if it has, or was not asked."""
        return from_json(Missing, self.absent[site]) if site in self.absent else None
