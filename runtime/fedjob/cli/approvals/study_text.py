"""The approval of a study as text for a site's administrator.  PURE"""

from __future__ import annotations

from datetime import UTC, datetime

from ...base.text.formatting import plural
from ...trust.approvals.proposal import Terms
from ...trust.approvals.review import Review
from .page import Page


def add_terms(page: Page, terms: Terms) -> None:
    """Add what an approval covers. Nothing is shortened, as any value can change what the code does."""
    if terms.state == "Proposed" and terms.step:
        page.add_heading(f"What the approval covers of {terms.step}")
        page.add_row("Jobs", f"up to {terms.max_jobs}")
    elif terms.state == "Proposed":
        page.add_heading("One approval for the whole study")
        page.add_row("Jobs", f"up to {terms.max_jobs}, with {plural(len(terms.waiting), 'job')} waiting now")
    else:
        page.add_heading(f"{terms.state} study {terms.id}")
        page.add_row("Title", page.format_value(terms.title) + (f", {terms.step}" if terms.step else ""))
        if terms.ethics_reference:
            page.add_row("Ethics", page.format_value(terms.ethics_reference))
        page.add_row("Approved by", _name_decision(page, terms.by, terms.time))
        if end := terms.withdrawal:
            page.add_row("Withdrawn by", _name_decision(page, end.by, end.time))
            page.add_row("Reason", page.format_value(end.reason))
        page.add_row("Jobs", f"{terms.used_jobs} of {terms.max_jobs} used")
    page.add_row("Ends", f"{terms.until:%Y-%m-%d %H:%M} UTC")
    page.add_rows("May vary", [f"{each.field}: {each.allowed}" for each in terms.ranges] or ["no setting"])
    page.add_row("Pinned image" if terms.is_pinned else "NOT PINNED", terms.image)
    for statement in terms.statements:
        page.add_row(statement.subject, statement.text)
    if terms.baseline is not None:
        differences = [f"{each.subject}: {each.text}" for each in terms.baseline]
        page.add_rows("Baselines", ["any of the jobs may train on this site's data alone; then:", *differences])
    if terms.earlier:
        page.add_row("EARLIER", f"the last approval of this study {terms.earlier}")


def add_steps(page: Page, review: Review) -> None:
    """Add the steps that one approval covers, after the description of each."""
    page.add_heading("One approval for the whole study")
    page.add_rows("Steps", [f"{step.job} ({step.workflow})" for step in review.steps])
    if review.other_steps:
        why = "this site has no part in them, has decided already, or cannot approve them now"
        page.add_row("Not covered", f"{', '.join(review.other_steps)}: {why}")


def _name_decision(page: Page, by: str | None, time: datetime) -> str:
    person = page.format_value(by) if by else "an unnamed person"
    return f"{person}, {time.astimezone(UTC):%Y-%m-%d %H:%M} UTC"
