"""The hub's list of studies, in which the jobs with one title and team are one entry.  PURE"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime

from fedjob.cluster.status import job_view
from fedjob.cluster.status.job_view import Headline, Raw
from fedjob.trust.audit.search import fold

from .hub_wording import ENDED_STATES, describe_state
from .wording import Standing


@dataclass(frozen=True)
class Row:
    """A job in the list. words: that a search looks in. withdrawn_at: the sites that have withdrawn from its study."""

    job: Headline
    created: datetime
    words: str
    withdrawn_at: tuple[str, ...]

    @property
    def order(self) -> tuple[bool, float, str]:
        """A key that puts jobs that have not ended first, then the newest."""
        return self.job.state in ENDED_STATES, -self.created.timestamp(), self.words


@dataclass(frozen=True)
class Study:
    """An entry of the list. rows: its jobs, by name."""

    rows: list[Row]

    @property
    def withdrawn_at(self) -> list[str]:
        """The sites that have withdrawn from it."""
        return sorted({site for row in self.rows for site in row.withdrawn_at})

    @property
    def states(self) -> list[tuple[Standing, int]]:
        """The states of its jobs, each with their number."""
        return Counter(describe_state(row.job.state) for row in self.rows).most_common()


def create_row(raw: Raw) -> Row:
    """Return the row of a FederatedJob."""
    job = job_view.summarize(raw)
    created = datetime.fromisoformat(raw["metadata"]["creationTimestamp"])
    described = (job.study.title, job.study.ethics_reference or "") if job.study else ()
    words = fold(" ".join((f"{job.namespace}/{job.name}", *described)))
    sites = (raw.get("status") or {}).get("sites") or ()
    return Row(job, created, words, tuple(site["name"] for site in sites if site.get("withdrawn")))


def group_into_studies(rows: Iterable[Row], search: str) -> list[Study]:
    """Return the studies with those of their jobs that match a search, in the order of each study's first job."""
    wanted = fold(search)
    grouped: dict[tuple[str, ...], list[Row]] = defaultdict(list)
    for row in sorted((each for each in rows if wanted in each.words), key=lambda each: each.order):
        job = row.job
        key = ("study", fold(job.study.title)) if job.study else ("job", job.name)
        grouped[job.namespace, *key].append(row)
    return [Study(sorted(of_study, key=lambda each: each.job.name)) for of_study in grouped.values()]
