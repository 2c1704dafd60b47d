"""The approval that a person can give to a waiting job's whole study, and the description of any such approval.  PURE"""

from __future__ import annotations

import hashlib
import json
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime, time, timedelta
from typing import Final, Literal

from ...api import PolicySpec, SiteJobSpec
from ...api.v1alpha1.study import StudyScope, Variation, find_step
from . import scope
from .extent import describe_extent, sum_charges, sum_epsilon
from .outbound import Statement, describe_outbound
from .register import Register, State, StudyApproval, reduce
from .state import NEEDS_APPROVAL, decide_without_person, identify_submitter
from .stored import StoredJob, UnreadableError

ID_PREFIX: Final = "study-"
_ID_DIGITS: Final = 12
_USUAL_DAYS: Final = 30
_MOST_DAYS: Final = 365
_MOST_COMPARISONS: Final = 8  # for each job of a list, as a hub can send many that almost match


class NoProposalError(Exception):
    """A job can be approved only by itself. The message says why, and quotes no free text of the hub."""


@dataclass(frozen=True)
class Proposal:
    """An approval that lacks only the person. digest: of all that they are shown. earlier: the state of the last one."""

    approval: StudyApproval
    digest: str
    earlier: str


@dataclass(frozen=True)
class Range:
    """A field that may vary. allowed: its values as JSON, or its bounds."""

    field: str
    allowed: str


@dataclass(frozen=True)
class Withdrawn:
    """The withdrawal of an approval."""

    time: datetime
    by: str | None
    reason: str


@dataclass(frozen=True)
class Terms:
    """The approval of a study, for people.

    baseline: what differs about the outbound data of baselines; None without them. epsilon, delta: the greatest sums
    over all jobs; None without differential privacy. charge: the most that they take from a budget, if there is
    one. rounds: the most of one job. statements: the most that the jobs
    can do, as sentences. step: such as "step 2 of 3", if the study has steps; each has its own terms.
    For a proposal: digest, earlier, and the names of the SiteJobs that are waiting, all for the steps that one decision
    covers. steps: the SiteJobs that stand for those.
    """

    id: str
    state: State | Literal["Proposed", "Lost"]
    title: str
    ethics_reference: str | None
    by: str | None
    time: datetime
    withdrawal: Withdrawn | None
    until: datetime
    max_jobs: int
    used_jobs: int
    image: str
    ranges: tuple[Range, ...]
    baseline: tuple[Statement, ...] | None
    epsilon: float | None
    delta: float | None
    charge: float | None
    rounds: int
    statements: tuple[Statement, ...]
    digest: str | None = None
    earlier: str = ""
    waiting: tuple[str, ...] = ()
    step: str = ""
    steps: tuple[str, ...] = ()

    @property
    def is_pinned(self) -> bool:
        """Whether the image is named by a digest. Only that of a step without variants may lack one."""
        return scope.is_pinned(self.image)


def propose(job: StoredJob, policy: PolicySpec | None, register: Register, now: datetime) -> Proposal:
    """Return the approval of the study that a job stands for. Raises NoProposalError and UnreadableError."""
    spec = job.spec
    undecided = decide_without_person(job, policy, now)
    if spec.scope and not job.condition("Accepted"):
        raise NoProposalError("the site has not checked it yet; to decide on its whole study, open it again shortly")
    if not (spec.study and spec.scope and _is_waiting(job) and undecided.rule):
        raise NoProposalError("")
    if why := scope.explain_prohibition(undecided.rule, spec):
        raise NoProposalError(why)
    if register.problem or not register.version:
        raise NoProposalError(register.problem or "the site's operator cannot store approved studies; see its log")
    if why := scope.explain_exclusion(spec):
        raise NoProposalError(why)
    submitter = identify_submitter(job, undecided)
    earlier = register.select(spec, submitter.name, submitter.issuer)
    if not all(each.explain_closure(now) for each in earlier):
        raise NoProposalError("its study is approved, but the site's operator has not counted the job yet")

    until = _find_end(spec.scope, now)
    # With the earlier approvals, so that repeating a command cannot undo a withdrawal or reset a count.
    shown = [ID_PREFIX, job.digest, submitter.name, submitter.issuer, until.isoformat(), [each.id for each in earlier]]
    digest = hashlib.sha256(json.dumps(shown).encode()).hexdigest()
    approval = StudyApproval(
        id=ID_PREFIX + hashlib.sha256(f"{digest} {register.version}".encode()).hexdigest()[:_ID_DIGITS],
        time=now.replace(microsecond=0),
        by=None,
        until=until,
        max_jobs=spec.scope.max_jobs,
        title=spec.study.title,
        digest=job.digest,
        submitter=submitter.name,
        issuer=submitter.issuer,
        template=scope.dump(reduce(spec)),
    )
    if register.add(approval) is None:
        raise NoProposalError("the site has no room for this study; withdraw another one")
    return Proposal(approval, digest, describe_last(register.list_versions(approval), now))


def propose_steps(
    job: StoredJob, others: Sequence[StoredJob], policy: PolicySpec | None, register: Register, now: datetime
) -> dict[str, Proposal]:
    """Return the approval of each waiting step of a job's study, in order, by the SiteJob that stands for it.

    A study without steps has one. Raises as `propose` does.
    """
    own = propose(job, policy, register, now)
    if not _list_steps(job):
        return {job.name: own}
    related = [each for each in filter(_is_waiting, others) if _identify_study(each) == _identify_study(job)]
    found = {find_position(job): (job.name, own)}
    for leader, *_ in _group_variants(related, policy, register, now).values():
        proposal = propose(leader, policy, register, now)
        approval = proposal.approval
        if (approval.submitter, approval.issuer) == (own.approval.submitter, own.approval.issuer):
            found.setdefault(find_position(leader), (leader.name, proposal))
    return dict(found[position] for position in sorted(found))


def join_digests(proposals: Collection[Proposal]) -> str:
    """Return the digest by which a person approves all these steps."""
    digests = [each.digest for each in proposals]
    return digests[0] if len(digests) == 1 else hashlib.sha256(json.dumps(digests).encode()).hexdigest()


def describe_last(versions: Sequence[StudyApproval], now: datetime) -> str:
    """Return what became of a study's last approval, so that an edit of the job cannot hide a withdrawal."""
    if not versions:
        return ""
    last = versions[-1]
    return last.explain_closure(now) or f"stays in force, with {last.max_jobs - len(last.jobs)} of its jobs unused"


def group_by_study(
    jobs: Iterable[StoredJob], policy: PolicySpec | None, register: Register, now: datetime
) -> dict[str, list[StoredJob]]:
    """Return the waiting jobs that one approval would cover, by the name of the SiteJob that stands for them."""
    waiting = list(filter(_is_waiting, jobs))
    variants = _group_variants(waiting, policy, register, now)
    groups = {}
    for leader, *_ in sorted(variants.values(), key=lambda group: find_position(group[0])):
        if leader.name in variants:
            steps = propose_steps(leader, waiting, policy, register, now) if _list_steps(leader) else [leader.name]
            groups[leader.name] = [job for step in steps for job in variants.pop(step, ())]
    return groups


def _group_variants(
    jobs: Iterable[StoredJob], policy: PolicySpec | None, register: Register, now: datetime
) -> dict[str, list[StoredJob]]:
    """Return the waiting jobs that are within the scope of one job, which comes first, by the name of its SiteJob."""
    groups: dict[str, list[StoredJob]] = {}
    leaders: dict[str, list[StoredJob]] = defaultdict(list)
    for job in sorted(jobs, key=lambda each: (_is_baseline(each), each.created, each.name)):
        alike = leaders[json.dumps(job.raw["spec"]["study"], sort_keys=True)]
        if leader := next((each for each in alike[:_MOST_COMPARISONS] if _covers(each, job, policy, now)), None):
            groups[leader.name].append(job)
            continue
        try:
            propose(job, policy, register, now)
        except NoProposalError:
            continue
        alike.append(job)
        groups[job.name] = [job]
    return groups


def find_terms(
    job: StoredJob, others: Sequence[StoredJob], policy: PolicySpec | None, register: Register, now: datetime
) -> Terms | None:
    """Return the approval that covers a job, or else the one that it stands for. Raises as `propose` does."""
    if job.is_judged and (approval := register.find(job.study_approval)):
        return describe(approval, policy, now)
    waiting = list(filter(_is_waiting, others))
    if _is_waiting(job) and _is_baseline(job):
        for other in (each for each in waiting if not _is_baseline(each) and _covers(each, job, policy, now)):
            raise NoProposalError(f"it is a baseline; to decide on its whole study, open the job {other.job}")
    proposals = propose_steps(job, waiting, policy, register, now)
    leaders = [job, *(each for each in waiting if each.name in proposals and each.name != job.name)]
    covered = {each.name for each in waiting for leader in leaders if _covers(leader, each, policy, now)}
    terms = describe(proposals[job.name].approval, policy, now)
    return terms and replace(
        terms,
        state="Proposed",
        digest=join_digests(proposals.values()),
        earlier=proposals[job.name].earlier,
        waiting=tuple(sorted(covered | proposals.keys())),
        steps=tuple(proposals) if terms.step else (),
    )


def describe_all(
    approvals: Sequence[StudyApproval], register: Register, policy: PolicySpec | None, now: datetime
) -> list[Terms]:
    """Return the terms of the approvals that this release can read, the newest first.

    An approval that has not ended is Lost if only the history has it.
    """
    found = []
    for approval in sorted(approvals, key=lambda each: each.time):
        if terms := describe(approval, policy, now):
            is_lost = terms.state == "Approved" and register.find(approval.id) is None
            found.append(replace(terms, state="Lost") if is_lost else terms)
    return found[::-1]


def describe(approval: StudyApproval, policy: PolicySpec | None, now: datetime) -> Terms | None:
    """Return the terms of an approval; None if it is from a later release, and so covers nothing."""
    spec = approval.spec
    if spec is None or spec.scope is None:
        return None
    strongest = scope.find_strongest(spec)
    noise = spec.privacy.differential
    present = scope.read_values(spec)
    end = approval.withdrawal
    return Terms(
        id=approval.id,
        state=approval.find_state(now),
        title=" ".join(approval.title.split()),
        ethics_reference=" ".join(approval.description.get("ethicsReference", "").split()) or None,
        by=approval.by,
        time=approval.time,
        withdrawal=Withdrawn(end.time, end.by, end.reason) if end else None,
        until=approval.until,
        max_jobs=approval.max_jobs,
        used_jobs=len(approval.jobs),
        image=scope.pin_image(spec).trainer.image,
        ranges=tuple(_describe_range(each) for each in spec.scope.vary or () if each.field in present),
        baseline=_describe_baseline(spec, policy),
        epsilon=sum_epsilon(spec),
        delta=approval.max_jobs * noise.delta if noise else None,
        charge=sum_charges(spec, policy),
        rounds=strongest.workflow.rounds,
        statements=describe_extent(spec, policy),
        step=_name_step(spec),
    )


def _name_step(spec: SiteJobSpec) -> str:
    steps = spec.study.steps if spec.study else None
    return f"step {find_step(steps, spec.job.name) + 1} of {len(steps)}" if steps else ""


def _describe_range(variation: Variation) -> Range:
    if variation.values is None:
        return Range(variation.field, f"any number from {variation.min:.15g} to {variation.max:.15g}")
    return Range(variation.field, ", ".join(json.dumps(each, ensure_ascii=False) for each in variation.values))


def _describe_baseline(spec: SiteJobSpec, policy: PolicySpec | None) -> tuple[Statement, ...] | None:
    baseline = scope.find_baseline(spec)
    if baseline is None:
        return None
    usual = describe_outbound(scope.find_strongest(spec), policy).statements
    of_baseline = describe_outbound(scope.find_strongest(baseline), policy).statements
    return tuple(each for each in of_baseline if each not in usual)


def _find_end(declared: StudyScope, now: datetime) -> datetime:
    """Return when an approval ends. That stays the same all day, so that the digest does while a person reads."""
    tonight = datetime.combine(now.astimezone(UTC).date(), time(23, 59), UTC)
    if declared.valid_until is None:
        return tonight + timedelta(days=_USUAL_DAYS)
    try:
        end = min(datetime.fromisoformat(declared.valid_until), tonight + timedelta(days=_MOST_DAYS))
    except ValueError:
        raise NoProposalError("the study's end date does not exist") from None
    if end <= now:
        raise NoProposalError("the study's end date has passed")
    return end.astimezone(UTC)


def _is_waiting(job: StoredJob) -> bool:
    """Return whether a readable job with a scope waits for a person, and has no denial."""
    is_open = job.condition("Accepted").get("reason") == NEEDS_APPROVAL and not (job.has_ended or job.is_remote)
    try:
        return job.has_scope and is_open and (job.spec.approval is None or job.spec.approval.decision != "Denied")
    except UnreadableError:
        return False


def _list_steps(job: StoredJob) -> tuple[str, ...]:
    return (job.spec.study.steps if job.spec.study else None) or ()


def find_position(job: StoredJob) -> int:
    """Return the position of a job among the steps of its study, from 0."""
    return find_step(_list_steps(job), job.spec.job.name)


def _identify_study(job: StoredJob) -> object:
    """Return what the steps of one study have in common."""
    spec = job.spec
    return spec.trust_domain, spec.job.namespace, spec.site, spec.study and spec.study.model_dump(exclude={"scope"})


def _is_baseline(job: StoredJob) -> bool:
    return not job.spec.workflow.traits.has_global_model


def _covers(leader: StoredJob, job: StoredJob, policy: PolicySpec | None, now: datetime) -> bool:
    if not scope.covers(leader.spec, job.spec):
        return False
    of_leader, of_job = (decide_without_person(each, policy, now) for each in (leader, job))
    is_allowed = of_job.rule is not None and not scope.explain_prohibition(of_job.rule, job.spec)
    return is_allowed and identify_submitter(leader, of_leader) == identify_submitter(job, of_job)
