"""Everything that a person needs to decide on a job at a site.  PURE"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime

from fedjob.trust.policy import bases

from ...api import PolicySpec, SiteJobSpec, Study
from ...api.v1alpha1.job import EnvVar
from ...api.v1alpha1.site_job import AssignedTrainer
from ...api.v1alpha1.study import find_step
from ...base.text.reveal import count_hidden, split_lines
from ..policy import explanation
from ..policy.decision import Decision
from ..policy.explanation import Finding
from .changes import QUERY_NAME, Changes, Precedent, find_changes, find_precedent
from .cost import Cost, UnchargedJob, find_uncharged, read_cost
from .outbound import Outbound, describe_outbound
from .proposal import NoProposalError, Terms, describe_last, find_terms
from .register import Register
from .scope import find_strongest, is_pinned, pin_image
from .settings import Setting, list_settings
from .state import Activity, State, Submitter, decide_without_person, identify_submitter, read_activity, read_state
from .stored import StoredJob, StoredPolicy
from .study import Description, describe_study


@dataclass(frozen=True)
class Summary:
    """A job in a list.

    site_job: the name of its SiteJob. job: NAMESPACE/NAME at the hub. digest: of the assignment that is described.
    cost: None if the job's data has no budget, or if that is unknown. why_policy_unknown: None if it was read.
    outage: None unless the site's operator is known to be down.
    """

    site_job: str
    job: str
    hub: str
    site: str
    created: datetime
    digest: str
    study: Description | None
    workflow: str
    data_name: str | None
    submitter: Submitter
    state: State
    activity: Activity
    cost: Cost | None
    why_policy_unknown: str | None
    outage: str | None


@dataclass(frozen=True)
class File:
    """A file of the job. hidden_characters: the number of control, bidirectional and other invisible characters."""

    name: str
    text: str
    lines: int
    hidden_characters: int


@dataclass(frozen=True)
class Variable:
    """An environment variable of the script. It has a value, or reads a key of a Secret or a ConfigMap of the site."""

    name: str
    value: str | None = None
    secret: str | None = None
    config_map: str | None = None
    key: str | None = None


@dataclass(frozen=True)
class Code:
    """What runs at the site. is_pinned: the image is named by a digest, so that its content cannot change."""

    image: str
    is_pinned: bool
    command: tuple[str, ...]
    files: tuple[File, ...]
    variables: tuple[Variable, ...]


@dataclass(frozen=True)
class Data:
    """The data that the script can read. claim: None for a database's server, and if the policy does not tell.

    folder: on a machine, the path that the claim stands for. database: its URL, if the policy names one.
    query: the job's, whose result is all that the script gets of a database.
    """

    name: str
    version: str | None = None
    claim: str | None = None
    sub_path: str | None = None
    is_writable: bool | None = None
    folder: str | None = None
    database: str | None = None
    query: File | None = None


@dataclass(frozen=True)
class Base:
    """The base model that the script reads. The site verifies its digest, but not its name and revision."""

    name: str | None
    revision: str | None
    digest: str
    size_bytes: int
    source: str


@dataclass(frozen=True)
class Input:
    """The results of an earlier job, by the hub's word. digest, size_bytes: None until that job is complete."""

    name: str
    job: str
    digest: str | None
    size_bytes: int | None


@dataclass(frozen=True)
class Resources:
    """What the script's pods take. limits, requests: of each pod."""

    pods: int
    limits: dict[str, str]
    requests: dict[str, str]
    gpu_type: str | None


@dataclass(frozen=True)
class Review(Summary):
    """A job in full.

    declared_records: the number of records at this site, for which the job sets its noise.
    changes: since `state.decided`; None if there are none, or if they are unknown. findings: of each limit and rule of
    the policy. settings: together with `code.files` and `data.query`, everything that the digest covers.
    uncharged_jobs: others under the same budget, which `cost` does not include.
    precedent: the last other job that a person has approved; None if there is none, or if this one has a decision.
    study_approval: the one that covers the job, or that it stands for. why_single: why its scope offers none.
    earlier: what became of its study's last approval, if the job waits or must stop. last_study: that approval's ID.
    study_in_force: the ID of an approval of its study that has not ended.
    outbound: of the study's strongest job if this one stands for a study.
    steps: the review of each step that its proposal covers, in order. other_steps: the names of the study's others.
    """

    rounds: int
    sites: tuple[str, ...]
    server_address: str
    declared_records: int | None
    code: Code
    data: Data | None
    resources: Resources
    outbound: Outbound
    changes: Changes | None
    precedent: Precedent | None
    findings: tuple[Finding, ...]
    settings: tuple[Setting, ...]
    uncharged_jobs: tuple[UnchargedJob, ...]
    study_approval: Terms | None
    why_single: str
    earlier: str
    last_study: str | None
    study_in_force: str | None
    base: Base | None = None
    inputs: tuple[Input, ...] = ()
    steps: tuple[Review, ...] = ()
    other_steps: tuple[str, ...] = ()

    @property
    def proposal(self) -> Terms | None:
        """The approval of a study that the job stands for."""
        terms = self.study_approval
        return terms if terms and terms.digest else None


def summarize(job: StoredJob, policy: StoredPolicy, now: datetime, register: Register | None = None) -> Summary:
    """Return the summary of a job. Raises UnreadableError."""
    return _summarize(job, policy, decide_without_person(job, policy.spec, now), now, register)


def review(
    job: StoredJob,
    policy: StoredPolicy,
    now: datetime,
    others: Sequence[StoredJob] = (),
    earlier: Sequence[StoredJob] = (),
    register: Register | None = None,
) -> Review:
    """Return the full description of a job. others: the site's jobs. earlier: from its history. Raises UnreadableError."""
    jobs = {each.name: each for each in (*others, job)}
    own = _review_step(job, policy, now, others, earlier, register)
    if own.proposal is None or not own.proposal.steps:
        return own
    leaders = [jobs[name] for name in own.proposal.steps]
    steps = [own if each is job else _review_step(each, policy, now, others, earlier, register) for each in leaders]
    assert job.spec.study is not None
    names = job.spec.study.steps or ()
    present = {find_step(names, each.spec.job.name) for each in leaders}
    other_steps = (name for position, name in enumerate(names) if position not in present)
    return replace(own, steps=tuple(steps), other_steps=tuple(other_steps))


def _review_step(
    job: StoredJob,
    policy: StoredPolicy,
    now: datetime,
    others: Sequence[StoredJob],
    earlier: Sequence[StoredJob],
    register: Register | None,
) -> Review:
    spec = job.spec
    trainer = pin_image(spec).trainer if job.is_judged and job.study_approval else spec.trainer
    undecided = decide_without_person(job, policy.spec, now)
    summary = _summarize(job, policy, undecided, now, register)
    try:
        terms, why_single = find_terms(job, others, policy.spec, register, now) if register else None, ""
    except NoProposalError as e:
        terms, why_single = None, str(e)
    is_proposed = terms is not None and terms.digest is not None
    versions = register.list_for(job) if register else []
    is_undecided = summary.state.is_waiting or summary.state.is_revoked
    return Review(
        **vars(summary),
        rounds=spec.workflow.rounds,
        sites=spec.all_sites,
        server_address=spec.server.address,
        declared_records=spec.examples,
        code=_describe_code(trainer),
        data=_describe_data(spec, policy),
        resources=Resources(trainer.nodes, trainer.resources.limits, trainer.resources.requests, trainer.gpu_type),
        outbound=describe_outbound(find_strongest(spec) if is_proposed else spec, policy.spec),
        changes=find_changes(job, earlier),
        precedent=find_precedent(job, [*others, *earlier]),
        findings=_explain(spec, policy.spec, undecided),
        settings=list_settings(spec),
        uncharged_jobs=find_uncharged(job, summary.cost.budget, others) if summary.cost else (),
        study_approval=terms,
        why_single=why_single,
        earlier=describe_last(versions, now) if is_undecided else "",
        last_study=versions[-1].id if versions else None,
        study_in_force=register.find_in_force(job, now) if register else None,
        base=_describe_base(spec, policy.spec),
        inputs=tuple(Input(each.name, each.job, each.digest, each.size) for each in spec.inputs or ()),
    )


def _summarize(
    job: StoredJob, policy: StoredPolicy, undecided: Decision, now: datetime, register: Register | None
) -> Summary:
    is_revoked = register is not None and register.must_stop(job, now)
    return Summary(
        site_job=job.name,
        job=job.job,
        hub=job.spec.trust_domain,
        site=job.site,
        created=job.created,
        digest=job.digest,
        study=_describe_study(job.spec.study),
        workflow=job.spec.workflow.type,
        data_name=job.spec.data,
        submitter=identify_submitter(job, undecided),
        state=read_state(job, policy, undecided, now, is_revoked=is_revoked),
        activity=read_activity(job),
        cost=read_cost(job, policy),
        why_policy_unknown=policy.why_unknown or None,
        outage=policy.outage or None,
    )


def _describe_study(study: Study | None) -> Description | None:
    return None if study is None else describe_study(study.title, study.purpose, study.ethics_reference)


def _describe_code(trainer: AssignedTrainer) -> Code:
    files = (_describe_file(name, text) for name, text in sorted(trainer.files.items()))
    return Code(
        image=trainer.image,
        is_pinned=is_pinned(trainer.image),
        command=trainer.command,
        files=tuple(files),
        variables=tuple(map(_describe_variable, trainer.env)),
    )


def _describe_file(name: str, text: str) -> File:
    return File(name, text, len(split_lines(text)), count_hidden(text))


def _describe_variable(variable: EnvVar) -> Variable:
    source = variable.value_from
    if source is not None and source.secret_key_ref is not None:
        return Variable(variable.name, secret=source.secret_key_ref.name, key=source.secret_key_ref.key)
    if source is not None and source.config_map_key_ref is not None:
        return Variable(variable.name, config_map=source.config_map_key_ref.name, key=source.config_map_key_ref.key)
    return Variable(variable.name, variable.value)


def _describe_data(spec: SiteJobSpec, policy: StoredPolicy) -> Data | None:
    if spec.data is None:
        return None
    volumes = () if policy.spec is None else policy.spec.data
    volume = next((volume for volume in volumes if volume.name == spec.data), None)
    query = None if spec.query is None else _describe_file(QUERY_NAME, spec.query)
    if volume is None:
        return Data(spec.data, query=query)
    return Data(
        name=spec.data,
        version=volume.version,
        claim=volume.claim,
        sub_path=volume.sub_path,
        is_writable=not volume.read_only,
        folder=policy.folders.get(volume.claim or ""),
        database=volume.database.url if volume.database else None,
        query=query,
    )


def _describe_base(spec: SiteJobSpec, policy: PolicySpec | None) -> Base | None:
    base = spec.base
    if base is None:
        return None
    return Base(base.name, base.revision, base.digest, base.size, _describe_source(base.digest, policy))


def _describe_source(digest: str, policy: PolicySpec | None) -> str:
    if policy is None:
        return "from the hub, unless the site has a copy"
    if bases.find_copy(policy, digest):
        return "from the site's own copy"
    return "from the hub, and kept for later jobs" if bases.choose_claim(policy) else "from the hub, at every start"


def _explain(spec: SiteJobSpec, policy: PolicySpec | None, undecided: Decision) -> tuple[Finding, ...]:
    if policy is None:
        return ()
    without_quote = replace(undecided, quote=None)  # it would pass a budget without knowing what is spent
    return (*explanation.of_limits(policy, without_quote, spec), *explanation.of_rules(policy, undecided))
