"""Approving, denying and withdrawing a whole study at a site, for the commands and the console."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Final

from ...trust.approvals import answers, scope
from ...trust.approvals.proposal import NoProposalError, find_terms, join_digests, propose_steps
from ...trust.approvals.register import Register, StudyApproval, Withdrawal, reduce
from ...trust.approvals.review import summarize
from ...trust.approvals.state import read_decision
from ...trust.approvals.stored import StoredJob
from ..errors import ApiFailure, ClusterError
from .site import Site, record, reread_job

_TRIES: Final = 30  # the operator writes the register for each job that it counts
_POLL_SECONDS: Final = 0.25
OPERATOR_SECONDS: Final = 5.0  # within which a running operator applies a change of the register
_BUSY: Final = "the site's studies keep changing, so nothing was decided; try again, or suspend the site"


@dataclass(frozen=True)
class WithdrawalResult:
    """is_recorded: anything had to change. denied: the jobs that a repeated withdrawal has denied."""

    is_recorded: bool
    denied: tuple[str, ...] = ()


async def approve(site: Site, job: StoredJob, digest: str, by: str | None) -> StudyApproval:
    """Approve the study that a job stands for, and return the approval of its first waiting step.

    digest: of the proposal that was shown. Raises AnswerError.
    """
    policy = await site.get_policy()
    for _ in range(_TRIES):
        current = await reread_job(site, job)
        others = [each async for each in site.list_jobs() if each.has_scope]
        register = await site.read_studies()
        try:
            proposals = propose_steps(current, others, policy.spec, register, site.read_time()) if current else {}
        except NoProposalError:
            proposals = {}
        if join_digests(proposals.values()) != digest:
            raise _explain_change(job, current, register, site.read_time())
        approvals = [each.approval.model_copy(update={"by": answers.shorten_name(by)}) for each in proposals.values()]
        extended = register.add(*approvals)
        if extended is None:
            raise ClusterError("the site has no room for all steps of this study; withdraw another one")
        if await site.write_studies(extended):
            return approvals[0]
    raise ClusterError(_BUSY)


async def deny(site: Site, job: StoredJob, digest: str, by: str | None, reason: str) -> list[StoredJob]:
    """Deny all waiting jobs of the study that a job stands for, and return them. Raises AnswerError."""
    policy = await site.get_policy()
    jobs = {each.name: each async for each in site.list_jobs() if each.has_scope}
    register = await site.read_studies()
    try:
        terms = find_terms(jobs.get(job.name, job), list(jobs.values()), policy.spec, register, site.read_time())
    except NoProposalError:
        terms = None
    if terms is None or terms.digest != digest:
        raise _explain_change(job, jobs.get(job.name), register, site.read_time())

    return await _deny_each(site, [jobs[name] for name in terms.waiting if name in jobs], by, reason)


def _explain_change(
    shown: StoredJob, current: StoredJob | None, register: Register, now: datetime
) -> answers.AnswerError:
    """Return why a job no longer stands for the proposal that was shown."""
    if current is None or current.digest != shown.digest:
        return answers.JobChangedError()
    decided = read_decision(current)
    if decided is not None and decided.is_current and not current.study_approval:
        return answers.AlreadyDecidedError(answers.explain_earlier(decided))
    versions = register.list_for(current)
    if not versions:
        return answers.JobChangedError()
    last = versions[-1]
    if last.withdrawal is not None:
        return answers.AlreadyDecidedError(f"the study's approval {last.explain_closure(now)}")
    if last.find_state(now) == "Approved" and last.spec and scope.covers(last.spec, reduce(current.spec)):
        return answers.AlreadyDecidedError(f"the study was approved by {last.by or 'a person'}")
    return answers.JobChangedError()


async def _deny_each(site: Site, jobs: Sequence[StoredJob], by: str | None, reason: str) -> list[StoredJob]:
    policy = await site.get_policy()

    def build_patch(current: StoredJob) -> answers.Patch | None:
        return answers.deny(current, summarize(current, policy, site.read_time()).state, current.digest, by, reason)

    return [(await record(site, job, build_patch))[0] for job in jobs]


async def withdraw(site: Site, approval_id: str, by: str | None, reason: str) -> WithdrawalResult:
    """End an approval and its other versions.

    If the study is withdrawn already, the jobs that were approved since are denied. Raises ClusterError.
    """
    for _ in range(_TRIES):
        register = await site.read_studies()
        approval = register.find(approval_id)
        if approval is None:
            raise ClusterError(register.problem or f"no approved study {approval_id} at the site {site.where}")
        if all(each.withdrawal for each in register.list_versions(approval)):
            approved = [job async for job in site.list_jobs() if _is_approved_since(job, approval, register, site)]
            denied = await _deny_each(site, approved, by, reason)
            return WithdrawalResult(is_recorded=bool(denied), denied=tuple(job.job for job in denied))
        withdrawal = Withdrawal(time=site.read_time(), by=answers.shorten_name(by), reason=reason)
        if await site.write_studies(register.withdraw(approval, withdrawal)):
            return WithdrawalResult(is_recorded=True)
    raise ClusterError(_BUSY)


def _is_approved_since(job: StoredJob, approval: StudyApproval, register: Register, site: Site) -> bool:
    """Return whether a job of a withdrawn study has an approval of its own that is in force."""
    is_approved = (job.raw["spec"].get("approval") or {}).get("decision") == "Approved"
    if job.is_remote or not is_approved or approval not in register.list_for(job):
        return False
    return register.find_end(job, site.read_time()) is None


async def await_first_job(site: Site, approval_id: str, seconds: float) -> bool:
    """Return whether the operator has accepted a job under an approval within so many seconds."""
    with contextlib.suppress(ApiFailure, ClusterError):  # the decision stands, which an error would hide
        return bool(await _await_jobs(site, lambda job: job.study_approval == approval_id, bool, seconds))
    return False


async def await_withdrawal(site: Site, seconds: float) -> list[StoredJob]:
    """Wait for the operator to apply a withdrawal. Return the jobs that may still run after so many seconds."""
    register = await site.read_studies()

    def must_stop(job: StoredJob) -> bool:
        is_of_withdrawn_study = not job.is_remote and register.is_withdrawn(job)
        return is_of_withdrawn_study and (job.has_open_denial or register.must_stop(job, site.read_time()))

    return await _await_jobs(site, must_stop, lambda jobs: not jobs, seconds)


async def enforce_withdrawal(site: Site) -> str | None:
    """Stop the scripts of withdrawn studies unless the operator does. Returns as `enforce_denial` does."""
    is_down = bool((await site.get_policy()).outage)
    accepted = await await_withdrawal(site, 0 if is_down else OPERATOR_SECONDS)
    remedies = await asyncio.gather(*map(site.stop_script, accepted))
    return "; and ".join(filter(None, remedies)) if accepted else None


async def _await_jobs(
    site: Site, is_wanted: Callable[[StoredJob], bool], is_done: Callable[[list[StoredJob]], bool], seconds: float
) -> list[StoredJob]:
    """Return the wanted jobs that may run, once `is_done` holds for them or the time has passed."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + seconds
    while True:
        jobs = [job async for job in site.list_jobs() if is_wanted(job) and job.may_run]
        if is_done(jobs) or loop.time() >= deadline:
            return jobs
        await asyncio.sleep(_POLL_SECONDS)
