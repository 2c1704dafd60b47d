"""One job as text for a site's administrator.  PURE"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence
from typing import Final

from fedjob.base.text.formatting import bytes_text
from fedjob.trust.approvals.review import Base

from ...base.text.formatting import plural
from ...base.text.reveal import split_lines
from ...trust.approvals.changes import ChangedFile, Changes, Precedent
from ...trust.approvals.cost import Cost
from ...trust.approvals.review import Code, Data, File, Input, Resources, Review, Variable
from ...trust.approvals.state import ACCEPTED, DENIED, NEEDS_APPROVAL, UNKNOWN, Decided, State, Submitter
from ...trust.approvals.study import Description
from ...trust.policy.budgets import rounded_up, shown
from ...trust.policy.explanation import Finding
from .page import Page
from .study_text import add_steps, add_terms

_SIGNS: Final = {"Kept": " ", "Removed": "-", "Added": "+"}
_PLAIN_WORD: Final = re.compile("[A-Za-z0-9_@%+=:,./-]+")
_MOST_DIFF_LINES: Final = 60
_MOST_MESSAGE_CHARACTERS: Final = 1000
_MOST_FILES: Final = 64  # of an assignment, so that each is listed
_MOST_REFERENCES: Final = 128  # the same for variables that read the site's objects
# Settings that have a row of their own, and routine ones. Any other appears under its path, even one added later.
_ONLY_ON_FULL_PAGE: Final = re.compile(
    r"server\.(address|name)|serverLostSeconds|restarts\.allowed|examples|workflow\.options\.features\[\d+\]|"
    r"trustDomain|job\.(name|namespace|uid)|site|sites|data|token|study\..+|workflow\.(type|rounds)"
    r"|trainer\.(image|command|env\[\d+\]|nodes|gpuType|resources\.(limits|requests)(\.\w+)?)"
    r"|privacy\.(secureAggregation|differential\.(unit|epsilon|delta))|base\.(name|revision|digest|size)"
    r"|inputs\[\d+\]"
)


def render_review(review: Review, columns: int, *, is_full: bool) -> str:
    """Return the page of a job, which ends with its digest. is_full: with its files, and with nothing shortened."""
    page = Page(columns, is_full)
    steps = review.steps or (review,)
    if is_full:
        _add_files(page, steps)  # first, so that the summary stays on the screen
    for step in steps:
        _add_step(page, step, has_study=step is steps[0])
    if review.steps:
        add_steps(page, review)
    page.add_heading(f"Digest {review.digest}")
    return "\n".join(page.lines)


def _add_step(page: Page, review: Review, *, has_study: bool) -> None:
    """Add a job. has_study: with the description of its study, which all steps share."""
    _add_job(page, review)
    _add_study(page, review.study if has_study else None)
    if review.why_single:
        page.add_row("Approval", f"only for this job: {review.why_single}")
    _add_findings(page, review)
    _add_changes(page, review.state.decided, review.changes)
    _add_precedent(page, review.precedent)
    _add_code(page, review.code, has_study=bool(review.study_approval and review.study_approval.is_pinned))
    _add_query(page, review.data.query if review.data else None)
    _add_base(page, review.base)
    _add_inputs(page, review.inputs)
    _add_access(page, review)
    _add_outbound(page, review)
    _add_cost(page, review)
    _add_settings(page, review)
    _add_omissions(page, review)
    if review.study_approval is not None:
        add_terms(page, review.study_approval)  # last, so that it is on the screen beside the question


def _add_files(page: Page, steps: Sequence[Review]) -> None:
    """Add each file once, although several steps have it."""
    files = dict.fromkeys(file for step in steps for file in step.code.files)
    for number, file in enumerate(files, 1):
        page.add_heading(f"File {number} of {len(files)}")
        page.add_row("Name", file.name)
        if len(steps) > 1:
            page.add_row("Jobs", ", ".join(step.job for step in steps if file in step.code.files))
        for line_number, line in enumerate(split_lines(file.text), 1):
            page.add_code(" ", line_number, line)


def _add_job(page: Page, review: Review) -> None:
    others = [site for site in review.sites if site != review.site]
    terms = review.study_approval
    page.add_heading(f"Job, {terms.step}" if terms and terms.step else "Job")
    page.add_row("Name", f"{review.job} of the hub {review.hub}")
    page.add_rows("State", list(_describe_state(page, review.state)))
    if review.outage:
        page.add_row("OUT OF DATE", review.outage)
    if review.earlier:
        page.add_row("EARLIER", f"the last approval of this study {review.earlier}")
    if review.why_policy_unknown:
        page.add_row("Policy", f"UNKNOWN: {review.why_policy_unknown}")
    page.add_row("Submitter", _describe_submitter(page, review.submitter))
    rounds = f"up to {plural(review.proposal.rounds, 'round')}" if review.proposal else plural(review.rounds, "round")
    page.add_row("Workflow", f"{review.workflow}, {rounds}")
    page.add_row("This site", review.site)
    page.add_row("Other sites", "".join(page.shorten(", ".join(others))) or "none")
    page.add_row("Server", _format_word(review.server_address))
    page.add_row("Received", f"{review.created:%Y-%m-%d %H:%M} UTC")
    page.add_row("SiteJob", review.site_job)


def _add_study(page: Page, study: Description | None) -> None:
    if study is None:
        return
    page.add_heading("Study, as its author describes it")
    page.add_row("Title", page.format_value(study.title))
    if study.purpose:
        page.add_row(
            "Purpose", "".join(page.shorten(json.dumps(study.purpose, ensure_ascii=False), _MOST_MESSAGE_CHARACTERS))
        )
    if study.ethics_reference:
        page.add_row("Ethics", page.format_value(study.ethics_reference))


def _describe_state(page: Page, state: State) -> Iterator[str]:
    yield _describe_verdict(page, state)
    if state.reason == DENIED and state.decided is not None and state.decided.reason:
        yield f"reason: {page.format_value(state.decided.reason)}"
    if state.must_stop:
        yield "it is no longer allowed, but its script MAY STILL RUN and send results"
    elif state.is_running:
        yield "its script is running"
    if state.has_ended:
        yield "the job has ended"
    if not state.is_confirmed:
        yield "the site's operator has not judged this version of the job yet"
    elif state.reason in (ACCEPTED, NEEDS_APPROVAL, DENIED) and _is_refusal(state.reason_if_undecided):
        yield f"the present policy does not allow it: {state.reason_if_undecided}"


def _describe_verdict(page: Page, state: State) -> str:
    rule = f" (rule {state.rule})" if state.rule else ""
    decided = state.decided
    if state.reason == NEEDS_APPROVAL:
        return f"not approved{rule}" if state.has_ended else f"waiting for approval{rule}"
    if state.reason == DENIED and decided is not None:
        return f"denied by {_name_person(page, decided)}"
    if state.reason == ACCEPTED and decided is not None and decided.is_current:
        return f"approved by {_name_person(page, decided)}{rule}"
    if state.reason == ACCEPTED:
        return f"accepted without an approval{rule}"
    if state.reason == UNKNOWN:
        return "unknown"
    message = "".join(page.shorten(state.message, _MOST_MESSAGE_CHARACTERS))
    return f"{state.reason}, which an approval cannot override: {message}"


def _is_refusal(reason: str) -> bool:
    return reason not in (ACCEPTED, NEEDS_APPROVAL, UNKNOWN)


def _name_person(page: Page, decided: Decided) -> str:
    return page.format_value(decided.by) if decided.by else "an unnamed person"


def _describe_submitter(page: Page, submitter: Submitter) -> str:
    # Our verdict comes first, so that no name can seem to continue it.
    if submitter.is_verified:
        return f"verified by a token of issuer {submitter.issuer}: {page.format_value(submitter.name)}"
    token = " (the job has a token, but no rule has verified it)" if submitter.has_token else ""
    if submitter.name is None:
        return f"UNKNOWN{token}: the hub names no submitter"
    return f"NOT VERIFIED{token}: the hub claims {page.format_value(submitter.name)}"


def _add_findings(page: Page, review: Review) -> None:
    """Add the policy's limits and rules. The summary has only those that refuse the job."""
    findings = review.findings
    if not page.is_full:
        is_refused = _is_refusal(review.state.reason_if_undecided)
        findings = tuple(each for each in findings if is_refused and each.result in ("Failed", "Error"))
    if not findings:
        return
    page.add_heading("Policy")
    selected = page.select(findings, 10)
    for finding in selected:
        page.add_rows(finding.result, ["".join(page.shorten(line)) for line in _describe_finding(finding)])
    if len(selected) < len(findings):
        page.add_row("", f"[{len(findings) - len(selected)} more not shown]")


def _describe_finding(finding: Finding) -> Iterator[str]:
    yield finding.subject
    yield from (f"- {reason}" for reason in finding.reasons)
    for check in finding.checks:
        yield "; ".join([f"- {check.result.lower()}: {check.subject}", *check.reasons])


def _add_changes(page: Page, decided: Decided | None, changes: Changes | None) -> None:
    if decided is None or decided.is_current:
        return
    page.add_heading(f"Changes since the {decided.decision.lower()} version")
    page.add_row(f"{decided.decision} by", _name_person(page, decided))
    if decided.reason:
        page.add_row("Reason", page.format_value(decided.reason))
    if changes is None:
        page.add_row("Changes", "UNKNOWN, as the site has no copy of that version; review the whole job")
        return
    _add_differences(page, changes)


def _add_precedent(page: Page, precedent: Precedent | None) -> None:
    if precedent is None:
        return
    page.add_heading("Differences from the last approved job")
    page.add_row("Job", f"{precedent.job}, received {precedent.created:%Y-%m-%d %H:%M} UTC")
    _add_differences(page, precedent.changes)


def _add_differences(page: Page, changes: Changes) -> None:
    settings = [
        f"{each.path}: {_format_setting(page, each.before)} -> {_format_setting(page, each.after)}"
        for each in changes.settings
    ]
    page.add_rows("Settings", settings or ["unchanged"])
    if changes.program:
        caveat = "; the contents of images are not compared" if "image" in changes.program else ""
        page.add_row("Program", f"differs in its {' and '.join(changes.program)}{caveat}")
    else:
        page.add_row("Files", "unchanged; the contents of images are not compared")
    lines_left = _MOST_DIFF_LINES
    for file in changes.files:
        lines_left -= _add_changed_file(page, file, lines_left)


def _format_setting(page: Page, value: object) -> str:
    return "not set" if value is None else page.format_value(value)


def _add_changed_file(page: Page, file: ChangedFile, most_lines: int) -> int:
    """Add the differences of a file, and return the number of lines that are shown."""
    if file.lines is None:
        page.add_row(f"{file.change} file", f"{file.name}: too long to compare; read the whole file")
        return 0
    page.add_row(f"{file.change} file", file.name)
    lines = page.select(file.lines, most_lines)
    for line in lines:
        page.add_code(_SIGNS[line.change], line.number, line.text)
    if len(lines) < len(file.lines):
        page.add_row("", f"[{plural(len(file.lines) - len(lines), 'more line')} not shown]")
    return len(lines)


def _add_code(page: Page, code: Code, *, has_study: bool) -> None:
    page.add_heading("Code")
    if code.is_pinned:
        name, _, image_digest = code.image.partition("@")
        page.add_row("Image", f"{_format_word(name)}, pinned by the digest")
        page.add_text(image_digest)  # beside a label, it would not fit on a line
    else:
        page.add_row("Image", _format_word(code.image))
        unless = " unless you approve the whole study" if has_study else ""
        page.add_row(
            "", f"NOT PINNED{unless}: anyone who may push this tag can change what runs, without a new approval"
        )
    page.add_row("Packages", "those of the image, which this command does not inspect; fedjob installs no others")
    command = " ".join(map(_format_word, code.command))
    page.add_row("Command", "".join(page.shorten(command, _MOST_MESSAGE_CHARACTERS)))
    files = [f"{file.name} ({plural(file.lines, 'line')})" for file in code.files]
    page.add_rows("Files", files or ["none; the code is in the image"], _MOST_FILES)
    warnings = [
        f"{file.name} has {plural(file.hidden_characters, 'invisible or control character')}, shown as <U+...>"
        for file in code.files
        if file.hidden_characters
    ]
    page.add_rows("WARNING", warnings, _MOST_FILES)
    values = [f"{each.name}={page.format_value(each.value)}" for each in code.variables if each.value is not None]
    page.add_rows("Environment", values)


def _format_word(word: str) -> str:
    """Return an argument, in quotes unless it is plain."""
    return word if _PLAIN_WORD.fullmatch(word) else json.dumps(word, ensure_ascii=False)


def _add_query(page: Page, query: File | None) -> None:
    """Add the whole query even to the summary, as it decides which records the script gets."""
    if query is None:
        return
    page.add_heading("Query, which the site runs on its database")
    for line_number, line in enumerate(split_lines(query.text), 1):
        page.add_code(" ", line_number, line)
    if query.hidden_characters:
        hidden = plural(query.hidden_characters, "invisible or control character")
        page.add_row("WARNING", f"the query has {hidden}, shown as <U+...>")


def _add_base(page: Page, base: Base | None) -> None:
    if base is None:
        return
    page.add_heading("Base model")
    revision = f", revision {base.revision}" if base.revision else ""
    page.add_row("Name", f"NOT VERIFIED: the hub claims {base.name}{revision}" if base.name else "none given")
    page.add_row("Size", f"{bytes_text(base.size_bytes)}, {base.source}")
    page.add_row("Files", "weights, configuration and tokenizer, verified against the digest")
    page.add_text(base.digest)


def _add_inputs(page: Page, inputs: Sequence[Input]) -> None:
    if not inputs:
        return
    page.add_heading("Inputs, which come from the hub")
    for each in inputs:
        page.add_row("Input", f"{each.name}: NOT VERIFIED: the hub claims the results of the job {each.job}")
        if each.digest and each.size_bytes:
            page.add_row("Size", f"{bytes_text(each.size_bytes)}, verified against the digest")
            page.add_text(each.digest)
    page.add_text("An input has statistics, tables or weights. No approval fixes them; the audit log has their digest.")


def _add_access(page: Page, review: Review) -> None:
    variables = review.code.variables
    secrets = [_describe_reference(each) for each in variables if each.secret]
    config_maps = [_describe_reference(each) for each in variables if each.config_map]
    page.add_heading("What the code can use")
    page.add_row("Data", _describe_data(review.data, is_policy_known=not review.why_policy_unknown))
    if review.declared_records is not None:
        page.add_row(
            "Records", f"{review.declared_records:,} according to the job, which sets its noise by that number"
        )
    page.add_rows("Secrets", secrets or ["none"], _MOST_REFERENCES)
    page.add_rows("ConfigMaps", config_maps, _MOST_REFERENCES)
    page.add_row("Resources", _describe_resources(review.resources))


def _describe_reference(variable: Variable) -> str:
    return f"{variable.secret or variable.config_map}, key {variable.key}, as {variable.name}"


def _describe_data(data: Data | None, *, is_policy_known: bool) -> str:
    if data is None:
        return "none of the site's data volumes"
    version = f", version {data.version}" if data.version else ""
    if data.database is not None:
        return f"{data.name}{version}: only the result of the query, from {data.database}"
    if data.claim is None:
        return f"{data.name}, which the policy does not have" if is_policy_known else data.name
    folder = f"folder {data.sub_path} of " if data.sub_path else ""
    access = "WRITABLE" if data.is_writable else "read-only"
    volume = data.folder or f"the volume claim {data.claim}"
    return f"{data.name}{version}: {folder}{volume}, {access}"


def _describe_resources(resources: Resources) -> str:
    limits = ", ".join(f"{name} {amount}" for name, amount in resources.limits.items())
    requests = ", ".join(f"{name} {amount}" for name, amount in resources.requests.items())
    parts = [
        "1 pod" if resources.pods == 1 else f"{resources.pods} pods, each",
        f"limited to {limits}" if limits else "without limits",
    ]
    if requests:
        parts.append(f"(requests: {requests})")
    if resources.gpu_type:
        parts.append(f"on GPUs of type {resources.gpu_type}")
    return " ".join(parts)


def _add_outbound(page: Page, review: Review) -> None:
    page.add_heading("What leaves the site")
    for statement in review.outbound.statements:
        page.add_row(statement.subject, statement.text)
    if review.outbound.columns:
        page.add_row("Columns", page.format_value(review.outbound.columns))
    page.add_text("A script can bypass these protections, so approve only code that you trust.")


def _add_cost(page: Page, review: Review) -> None:
    page.add_heading("Privacy budget")
    cost = review.cost
    if cost is None and review.why_policy_unknown:
        page.add_row("Budget", "UNKNOWN without the site's policy")
        return
    if cost is None:
        page.add_row("Budget", "none; the site does not limit the total ε of jobs on this data")
        return
    size = "UNKNOWN size" if cost.limit is None else f"ε {cost.limit:g} at δ {cost.delta:g}"
    page.add_row("Budget", f"{cost.budget}: {size}")
    page.add_row("Spent", _describe_spending(cost.spent, cost.limit))
    if not review.outbound.is_noised:
        page.add_row("This job", "unbounded, as it has no differential privacy")
        return
    if review.proposal and review.proposal.charge is not None:
        page.add_row("This study", f"at most ε {shown(review.proposal.charge)}; each job is charged when it starts")
        return
    epsilon = "UNKNOWN" if cost.epsilon is None else f"ε {shown(cost.epsilon)}"
    if cost.is_charged:
        page.add_row("This job", f"{epsilon}, already charged")
        return
    page.add_row("This job", f"{epsilon}, charged in full before its script starts, and never refunded")
    page.add_row("With this job", _describe_total(cost))
    uncharged = [
        f"{each.job}, ε {shown(each.epsilon)}: accepted, and charged when its script starts"
        for each in review.uncharged_jobs
    ]
    page.add_rows("NOT INCLUDED", uncharged)


def _describe_total(cost: Cost) -> str:
    text = _describe_spending(cost.total, cost.limit)
    if cost.total is not None and cost.spent:
        return f"{text} (the ε of several jobs is less than their sum)"
    return text


def _describe_spending(epsilon: float | None, limit: float | None) -> str:
    if epsilon is None:
        return "UNKNOWN: the site's operator has not reported it"
    if limit is None:
        return f"ε {shown(epsilon)}"
    if epsilon > limit:
        return f"ε {shown(epsilon)}, which EXCEEDS the budget"
    return f"ε {shown(epsilon)}, which leaves {max(limit - rounded_up(epsilon), 0):.6g}"


def _add_settings(page: Page, review: Review) -> None:
    settings = review.settings
    if not page.is_full:
        settings = tuple(
            each for each in settings if not each.is_default and not _ONLY_ON_FULL_PAGE.fullmatch(each.path)
        )
    if not settings:
        return
    page.add_heading("All settings" if page.is_full else "Other settings")
    selected = page.select(settings, 30)
    for setting in selected:
        page.add_text(f"{setting.path}: {page.format_value(setting.value)}")
    if len(selected) < len(settings):
        page.add_text(f"[{len(settings) - len(selected):,} more not shown]")


def _add_omissions(page: Page, review: Review) -> None:
    if page.is_full:
        return
    missing = ["the text of the files"] if review.code.files else []
    if page.is_shortened:
        missing.append("the rest of what is shortened above")
    missing.append("all other settings")
    page.add_heading("Not shown")
    page.add_text(f"Add --full to see {', '.join(missing)}, and the result of each rule.")
