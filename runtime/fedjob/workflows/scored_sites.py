"""The sites that score a metric, and when they have changed so that earlier scores no longer compare.  PURE

A site that misses a round has not left: its rounds are passed over. It has left once several rounds in a row have
the same sites without it. If a job samples its sites, only another list of sites is a change.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace

from ..base.text.formatting import names_text
from ..telemetry.records import RoundRecord, SiteData

_GRACE_ROUNDS = 3


@dataclass(frozen=True)
class SiteList:
    """A job's sites: their number, and a digest of their names and data. Earlier releases recorded 0 or ""."""

    count: int = 0
    digest: str = ""

    @classmethod
    def of(cls, sites: Mapping[str, SiteData]) -> SiteList:
        """Describe the sites that a job lists."""
        text = repr([(name, sites[name].data, sites[name].data_version) for name in sorted(sites)])
        return cls(len(sites), hashlib.sha256(text.encode()).hexdigest())

    @classmethod
    def during(cls, record: RoundRecord) -> SiteList:
        """Describe the sites that the job listed in a round."""
        if record.job_sites_digest or record.data is None or len(record.contributors) != record.job_sites:
            return cls(record.job_sites, record.job_sites_digest)
        return cls.of({name: record.data.get(name, SiteData()) for name in record.contributors})

    def differs_from(self, other: SiteList) -> bool:
        """Return whether the two are known to differ."""
        if self.digest and other.digest:
            return self.digest != other.digest
        return bool(self.count and other.count) and self.count != other.count


@dataclass(frozen=True)
class ScoredSites:
    """The sites on which a metric is compared, as of the latest round that had it.

    since: the round in which they last changed. change: how, if that is the latest round. data: of each, where known.
    sampled: whether the latest round asked only some of the job's sites. latest: the sites that scored it.
    incomplete: number of rounds in a row that lacked a site. alike: of those, the last ones that had the same sites.
    grace: for how many rounds in a row a site may be missing. departed: sites that have exceeded it.
    first_complete: whether the latest round has all sites, after a change in a round that lacked one.
    """

    names: frozenset[str] = frozenset()
    since: int = 0
    change: str = ""
    data: Mapping[str, SiteData] = field(default_factory=dict)
    listed: SiteList = field(default_factory=SiteList)
    sampled: bool = False
    latest: frozenset[str] = frozenset()
    incomplete: int = 0
    alike: int = 0
    grace: int = _GRACE_ROUNDS
    departed: frozenset[str] = frozenset()
    first_complete: bool = False

    @property
    def awaits_sites(self) -> bool:
        """Whether the latest round lacks a site, although complete rounds are the rule."""
        return 0 < self.incomplete < self.grace

    def after(self, record: RoundRecord, scored: frozenset[str]) -> ScoredSites:
        """Follow a round in which these sites have sent the metric."""
        now = replace(self, change="", first_complete=False)
        if record.kind == "Evaluate":  # it asks all sites, and no training follows from which a new one could gain
            return now._count(record.round, scored)
        asked = {*record.contributors, *(each.site for each in record.missing)}
        data = {name: record.data.get(name, SiteData()) for name in scored} if record.data is not None else {}
        sampled = len(asked) != record.job_sites
        now = replace(now, listed=SiteList.during(record), sampled=sampled, latest=scored, data={**self.data, **data})
        if not self.names:
            return replace(now, names=scored)
        if sampled and now.listed.differs_from(self.listed):
            return now._restart(record.round, scored, "spec.sites has changed")
        if sampled:
            return replace(now, names=self.names | scored, incomplete=0, alike=0)

        alike = self.alike + 1 if scored == self.latest else 1
        silent = self.names - scored if alike >= self.grace else frozenset()
        joined, left = scored - self.names, (self.names - asked) | silent
        with_other_data = {name for name in data if self.data.get(name, data[name]) != data[name]}
        with_other_data.update(record.details.changed_rows)
        if not (change := _describe(joined, left, with_other_data)):
            return replace(now, alike=alike)._count(record.round, scored)
        # A site that keeps coming back would otherwise restart the comparison for the whole job.
        grace = 2 * self.grace if joined & self.departed else self.grace
        now = replace(now, grace=grace, departed=self.departed | silent)
        return now._restart(record.round, (self.names | joined) - left, change)

    def _count(self, number: int, scored: frozenset[str]) -> ScoredSites:
        """Count a round as complete or incomplete."""
        if not self.sampled and not self.names <= scored:
            return replace(self, incomplete=self.incomplete + 1)
        return replace(self, incomplete=0, first_complete=self.awaits_sites and self.incomplete == number - self.since)

    def _restart(self, number: int, names: frozenset[str], change: str) -> ScoredSites:
        return replace(self, names=names, since=number, change=change, incomplete=0, alike=1)._count(
            number, self.latest
        )


def _describe(joined: Collection[str], left: Collection[str], with_other_data: Collection[str]) -> str:
    changes = {"joined": joined, "left": left, "changed data": with_other_data}
    return ", ".join(f"{names_text(sorted(sites))} {verb}" for verb, sites in changes.items() if sites)
