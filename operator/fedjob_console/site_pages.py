"""The pages of a site: its inbox, a job, and the decisions on it."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import logging
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from aiohttp import web

from fedjob.api.limits import DENIAL_REASON
from fedjob.cluster.errors import ApiFailure, ClusterError
from fedjob.cluster.sites import studies
from fedjob.cluster.sites.records import read_earlier
from fedjob.cluster.sites.site import await_verdict, enforce_denial, record
from fedjob.trust.approvals import answers, proposal
from fedjob.trust.approvals.register import Register
from fedjob.trust.approvals.review import Summary, review, summarize
from fedjob.trust.approvals.state import State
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

    def list_routes(self) -> list[Route]:
        """Return the routes of all pages of the site."""
        audit = AuditPage(self.source)
        history = HistoryPages(self.source.site)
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
        sections = inbox.sort_into_sections(await self.source.list_entries(), search)
        register = await self.source.site.read_studies()
        now = self.source.site.read_time()
        waiting = [entry.job for entry in sections["waiting"]]
        groups = await asyncio.to_thread(proposal.group_by_study, waiting, policy.spec, register, now)
        followers = {job.name for _, *others in groups.values() for job in others}
        sections["waiting"] = [entry for entry in sections["waiting"] if entry.job.name not in followers]

        pages = {}
        for section, entries in sections.items():
            page = select_page(entries, query, section)
            rows = [self._describe_row(entry, policy, groups.get(entry.job.name, ()), register) for entry in page.items]
            pages[section] = Page(rows, page.first, page.total, page.previous, page.following)
        link = self.source.describe_link(policy)
        budgets = inbox.list_budgets(policy)
        in_force = proposal.list_in_force(register, policy.spec, now)
        approved = [each for each in in_force if search.casefold() in each.title.casefold()]
        return visit.show(
            "inbox", studies=approved, pages=pages, search=search, policy=policy, link=link, budgets=budgets
        )

    def _describe_row(
        self, entry: inbox.Entry, policy: StoredPolicy, study: Sequence[StoredJob], register: Register
    ) -> Row:
        try:
            summary = summarize(entry.job, policy, self.source.site.read_time())
            return Row(entry.job, summary, len(study), any(map(register.find_withdrawal, study)))
        except UnreadableError:
            return Row(entry.job, None)

    async def _show_job(self, visit: Visit, error: str = "") -> web.Response:
        """Show a job. error: about the reason in the form that was sent."""
        site = self.source.site
        try:
            job = await self._find_job(visit)
        except Problem as e:
            if e.status != 404:
                raise
            return await HistoryPages(site).show_record(visit)  # the hub may have deleted it
        policy = await site.get_policy()
        others = [entry.job for entry in await self.source.list_entries()]
        earlier = [] if visit.is_refresh else await read_earlier(site, job)
        register = await site.read_studies() if job.study_title else None
        found = await asyncio.to_thread(review, job, policy, site.read_time(), others, earlier, register)
        # Repeated with every refresh, so that the page shows whether the script could be stopped.
        stop_remedy = await enforce_denial(site, job)
        return visit.show(
            "job",
            400 if error else 200,
            job=found,
            record=None,
            stop_remedy=stop_remedy,
            seen_decision=_identify_decision(found.state),
            can_approve=answers.can_approve(found.state),
            can_deny=answers.needs_denial(found.state) and not found.state.has_ended,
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
        except answers.AnswerError as e:
            raise _describe_refusal(e, job) from None
        if is_recorded:
            facts = {"job": job.job, "decision": visit.form["decision"], "person": visit.person.name}
            log.info("recorded a decision", extra={**facts, "digest": stored.digest})
        with contextlib.suppress(ApiFailure, ClusterError):  # the decision stands, which an error would hide
            stored = await await_verdict(site, stored, _VERDICT_SECONDS) or stored
        await enforce_denial(site, stored)
        return visit.redirect(f"inbox/{job.name}")

    async def _decide_on_study(self, visit: Visit, job: StoredJob) -> web.Response:
        site, form, by = self.source.site, visit.form, visit.person.name
        if form.get("decision") != "Approved":
            await studies.deny(site, job, form["study"], by, _read_reason(form.get("reason", "")))
            return visit.redirect(f"inbox/{job.name}")
        approval = await studies.approve(site, job, form["study"], by)
        log.info("approved a study", extra={"job": job.job, "person": by, "digest": form["study"]})
        await studies.await_first_job(site, approval.id, studies.OPERATOR_SECONDS)
        return visit.redirect(f"inbox/studies/{approval.id}")

    async def _show_study(self, visit: Visit, error: str = "") -> web.Response:
        """Show the approval of a study. error: about the reason in the form that was sent."""
        site = self.source.site
        policy = await site.get_policy()
        approval = (await site.read_studies()).find(visit.request.match_info["name"])
        terms = approval and proposal.describe(approval, policy.spec, site.read_time())
        if approval is None or terms is None:
            raise not_found()
        # Repeated with every refresh, so that the page shows whether the scripts could be stopped.
        stop_remedy = await studies.enforce_withdrawal(site) if approval.withdrawal else None
        entries = [each for each in await self.source.list_entries() if each.job.study_approval == terms.id]
        return visit.show(
            "approved_study",
            400 if error else 200,
            terms=terms,
            approval=approval,
            jobs=sorted((each.job for each in entries), key=lambda job: job.job),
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
        await studies.withdraw(self.source.site, study, visit.person.name, reason)
        return visit.redirect(f"inbox/studies/{study}")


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
