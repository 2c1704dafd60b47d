"""The sites that a job's result lacks, from its records or from its status on a cluster.  PURE"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from ..base.text.formatting import names_text, plural
from . import participation
from .records import RoundRecord, Status

_MOST_NAMED: Final = 8
# A site that takes part can be too slow for a round, or skip it. Some workflows rely on that.
_ROUTINE_REASONS: Final = frozenset({"DeadlineExceeded", "TooStale", "Declined"})


@dataclass(frozen=True)
class MissingSite:
    """A site that a result lacks. asked, answered: numbers of rounds, both 0 if it had none or they are unknown."""

    name: str
    asked: int = 0
    answered: int = 0

    @property
    def text(self) -> str:
        """The name, with the missed rounds if the site has contributed to others."""
        if not self.answered:
            return self.name
        return f"{self.name} in {self.asked - self.answered:,} of {plural(self.asked, 'round')}"


def describe(missing: Sequence[MissingSite], subject: str = "the result") -> str:
    """Return a clause such as "the result lacks a, b in 2 of 3 rounds"; "" if no site is missing."""
    if not missing:
        return ""
    return f"{subject} lacks {names_text([site.text for site in missing], _MOST_NAMED)}"


def find_in_records(status: Status, history: Sequence[RoundRecord]) -> list[MissingSite]:
    """Return the job's sites that a run lacks, by name."""
    found = {score.site: MissingSite(score.site) for score in status.external if score.failure}
    found |= {site.name: site for site in find_in_rounds([each.name for each in status.training_sites], history)}
    return [found[name] for name in sorted(found)]


def find_in_rounds(sites: Sequence[str], history: Sequence[RoundRecord]) -> list[MissingSite]:
    """Return those of a job's training sites that its rounds lack."""
    found: dict[str, MissingSite] = {}
    rounds = participation.of(history)
    if not rounds:  # the job only evaluates
        found |= {each.site: MissingSite(each.site) for record in history for each in record.missing}
    is_asynchronous = any(record.details.staleness for record in history)  # there, an absent site gets no task
    for site in sites:
        part = rounds.get(site)
        if part is None and is_asynchronous:
            found[site] = MissingSite(site)
        elif part and _lacks_rounds(part.asked, part.answered, part.cause.reason if part.cause else ""):
            found[site] = MissingSite(site, part.asked, part.answered)
    if history and (estimates := history[-1].details.estimates):  # a fit may omit a site that has answered
        for omitted in estimates.omitted:
            found.setdefault(omitted.site, MissingSite(omitted.site))
    return list(found.values())


def find_in_resource(job: Mapping[str, Any]) -> list[MissingSite]:
    """Return the sites that a FederatedJob lacks, by name."""
    status = job.get("status") or {}
    entries = sorted(status.get("sites") or (), key=lambda entry: entry["name"])
    training = {site["name"] for site in job["spec"].get("sites") or () if not site.get("evaluateOnly")}
    is_asynchronous = any("staleness" in entry for entry in entries)
    lacks_scores = any(each["reason"] == "EvaluationIncomplete" for each in status.get("conditions") or ())
    recorded = status.get("missingSites") or ()  # a restored job has nothing else
    found = []
    for entry in entries:
        site = MissingSite(entry["name"], entry.get("asked") or 0, entry.get("answered") or 0)
        if site.asked:
            is_missing = _lacks_rounds(site.asked, site.answered, entry.get("missedReason") or "")
        elif is_asynchronous and site.name in training:
            is_missing = True
        else:  # the site only evaluates, or the server's reports have not arrived
            never_ran = entry.get("state") in ("Refused", "Stopped")
            is_missing = site.name in recorded or ("absentSince" in entry and (lacks_scores or never_ran))
        if is_missing:
            found.append(site)
    return found


def _lacks_rounds(asked: int, answered: int, last_reason: str) -> bool:
    """Return whether a site was away for any round, or has missed most rounds for a routine reason."""
    missed = asked - answered
    return missed > answered if last_reason in _ROUTINE_REASONS else missed > 0
