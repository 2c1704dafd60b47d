"""`fedjob approve` and `fedjob deny`: show, ask, record the decision, and report the operator's verdict.

The question is asked between two connections, as a person may read for longer than a connection or a token lasts.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final, Literal

from ...base.terminal import say
from ...base.text.formatting import seconds_text
from ...base.text.sanitize import one_line
from ...cluster.errors import EXIT_CLUSTER, EXIT_TIMEOUT, ApiFailure, ClusterError, Unreachable
from ...cluster.sites.site import Site, await_stop, await_verdict, enforce_denial, find_job, record, reread_job
from ...trust.approvals import answers
from ...trust.approvals.review import Review, Summary, summarize
from ...trust.approvals.state import ACCEPTED, DENIED, NEEDS_APPROVAL, State
from ...trust.approvals.stored import StoredJob, UnreadableError
from ..cluster.runner import refuse
from . import deciding_studies, showing
from .list_text import to_document
from .request import Request, confirm

EXIT_REFUSED: Final = 1
_MOST_MESSAGE_BYTES: Final = 1000
_STOP_SECONDS: Final = 2  # that the operator gets to stop a denied job itself

Decision = Literal["Approved", "Denied"]
# From a job, its state and the user's name.
BuildPatch = Callable[[StoredJob, State, str | None], answers.Patch | None]


@dataclass(frozen=True)
class Outcome:
    """The result of a command.

    digest: that the decision is for. is_recorded: this command has changed the SiteJob.
    was_running, had_ended: before the decision. summary: of the job afterwards; None if its SiteJob is gone.
    study_in_force: the ID of an approval of the job's study that has not ended.
    """

    job: str
    decision: Decision
    digest: str
    is_recorded: bool
    was_running: bool
    had_ended: bool
    summary: Summary | None
    study_in_force: str | None


def approve(request: Request, *, lifts_denial: bool) -> int:
    """Approve a job, and return the exit code. lifts_denial: as the option says; a question can allow it too."""
    try:
        if proposed := deciding_studies.find_proposal(request):
            return deciding_studies.approve(request, *proposed)
        outcome = _approve(request, lifts_denial=lifts_denial)
    except answers.JobRefusedError as e:
        why = one_line(str(e), _MOST_MESSAGE_BYTES)
        refuse(f"nothing was approved, as an approval cannot override the site's policy: {why}", EXIT_REFUSED)
    except answers.JobEndedError:
        refuse(f"nothing was approved: {request.name} has ended", EXIT_CLUSTER)
    except answers.JobDeniedError:
        how = "add --lift-denial" if request.digest else "run this command again"
        refuse(f"nothing was approved: {request.name} has been denied; to lift the denial, {how}", EXIT_CLUSTER)
    except answers.StudyEndedError:
        how = "add --lift-denial" if request.digest else "run this command again"
        refuse(f"nothing was approved: the study's approval has ended; to approve the job anyway, {how}", EXIT_CLUSTER)
    except answers.AlreadyDecidedError as e:
        refuse(f"nothing was approved: {one_line(str(e), _MOST_MESSAGE_BYTES)}", EXIT_CLUSTER)
    except answers.JobChangedError:
        refuse(f"nothing was approved: {_explain_change(request)}", EXIT_CLUSTER)
    return _report(request, outcome)


def _approve(request: Request, *, lifts_denial: bool) -> Outcome:
    if request.digest is not None:
        digest = request.digest

        def approve_named(job: StoredJob, state: State, by: str | None) -> answers.Patch | None:
            return answers.approve(job, state, digest, by, lifts_denial=lifts_denial)

        return _decide(request, None, "Approved", approve_named)

    shown_job, shown = _read(request)
    is_needed = answers.needs_approval(shown.state)
    if is_needed:
        action = "Lift the denial and approve" if shown.state.is_denied else "Approve"
        _ask(request, shown, f"{action} {shown.job} at site {shown.site}? The hub is told your user name.", "approved")

    def approve_shown(job: StoredJob, state: State, by: str | None) -> answers.Patch | None:
        if state.study_ended != shown.state.study_ended:
            raise answers.StudyEndedError
        has_seen_denial = state.decided == shown.state.decided
        patch = answers.approve(job, state, shown.digest, by, lifts_denial=has_seen_denial)
        if patch is not None and not is_needed:
            raise answers.JobChangedError  # it has begun to wait since, and the user was not asked
        return patch

    return _decide(request, shown_job, "Approved", approve_shown)


def deny(request: Request, reason: str, *, asks: bool) -> int:
    """Deny a job or a study, and return the exit code. asks: show it, and ask first."""
    if terms := showing.find_study(request.place, request.name):
        return deciding_studies.withdraw(request, terms, reason, asks=asks)
    try:
        if (asks or request.digest) and (proposed := deciding_studies.find_proposal(request)):
            return deciding_studies.deny(request, *proposed, reason)
        outcome = _deny(request, reason, asks=asks)
    except answers.AlreadyDecidedError as e:
        refuse(f"nothing was denied: {one_line(str(e), _MOST_MESSAGE_BYTES)}", EXIT_CLUSTER)
    except answers.JobChangedError:
        refuse(f"nothing was denied: {_explain_change(request)}; to deny it unseen, use only --yes", EXIT_CLUSTER)
    code = _report(request, outcome)
    if outcome.study_in_force:
        withdrawal = f"{request.place.write_command('deny', outcome.study_in_force)} --reason TEXT"
        note = "the approval of its study stays in force, and can cover this job if it is submitted again"
        say(f"{note}; to withdraw it: {withdrawal}", err=True)
    return code


def _deny(request: Request, reason: str, *, asks: bool) -> Outcome:
    shown_job = None
    digest = request.digest
    if asks:
        shown_job, shown = _read(request)
        digest = shown.digest
        if answers.needs_denial(shown.state):
            action = "Stop and deny" if shown.state.is_running else "Deny"
            told = "The hub is told the reason and your user name."
            _ask(request, shown, f"{action} {shown.job} at site {shown.site}? {told}", "denied")

    def deny_job(job: StoredJob, state: State, by: str | None) -> answers.Patch | None:
        return answers.deny(job, state, digest or job.digest, by, reason)

    return _decide(request, shown_job, "Denied", deny_job)


def _explain_change(request: Request) -> str:
    again = request.place.write_command("approvals", request.name)
    return f"{request.name} has changed since that review, and has another digest; review it again with: {again}"


def _read(request: Request) -> tuple[StoredJob, Review]:
    return request.place.run(partial(showing.read_review, name=request.name), decides=True)


def _ask(request: Request, shown: Review, question: str, participle: str) -> None:
    """Show a job beside the question, on stderr. Exit unless the answer is yes."""
    showing.print_review(shown, is_full=request.is_full, err=True)
    confirm(question, participle)


def _decide(request: Request, shown_job: StoredJob | None, decision: Decision, build_patch: BuildPatch) -> Outcome:
    """Record a decision on the SiteJob that was shown, or else on the named one. Raises AnswerError."""

    async def work(site: Site) -> Outcome:
        job = shown_job or await find_job(site, request.name, request.digest)
        try:
            return await _record_and_wait(site, job, decision, build_patch, request.timeout_seconds)
        except UnreadableError as e:
            raise ClusterError(f"cannot read the SiteJob {job.name}: {e}") from None

    return request.place.run(work, decides=True)


async def _record_and_wait(
    site: Site, job: StoredJob, decision: Decision, build_patch: BuildPatch, timeout_seconds: int
) -> Outcome:
    by = await site.look_up_user()
    policy = await site.get_policy()
    study_in_force = (await site.read_studies()).find_in_force(job, site.read_time()) if job.has_scope else None

    def summarize_now(current: StoredJob) -> Summary:
        return summarize(current, policy, site.read_time())

    stored, is_recorded = await record(site, job, lambda each: build_patch(each, summarize_now(each).state, by))
    if is_recorded and by is None:
        say("the decision is recorded without your name: the cluster does not answer `kubectl auth whoami`", err=True)
    before = summarize_now(stored).state
    first_seconds = min(timeout_seconds, _STOP_SECONDS)
    judged = await _await_operator(site, stored, first_seconds)
    if judged is not None:
        await _enforce(site, judged)
        judged = await _await_operator(site, judged, timeout_seconds - first_seconds)
    summary = None if judged is None else summarize_now(judged)
    return Outcome(
        stored.job, decision, stored.digest, is_recorded, before.is_running, before.has_ended, summary, study_in_force
    )


async def _await_operator(site: Site, job: StoredJob, seconds: int) -> StoredJob | None:
    """Return a SiteJob once the operator has judged it and ended a script that may not run, or after a wait."""
    try:
        judged = await await_verdict(site, job, seconds)
        if judged is None or not judged.is_stopping:
            return judged
        await await_stop(site, seconds, judged.name)
        return await reread_job(site, judged)
    except ApiFailure, Unreachable:
        return job  # the decision stands, which an error would hide


async def _enforce(site: Site, job: StoredJob) -> None:
    remedy = await enforce_denial(site, job)
    if remedy:
        say(f"warning: the job still runs, and can send results; to end it, {remedy}", err=True)
    elif remedy is not None:
        say("stopping the job's script without the site's operator", err=True)


def _report(request: Request, outcome: Outcome) -> int:
    """Print what was recorded and what the operator has decided. Return the exit code."""
    verdict, code = _describe_verdict(request, outcome)
    if request.output == "json":
        showing.print_json(to_document(outcome))
    say(_describe_record(outcome), err=request.output == "json")
    say(verdict, err=request.output == "json" or code != 0)
    return code


def _describe_record(outcome: Outcome) -> str:
    participle = outcome.decision.lower()
    if outcome.is_recorded:
        return f"{participle} {outcome.job} with digest {outcome.digest}"
    decided = outcome.summary.state.decided if outcome.summary else None
    if decided is not None and decided.is_current:
        text = f"{outcome.job} is already {participle}; nothing was changed"
        dropped = ", and your reason was not recorded" if outcome.decision == "Denied" else ""
        return f"{text}{dropped}: {one_line(answers.explain_earlier(decided), _MOST_MESSAGE_BYTES)}"
    return f"{outcome.job} needs no approval under the site's policy; nothing was changed"


def _describe_verdict(request: Request, outcome: Outcome) -> tuple[str, int]:
    """Return the operator's verdict as a line, and the exit code."""
    summary = outcome.summary
    if summary is None:
        # A site in another cluster keeps the SiteJob of an ended job only for its denial.
        is_expected = outcome.had_ended and outcome.decision == "Approved"
        gone = "the job's SiteJob is gone, and with it the decision; if the job returns, the policy judges it again"
        return gone, 0 if is_expected else EXIT_CLUSTER
    state = summary.state
    if not state.is_confirmed:
        waited = seconds_text(request.timeout_seconds)
        return f"the site's operator has not answered within {waited}; check that it runs", EXIT_TIMEOUT

    message = one_line(state.message, _MOST_MESSAGE_BYTES)
    if outcome.decision == "Denied" and state.is_stopping:
        return deciding_studies.explain_unfinished_stop(request, [outcome.job]), EXIT_TIMEOUT
    if outcome.decision == "Denied" and state.reason == DENIED:
        action = "stops the job's script" if outcome.was_running else "refuses the job"
        return f"the site's operator {action}, and tells the hub: {message}", 0
    if summary.digest != outcome.digest:
        again = request.place.write_command("approvals", summary.site_job)
        return (
            f"the job has changed since, and its state is {state.reason}; review it again with: {again}",
            EXIT_CLUSTER,
        )
    if outcome.decision == "Approved" and state.reason == ACCEPTED:
        return f"the site's operator accepts the job: {message}{_describe_proviso(summary)}", 0
    if outcome.decision == "Denied" or state.reason in (NEEDS_APPROVAL, DENIED):
        return f"the decision is not in force; the site's operator reports {state.reason}: {message}", EXIT_CLUSTER
    return f"the site's operator refuses the job despite the approval: {state.reason}: {message}", EXIT_REFUSED


def _describe_proviso(summary: Summary) -> str:
    """Return what may still keep an accepted job from running, "" if nothing does."""
    if summary.state.has_ended:
        return "; the job has ended, so it runs only if its author resumes it"
    if summary.cost is not None and not summary.cost.is_charged:
        return "; this reserves no privacy budget, so the job is refused if others spend too much before it starts"
    return ""
