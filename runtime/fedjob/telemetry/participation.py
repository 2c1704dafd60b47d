"""How many rounds have a result of each site, and why others lack one.  PURE"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from ..base.text.absences import explain, root_cause
from ..base.text.formatting import names_text, plural
from ..base.text.sanitize import cut
from .records import Participation, RoundRecord

_MOST_NAMED = 8
_WHY_BYTES = 120


def after(before: Mapping[str, Participation], record: RoundRecord) -> dict[str, Participation]:
    """Return every site's participation after one more record of the history. Evaluations do not count."""
    found = dict(before)
    if record.kind != "Train":
        return found
    for site in record.contributors:
        part = found.get(site, Participation())
        found[site] = replace(part, asked=part.asked + 1, answered=part.answered + 1, missed=0)
    for missing in record.missing:
        part = found.get(missing.site, Participation())
        why = ": ".join(filter(None, (missing.reason, missing.message)))
        cause = root_cause(missing) if missing.message else None
        found[missing.site] = replace(part, asked=part.asked + 1, missed=part.missed + 1, why=why, cause=cause)
    return found


def of(history: Iterable[RoundRecord]) -> dict[str, Participation]:
    """Return every site's participation over a whole history."""
    found: dict[str, Participation] = {}
    for record in history:
        found = after(found, record)
    return found


def summary(completed: int, total: int, sites: Mapping[str, Participation], former: Collection[str] = ()) -> str:
    """Summarize a job's rounds: `3 of 3 rounds; b missed 2 of 3 rounds (why); no other site missed a round`.

    completed, total: rounds. Sites that missed the most rounds come first; of many sites, the rest is counted.
    former: the sites that contributed to some rounds, and were then removed from the job.
    """
    rounds = f"{completed:,} of {plural(total, 'round')}"
    if former:
        rounds += f"; {names_text(sorted(former), _MOST_NAMED)} left the job, but contributed to earlier rounds"
    every_site = "every remaining site" if former else "every site"
    if all(part.answered == part.asked == completed for part in sites.values()):
        return f"{rounds}; {every_site} contributed to every round"

    ranked = sorted(sites.items(), key=lambda each: (each[1].answered - each[1].asked, each[0]))
    absent = [(name, part) for name, part in ranked if part.answered < part.asked]
    idle = [name for name, part in ranked if not part.asked]
    facts = [_describe_absence(name, part) for name, part in absent[:_MOST_NAMED]]
    if unnamed := absent[_MOST_NAMED:]:
        facts.append(f"{plural(len(unnamed), 'more site')} missed rounds")
    if idle:
        facts.append(f"{names_text(idle)} had no task")
    if not facts:  # the job samples its sites, or a site joined later
        facts.append(f"{every_site} contributed whenever it was selected")
    elif len(absent) + len(idle) < len(sites):
        facts.append("no other site missed a round")
    return "; ".join([rounds, *facts])


def _describe_absence(name: str, part: Participation) -> str:
    why = cut(explain(part.cause or part.why), _WHY_BYTES)
    return f"{name} missed {part.asked - part.answered} of {plural(part.asked, 'round')} ({why})"
