"""The jobs of a site as a table, and any view as JSON.  PURE"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import asdict
from datetime import datetime
from typing import Any, Final

from pydantic.alias_generators import to_camel

from ...api import PolicySpec
from ...base.text.formatting import plural, seconds_text
from ...base.text.reveal import reveal
from ...trust.approvals.extent import sum_charges
from ...trust.approvals.history import Record
from ...trust.approvals.proposal import Terms, find_position
from ...trust.approvals.review import Summary
from ...trust.approvals.state import ACCEPTED, Submitter
from ...trust.approvals.stored import StoredJob
from ...trust.policy.budgets import shown
from ..cluster import table

_MOST_NAME_CHARACTERS: Final = 32
_MOST_STUDY_CHARACTERS: Final = 80


def render_list(
    summaries: Sequence[Summary],
    now: datetime,
    groups: Mapping[str, Sequence[StoredJob]] | None = None,
    withdrawn: Collection[str] = (),
    policy: PolicySpec | None = None,
) -> str:
    """Return a row for each job. The submitter comes last, where its text cannot pass for another column.

    groups: see `group_by_study`. withdrawn: the SiteJobs whose study has lost its approval.
    """
    has_namesakes = len({each.job for each in summaries}) < len(summaries)
    rows = [["JOB", "SITEJOB", "SITE", "STATE", "AGE", "WORKFLOW", "DATA", "COST", "SUBMITTER"]]
    for each in summaries:
        age = _format_age(max(int((now - each.created).total_seconds()), 0))
        group = (groups or {}).get(each.site_job, ())
        what = [each.workflow, each.data_name or "-", _describe_cost(each, group, policy)]
        kind = "withdrawn study" if each.site_job in withdrawn else "study"
        state = _name_state(each) + (f" ({kind}, {plural(len(group), 'job')})" if group else "")
        rows.append([each.job, each.site_job, each.site, state, age, *what, _name_submitter(each.submitter)])
    if not has_namesakes:
        rows = [[job, *rest] for job, _, *rest in rows]
    return table.text(rows)


def render_studies(studies: Sequence[Terms]) -> str:
    """Return a row for each approval of a study."""
    rows = [["APPROVED STUDY", "STATE", "JOBS", "ENDS (UTC)", "BY", "ETHICS", "TITLE"]]
    for each in studies:
        jobs = f"{each.used_jobs}/{each.max_jobs}"
        end = min(each.until, each.withdrawal.time) if each.withdrawal else each.until
        texts = _quote_all((each.by, each.ethics_reference, each.title))
        state = f"{each.state} ({each.step})" if each.step else each.state
        rows.append([reveal(each.id), state, jobs, f"{end:%Y-%m-%d %H:%M}", *texts])
    return table.text(rows)


def render_history(records: Sequence[Record]) -> str:
    """Return a row for each decision. Texts of people are quoted, so that none can pass for another column."""
    rows = [["TIME (UTC)", "JOB", "DECISION", "RECORD", "BY", "ETHICS", "TITLE", "REASON"]]
    for each in records:
        subject = "(whole study)" if each.study else reveal(each.job)
        texts = _quote_all((each.by, each.ethics_reference, each.title, each.reason))
        rows.append([f"{each.time:%Y-%m-%d %H:%M}", subject, each.outcome, reveal(each.study or each.name), *texts])
    return table.text(rows)


def _quote_all(texts: Iterable[str | None]) -> list[str]:
    return [_quote(text, _MOST_STUDY_CHARACTERS) if text else "-" for text in texts]


def describe_decision(record: Record) -> str:
    """Return a record's decision, with the person and their reason."""
    who = f" by {_quote(record.by)}" if record.by else ""
    why = f"; reason: {_quote(record.reason, len(record.reason))}" if record.reason else ""
    return f"Decision: {record.outcome}{who}{why}"


def _quote(text: str, most: int = _MOST_NAME_CHARACTERS) -> str:
    rest = "…" if len(text) > most else ""
    return reveal(json.dumps(text[:most], ensure_ascii=False)) + rest


def _format_age(seconds: int) -> str:
    return f"{seconds} s" if seconds < 60 else seconds_text(seconds)  # a creation time has no fraction of a second


def _name_state(summary: Summary) -> str:
    state = summary.state
    is_approved = state.reason == ACCEPTED and state.decided is not None and state.decided.is_current
    word = "Approved" if is_approved else state.reason
    if state.must_stop:
        return f"{'Revoked' if state.is_revoked else word} (may still run)"
    if state.has_ended:
        return f"{word} (ended)"
    return word if state.is_confirmed else f"{word} (unconfirmed)"


def _describe_cost(summary: Summary, group: Sequence[StoredJob], policy: PolicySpec | None) -> str:
    if summary.cost is None:
        return "unknown" if summary.why_policy_unknown else "-"
    steps = {find_position(job): job for job in reversed(group)}
    if charges := [charge for job in steps.values() if (charge := sum_charges(job.spec, policy)) is not None]:
        return f"up to ε {shown(sum(charges))}"
    return "unknown" if summary.cost.epsilon is None else f"ε {shown(summary.cost.epsilon)}"


def _name_submitter(submitter: Submitter) -> str:
    if submitter.name is None:
        return "unknown"
    return f"{'verified' if submitter.is_verified else 'unverified'} {_quote(submitter.name)}"


def to_document(view: Any) -> dict[str, Any]:
    """Return a dataclass as plain values for JSON, with the names of its fields in camelCase."""
    return asdict(view, dict_factory=_name_fields)


def _name_fields(fields: list[tuple[str, Any]]) -> dict[str, Any]:
    return {to_camel(name): value.isoformat() if isinstance(value, datetime) else value for name, value in fields}
