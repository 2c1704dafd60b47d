"""The pages of a site: its inbox, a job, and the decisions on it."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import logging
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Final

from aiohttp import web

from fedjob.api.limits import DENIAL_REASON
from fedjob.cluster.errors import ApiFailure, ClusterError
from fedjob.cluster.sites import records, studies
from fedjob.cluster.sites.site import await_verdict, enforce_denial, record
from fedjob.trust.approvals import answers, proposal, sent
from fedjob.trust.approvals.proposal import Terms
from fedjob.trust.approvals.register import Register
from fedjob.trust.approvals.review import Summary, review, summarize
from fedjob.trust.approvals.state import State, read_decision
from fedjob.trust.approvals.stored import StoredJob, StoredPolicy, UnreadableError

from . import inbox
from .audit_page import AuditPage
from .history_pages import HistoryPages
from .paging import Page, read_search, select_page
from .problems import Problem, not_found
from .server import Route, Visit
from .site_source import SiteSource

log = logging.getLogger(__name__)

_NAME: Final = "{name:[a-z0-9][a-z0-9.-]{0,252}}"
_JOB: Final = f"inbox/{_NAME}"
_STUDY: Final = f"inbox/studies/{_NAME}"
_VERDICT_SECONDS: Final = 3.0


@dataclass(frozen=True)
class Row:
    """A job in the inbox. summary: None if this version cannot read the job.

    study_jobs: the number of waiting jobs that it stands for, if its study can be approved at once.
    is_withdrawn: whether the site has withdrawn an approval of one of these.
    """

    job: StoredJob
    summary: Summary | None
    study_jobs: int = 0
    is_withdrawn: bool = False


class _InvalidReasonError(ValueError):
    """The reason for a denial cannot be sent as it is."""


@dataclass(frozen=True)
class SitePages:
    """The handlers of one site."""

    source: SiteSource

    @cached_property
    def _audit(self) -> AuditPage:
        return AuditPage(self.source.site)

    def list_routes(self) -> list[Route]:
        """Return the routes of all pages of the site."""
        audit = self._audit
        history = HistoryPages(self.source, audit)
        return [
            Route("GET", "inbox", self._show_inbox, "Inbox"),
            Route("GET", _JOB, self._show_job),
            Route("POST", _JOB, self._decide),
            Route("GET", _STUDY, self._show_study),
            Route("POST", _STUDY, self._withdraw),
            Route("GET", "history", history.show_list, "History"),
            Route("GET", f"history/{_NAME}", history.show_record),
            Route("GET", "audit", audit.show, "Audit log"),
            Route("GET", "audit/download", audit.download),
        ]

    async def _show_inbox(self, visit: Visit) -> web.Response:
        query = visit.request.query
        search = read_search(query)
        policy = await self.source.site.get_policy()
        all_entries = list(await self.source.list_entries())
        sections = inbox.sort_into_sections(all_entries, search)
        register = await self.source.site.read_studies()
        now = self.source.site.read_time()
        waiting = [entry.job for entry in sections["waiting"]]
        groups = await asyncio.to_thread(proposal.group_by_study, waiting, policy.spec, register, now)
        matching = [entry.job for entries in sections.values() for entry in entries]
        followers = {job.name for _, *others in groups.values() for job in others}
        sections["waiting"] = [entry for entry in sections["waiting"] if entry.job.name not in followers]

        pages = {}
        for section, entries in sections.items():
            page = select_page(entries, query, section)
            rows = [
                self._describe_row(each.job, policy, groups.get(each.job.name, ()), register) for each in page.items
            ]
            pages[section] = Page(rows, page.first, page.total, page.previous, page.following)
        found = await self._find_studies(search, matching, register, policy)
        return visit.show(
            "inbox",
            studies=[each for each in found if each.state == "Approved"],
            ended=select_page([each for each in found if each.state != "Approved"], query, "ended"),
            pages=pages,
            search=search,
            policy=policy,
            may_run=sum(entry.job.may_run for entry in all_entries if not entry.job.is_remote),
            link=inbox.describe_link(policy),
            budgets=inbox.list_budgets(policy),
        )

    async def _find_studies(
        self, search: str, jobs: Sequence[StoredJob], register: Register, policy: StoredPolicy
    ) -> list[Terms]:
        """Return the approvals in the register, or all those that match a search or belong to the jobs that do."""
        site = self.source.site
        approvals = list(register.approvals)
        if search:
            of_jobs = {each.id for job in jobs for each in register.list_for(job)}
            approvals = [each for each in approvals if each.id in of_jobs or each.matches(search)]
            recorded = [each for each in (await site.read_history()).records if each.matches(search)]
            approvals += await records.read_dropped(site, recorded, register)
        return await asyncio.to_thread(proposal.describe_all, approvals, register, policy.spec, site.read_time())

    def _describe_row(
        self, job: StoredJob, policy: StoredPolicy, study: Sequence[StoredJob], register: Register
    ) -> Row:
        try:
            summary = summarize(job, policy, self.source.site.read_time(), register)
            return Row(job, summary, len(study), any(map(register.is_withdrawn, study)))
        except UnreadableError:
            return Row(job, None)

    async def _show_job(self, visit: Visit, error: str = "", overtaken: str = "") -> web.Response:
        """Show a job. error: about the reason in the form that was sent. overtaken: the decision that came first."""
        site = self.source.site
        try:
            job = await self._find_job(visit)
        except Problem as e:
            if e.status != 404:
                raise
            return await HistoryPages(self.source, self._audit).show_record(visit)  # the hub may have deleted it
        policy = await site.get_policy()
        others = [entry.job for entry in await self.source.list_entries()]
        earlier = [] if visit.is_refresh else await records.read_earlier(site, job)
        register = await site.read_studies() if job.study_title else None
        found = await asyncio.to_thread(review, job, policy, site.read_time(), others, earlier, register)
        # Repeated with every refresh, so that the page shows whether the script could be stopped.
        stop_remedy = await enforce_denial(site, job)
        if found.state.is_revoked and policy.outage and register and register.is_withdrawn(job):
            stop_remedy = await site.stop_script(job)
        now = site.read_time()
        reading = None
        if job.has_started:
            reading = await self._audit.find_sent(lambda logs: sent.sum_for_job(logs, job, register, now))
        return visit.show(
            "job",
            _choose_status(error, overtaken),
            has_started=job.has_started,
            job_uid=job.uid,
            reading=reading,
            overtaken=overtaken,
            job=found,
            record=None,
            stop_remedy=stop_remedy,
            seen_decision=_identify_decision(found.state),
            can_approve=answers.can_approve(found.state),
            can_deny=answers.can_deny(found.state),
            most_reason_characters=DENIAL_REASON.value,
            reason=visit.form.get("reason", ""),
            error=error,
        )

    async def _find_job(self, visit: Visit) -> StoredJob:
        found = [job async for job in self.source.site.list_jobs(visit.request.match_info["name"])]
        if not found or found[0].is_remote:
            raise not_found()
        try:
            found[0].spec  # noqa: B018 - raises
        except UnreadableError as e:
            advice = "It needs a newer version of fedjob. Ask the site's administrator to upgrade the console."
            raise Problem(409, "The console cannot read this job", advice, str(e)) from None
        return found[0]

    async def _decide(self, visit: Visit) -> web.Response:
        site = self.source.site
        job = await self._find_job(visit)
        policy = await site.get_policy()

        def build_patch(current: StoredJob) -> answers.Patch | None:
            return _build_patch(visit, current, summarize(current, policy, site.read_time()).state)

        try:
            if "study" in visit.form:
                return await self._decide_on_study(visit, job)
            stored, is_recorded = await record(site, job, build_patch)
        except _InvalidReasonError as e:
            return await self._show_job(visit, str(e))
        except answers.AlreadyDecidedError as e:
            return await self._show_job(visit, overtaken=str(e))
        except answers.AnswerError as e:
            raise _describe_refusal(e, job) from None
        if is_recorded:
            facts = {"job": job.job, "decision": visit.form["decision"], "person": visit.person.name}
            log.info("recorded a decision", extra={**facts, "digest": stored.digest})
        with contextlib.suppress(ApiFailure, ClusterError):  # the decision stands, which an error would hide
            stored = await await_verdict(site, stored, _VERDICT_SECONDS) or stored
        await enforce_denial(site, stored)
        decided = read_decision(stored)
        if not is_recorded and decided and decided.is_current and not _is_repetition(visit, decided.by, decided.reason):
            return await self._show_job(visit, overtaken=answers.explain_earlier(decided))
        return visit.redirect(f"inbox/{job.name}")

    async def _decide_on_study(self, visit: Visit, job: StoredJob) -> web.Response:
        site, form, by = self.source.site, visit.form, visit.person.name
        if form.get("digest") != job.digest:
            raise answers.JobChangedError
        if form.get("decision") != "Approved":
            await studies.deny(site, job, form["study"], by, _read_reason(form.get("reason", "")))
            return visit.redirect(f"inbox/{job.name}")
        approval = await studies.approve(site, job, form["study"], by)
        log.info("approved a study", extra={"job": job.job, "person": by, "digest": form["study"]})
        await studies.await_first_job(site, approval.id, studies.OPERATOR_SECONDS)
        return visit.redirect(f"inbox/studies/{approval.id}")

    async def _show_study(self, visit: Visit, error: str = "", overtaken: str = "") -> web.Response:
        """Show the approval of a study. error, overtaken: as for a job."""
        site = self.source.site
        policy = await site.get_policy()
        register = await site.read_studies()
        approval = await records.find_study(site, register, visit.request.match_info["name"])
        described = proposal.describe_all([approval], register, policy.spec, site.read_time()) if approval else []
        if approval is None or not described:
            raise not_found()
        # Repeated with every refresh, so that the page shows whether the scripts could be stopped.
        stop_remedy = await studies.enforce_withdrawal(site) if approval.withdrawal else None
        jobs = approval.select_jobs(entry.job for entry in await self.source.list_entries())
        now = site.read_time()
        return visit.show(
            "approved_study",
            _choose_status(error, overtaken),
            terms=described[0],
            approval=approval,
            jobs=[self._describe_row(job, policy, (), register) for job in sorted(jobs, key=lambda each: each.job)],
            stopping=register.list_stopping(jobs, now),
            outage=policy.outage,
            reading=await self._audit.find_sent(lambda logs: sent.sum_for_study(logs, approval, jobs, now)),
            overtaken=overtaken,
            stop_remedy=stop_remedy,
            most_reason_characters=DENIAL_REASON.value,
            reason=visit.form.get("reason", ""),
            error=error,
        )

    async def _withdraw(self, visit: Visit) -> web.Response:
        study = visit.request.match_info["name"]
        try:
            reason = _read_reason(visit.form.get("reason", ""))
        except _InvalidReasonError as e:
            return await self._show_study(visit, str(e))
        site = self.source.site
        result = await studies.withdraw(site, study, visit.person.name, reason)
        approval = (await site.read_studies()).find(study)
        first = approval.withdrawal if approval else None
        if not result.is_recorded and first and not _is_repetition(visit, first.by, first.reason):
            return await self._show_study(visit, overtaken=f"the study was withdrawn by {first.by or 'a person'}")
        return visit.redirect(f"inbox/studies/{study}")


def _choose_status(error: str, overtaken: str) -> int:
    if error:
        return 400
    return 409 if overtaken else 200


def _is_repetition(visit: Visit, by: str | None, reason: str | None) -> bool:
    """Return whether a form repeats a decision of the same person, as a double click does."""
    given = " ".join(visit.form.get("reason", "").split())
    return by == answers.shorten_name(visit.person.name) and given == (reason or "")


def _build_patch(visit: Visit, job: StoredJob, state: State) -> answers.Patch | None:
    """Return the change that a form asks for. Raises AnswerError, _InvalidReasonError and Problem."""
    form, by = visit.form, visit.person.name
    digest = form.get("digest", "")
    if digest != job.digest:
        raise answers.JobChangedError
    if form.get("decision") == "Approved":
        has_seen_denial = form.get("seen") == _identify_decision(state)
        if state.study_ended and not has_seen_denial:
            raise answers.StudyEndedError
        return answers.approve(job, state, digest, by, lifts_denial=has_seen_denial)
    if form.get("decision") == "Denied":
        return answers.deny(job, state, digest, by, _read_reason(form.get("reason", "")))
    raise Problem(400, "The form has no decision", "Nothing was changed. Open the job again.")


def _identify_decision(state: State) -> str:
    """Return a text that changes with the decision on a job, so that a form overrides only what it has shown."""
    return hashlib.sha256(repr((state.decided, state.study_ended)).encode()).hexdigest()


def _read_reason(given: str) -> str:
    reason = " ".join(given.split())
    if not reason:
        raise _InvalidReasonError("Write a reason. The study's team needs it to correct the job.")
    if len(reason.encode()) > DENIAL_REASON.value:
        raise _InvalidReasonError("The reason is too long. Shorten it to a few sentences.")
    try:
        answers.check_reason(reason)
    except ValueError:
        raise _InvalidReasonError("The reason has invisible characters. Type it instead of pasting it.") from None
    return reason


def _describe_refusal(error: answers.AnswerError, job: StoredJob) -> Problem:
    link = "Open the job again", f"inbox/{job.name}"
    if isinstance(error, answers.JobRefusedError):
        advice = "The site's policy does not allow this job, and an approval cannot override the policy."
        return Problem(409, "Nothing was approved", advice, str(error), link)
    if isinstance(error, answers.JobEndedError):
        return Problem(409, "Nothing was approved", "The job has ended, so it needs no decision.", link=link)
    if isinstance(error, answers.JobDeniedError):
        advice = "A colleague has denied the job since you opened it. Read their reason before you decide."
        return Problem(409, "Nothing was approved", advice, link=link)
    if isinstance(error, answers.StudyEndedError):
        advice = "The approval of its study has ended since you opened the job. Read why before you decide."
        return Problem(409, "Nothing was approved", advice, link=link)
    advice = "It is no longer the job that you have read, so your decision was not recorded. Read it again."
    return Problem(409, "The job has changed", advice, link=link)
