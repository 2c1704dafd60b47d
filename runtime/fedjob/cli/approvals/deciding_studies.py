"""`fedjob approve` and `fedjob deny` for all jobs of a study."""

from __future__ import annotations

from ...base.terminal import say
from ...base.text.formatting import names_text, plural, seconds_text
from ...cluster.errors import EXIT_TIMEOUT
from ...cluster.sites import studies
from ...cluster.sites.site import Site, await_stop, await_verdict, find_job
from ...trust.approvals.proposal import Terms
from ...trust.approvals.review import Review
from ...trust.approvals.stored import StoredJob
from . import showing
from .request import Request, confirm


def find_proposal(request: Request) -> tuple[StoredJob, Review, Terms] | None:
    """Return the waiting study that a request means. With a job's own digest, a request means only that job."""

    async def read(site: Site) -> tuple[StoredJob, Review, Terms] | None:
        job = await find_job(site, request.name, request.digest)
        if not job.has_scope:
            return None
        await await_verdict(site, job, studies.OPERATOR_SECONDS)  # it may just have arrived
        job, shown = await showing.read_review(site, name=job.name)
        terms = shown.proposal
        return (job, shown, terms) if terms and request.digest in (None, terms.digest) else None

    return request.place.run(read, decides=True)


def approve(request: Request, job: StoredJob, shown: Review, terms: Terms) -> int:
    """Approve a study, and return the exit code. Raises AnswerError."""
    covered = [step.proposal or terms for step in shown.steps or (shown,)]
    jobs = plural(sum(each.max_jobs for each in covered), "job")
    extent = f"up to {jobs} until {max(each.until for each in covered):%Y-%m-%d}"
    if request.digest is None:
        _show(request, shown, "approve")
        confirm(f"Approve the study, {extent}, at site {shown.site}? The hub is told your user name.", "approved")

    async def work(site: Site) -> tuple[str, bool]:
        approval = await studies.approve(site, job, str(terms.digest), await site.look_up_user())
        return approval.id, await studies.await_first_job(site, approval.id, request.timeout_seconds)

    study, is_applied = request.place.run(work, decides=True)
    _report(request, f"approved {study} for {extent}", decision="Approved", study=study, isRecorded=True)
    say(f"to withdraw the approval: {request.place.write_command('deny', study)} --reason TEXT", err=True)
    if not is_applied:
        waited = seconds_text(request.timeout_seconds)
        say(f"the site's operator has accepted none of its jobs within {waited}; check that it runs", err=True)
    return 0 if is_applied else EXIT_TIMEOUT


def deny(request: Request, job: StoredJob, shown: Review, terms: Terms, reason: str) -> int:
    """Deny the waiting jobs of a study, and return the exit code. Raises AnswerError."""
    if request.digest is None:
        _show(request, shown, "deny")
        waiting = plural(len(terms.waiting), "waiting job")
        confirm(f"Deny the study's {waiting}? The hub is told the reason and your user name.", "denied")

    async def work(site: Site) -> list[StoredJob]:
        return await studies.deny(site, job, str(terms.digest), await site.look_up_user(), reason)

    denied = [each.job for each in request.place.run(work, decides=True)]
    _report(request, f"denied {names_text(denied)}", decision="Denied", jobs=denied, isRecorded=True)
    return 0


def withdraw(request: Request, terms: Terms, reason: str, *, asks: bool) -> int:
    """Withdraw the approval of a study, and return the exit code."""
    if asks:
        showing.print_terms(terms, err=True)
        confirm(
            "Withdraw all its versions, and stop their jobs? The hub is told the reason and your user name.",
            "withdrawn",
        )

    async def work(site: Site) -> str:
        """Return why a script of the study may still run, "" if the operator reports none."""
        result = await studies.withdraw(site, terms.id, await site.look_up_user(), reason)
        text = _describe_withdrawal(terms.id, result)
        _report(request, text, decision="Withdrawn", study=terms.id, isRecorded=result.is_recorded)
        remedy = await studies.enforce_withdrawal(site)
        if remedy:
            say(f"warning: the study's jobs may still run, and send results; to end them, {remedy}", err=True)
        elif remedy is not None:
            say("stopping the study's scripts without the site's operator", err=True)
        if remedy is not None and await studies.await_withdrawal(site, request.timeout_seconds):
            return "the site's operator has not answered; check that it runs"
        stopping = await await_stop(site, request.timeout_seconds)
        return explain_unfinished_stop(request, [job.job for job in stopping]) if stopping else ""

    if problem := request.place.run(work, decides=True):
        say(problem, err=True)
        return EXIT_TIMEOUT
    proviso = "an update that a script was sending may still arrive, and the audit log lists it"
    say(f"the site's operator has applied the withdrawal; {proviso}", err=True)
    return 0


def _describe_withdrawal(study: str, result: studies.WithdrawalResult) -> str:
    if result.denied:
        return f"{study} was already withdrawn; denied the jobs that were approved since: {names_text(result.denied)}"
    if not result.is_recorded:
        return f"{study} is already withdrawn, so your reason was not recorded"
    return f"withdrew {study} and any other version of the study; its unfinished jobs wait for a new approval"


def explain_unfinished_stop(request: Request, jobs: list[str]) -> str:
    """Return the message for jobs whose pods have outlasted the command's wait."""
    return (
        f"the site's operator is still stopping {names_text(jobs)} after {seconds_text(request.timeout_seconds)}; "
        "a node may be pulling an image or may not respond, so check again with: "
        f"{request.place.write_command('approvals', '--all')}"
    )


def _show(request: Request, shown: Review, command: str) -> None:
    showing.print_review(shown, is_full=request.is_full, err=True)
    say(f"\nTo {command} only this job, answer no, and add --digest with the digest above.", err=True)


def _report(request: Request, text: str, **document: object) -> None:
    if request.output == "json":
        showing.print_json(document)
    say(text, err=request.output == "json")
