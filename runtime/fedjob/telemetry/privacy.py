"""What protects a job and what its sites have spent, in words.  PURE"""

from __future__ import annotations

import math
from collections.abc import Sequence

from ..base.text.formatting import plural
from .records import JobWarning, PrivacyStatus, RoundRecord, Status
from .warnings import TOO_MANY, TRAINED_AGAIN

UNVERIFIED = "unverified: sites may have skipped the check that each record's gradient is independent of the others"
_MOST_NAMED = 16


def charged_sites(record: RoundRecord) -> set[str]:
    """Return the sites that may have trained in a round."""
    return {*record.contributors, *(each.site for each in record.missing)}


def most_trainings(rounds: int, completed: int, total: int, *, asynchronous: bool) -> int:
    """Return how often a site may have trained. rounds: in which it had a task. completed, total: of the job."""
    # Without rounds in common, a site may train a model whose update no round takes.
    return min(completed + 1, total) if asynchronous else min(rounds, completed + 1, total)


def uncounted_sites(warnings: Sequence[JobWarning]) -> set[str]:
    """Return the sites that may have trained more often than their rounds tell."""
    return {site for each in warnings if each.reason in (TRAINED_AGAIN, TOO_MANY[0]) for site in each.sites}


def rounded_up(epsilon: float) -> float:
    """Return an ε with three decimals, never less than it is."""
    return math.ceil(epsilon * 1000) / 1000


def notes(privacy: PrivacyStatus | None) -> list[str]:
    """Return a line each for differential privacy, secure aggregation and what lies outside them, where they apply."""
    if privacy is None:
        return []
    found = []
    if privacy.unit:
        bound = f"epsilon {privacy.epsilon} at each site, delta {privacy.delta:g}"
        caveat = f" ({UNVERIFIED})" if privacy.unverified else ""
        found.append(f"differential privacy, unit {privacy.unit}: at most {bound}{caveat}")
    if privacy.colluding_sites is not None:
        tolerance = plural(privacy.colluding_sites, "site")
        found.append(f"secure aggregation: updates are masked (collusion tolerance: {tolerance})")
    if privacy.outside:
        label = "outside epsilon" if privacy.unit else "not masked"
        found.append(f"{label}: {'; '.join(privacy.outside)}")
    return found


def spent(privacy: PrivacyStatus | None) -> list[str]:
    """Return the line of what each site has spent, the most first; none without differential privacy."""
    if privacy is None or not privacy.sites:
        return []
    ranked = sorted(privacy.sites.items(), key=lambda each: -each[1].epsilon)
    told = [f"{site} {each.epsilon}" for site, each in ranked[:_MOST_NAMED]]
    if rest := ranked[_MOST_NAMED:]:
        told.append(f"{plural(len(rest), 'more site')} {rest[0][1].epsilon}")
    label = "epsilon spent (unverified)" if privacy.unverified else "epsilon spent"
    return [f"{label}, at most: {', '.join(told)}"]


def describe(status: Status) -> list[str]:
    """Return the `notes`, what each site has `spent`, and the settings that have not applied to every round."""
    lines = notes(status.privacy) + spent(status.privacy)
    if status.privacy_changes:
        lines.append(f"settings that differed between rounds: {', '.join(status.privacy_changes)}")
    return lines
