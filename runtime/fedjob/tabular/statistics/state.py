"""What the sites have said in a round without masks, as the checkpoint keeps it.  PURE"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from . import summaries
from .summaries import Remarks
from .table_one.answer import Answer

Row = Sequence[Any]  # see `summaries`
Said = Mapping[str, tuple[Row, Remarks]]  # of one feature, by site
Absent = Mapping[str, Sequence[str]]  # site -> reason and message


@dataclass(frozen=True)
class SiteFacts:
    """examples: as the history shows them. min_count: the site's threshold. table: its answer for Table 1."""

    examples: int
    min_count: int
    table: Answer


@dataclass(frozen=True)
class State:
    """round: number of completed rounds. moments, remarks, absent: the results of the first. features: their names.

    A site's remarks end with its `SiteFacts`, since earlier releases refuse a state with a further field.
    """

    round: int
    moments: Mapping[str, Sequence[Row]]  # by site, in name order
    model: None = None
    features: Sequence[str] = ()
    remarks: Mapping[str, Sequence[Mapping[str, Any]]] = field(default_factory=dict)
    absent: Absent = field(default_factory=dict)

    def select(self, name: str) -> Said:
        """Return what the sites have said of a numeric feature."""
        if name not in self.features:
            return {}
        at = self.features.index(name)
        return {
            site: (rows[at], summaries.read_remarks(self.remarks[site][at] if site in self.remarks else {}))
            for site, rows in self.moments.items()
        }

    def read_facts(self, site: str, min_count: int) -> SiteFacts:
        """Return the facts of a site that has answered. min_count: the job's, for a state of an earlier release."""
        if saved := self.remarks.get(site, ())[len(self.features) :]:
            return SiteFacts(**saved[0])
        return SiteFacts(max((row[0] for row in self.moments[site]), default=0), min_count, {})
