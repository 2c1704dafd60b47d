"""SiteJob: the assignment of one job to one site. The hub writes it; the site checks it and runs it."""

from typing import Literal

from pydantic import Field

from fedjob.api.v1alpha1.base_model import AssignedBase
from fedjob.api.v1alpha1.budget import JobCost
from fedjob.api.v1alpha1.conditions import Status
from fedjob.api.v1alpha1.database import Query
from fedjob.api.v1alpha1.defects import Acceptances
from fedjob.api.v1alpha1.fields import (
    Address,
    Argument,
    Count,
    DataVersion,
    DnsLabel,
    DnsName,
    FileName,
    FileText,
    ImageName,
    JobName,
    Part,
    Quantity,
    Sentence,
    Sha256Hex,
    Timestamp,
    Uid,
)
from fedjob.api.v1alpha1.inputs import MOST_INPUTS, AssignedInput
from fedjob.api.v1alpha1.job import EnvVar, Exchange, FailureRule, Resources, Scheduling
from fedjob.api.v1alpha1.metadata import ObjectMetadata
from fedjob.api.v1alpha1.privacy import Privacy
from fedjob.api.v1alpha1.study import Study, StudyScope
from fedjob.api.v1alpha1.submitter import Signer, Token, Username
from fedjob.api.v1alpha1.workflows import AnyWorkflow


class AssignedJob(Part):
    """The job that the assignment belongs to."""

    name: JobName = Field(description="Name of the FederatedJob.")
    namespace: DnsLabel = Field(description="Namespace of the FederatedJob at the hub.")
    uid: Uid = Field(description="UID of the FederatedJob. A job recreated under the same name is a different job.")
    attempt: int = Field(
        ge=1,
        le=2**31 - 1,
        description="Number of the attempt. It never decreases, and clients of earlier attempts are stopped.",
    )
    earlier_rounds: int | None = Field(
        default=None,
        ge=1,
        le=2**31 - 1,
        description="Number of rounds that were complete before this assignment, in a job with privacy.differential. A "
        "privacy budget is not charged for them. Default: none.",
    )


class AssignedServer(Part):
    """The job's server."""

    address: Address = Field(description="Address of the server for clients.")
    name: DnsName = Field(description="Name in the server's certificate.")


class AssignedTrainer(Part):
    """The training script at the site: the job's trainer with the job's settings for this site."""

    image: ImageName = Field(description="Container image of the training script.")
    command: tuple[Argument, ...] = Field(
        strict=False, min_length=1, max_length=128, description="Training script and its arguments."
    )
    files: dict[FileName, FileText] = Field(
        default_factory=dict, max_length=64, description="Text files of the script, name to content."
    )
    env: tuple[EnvVar, ...] = Field(
        default=(), strict=False, max_length=128, description="Environment variables of the script."
    )
    resources: Resources = Field(default_factory=Resources, description="Compute resources of the script's container.")
    gpu_type: DnsLabel | None = Field(
        default=None, description="GPU type, which the site's policy maps to nodes. Default: any."
    )
    processes_per_node: int = Field(default=1, ge=1, le=64, description="Number of script processes per pod.")
    nodes: int = Field(default=1, ge=1, le=64, description="Number of pods that train together.")
    shared_memory: Quantity | None = Field(default=None, description="Size of /dev/shm. Default: chosen by the site.")


class AssignedRestarts(Part):
    """Restart budget of the script."""

    allowed: int = Field(
        ge=0, le=1000, description="Number of quick restarts, apart from forgiven ones. Later ones take minutes."
    )
    forgiven: Count = Field(
        default=0,
        description="Number of restarts that no longer count, because rounds have completed since or a user has asked "
        "for a retry. It never decreases.",
    )
    rules: tuple[FailureRule, ...] = Field(
        default=(),
        strict=False,
        max_length=20,
        description="Rules for particular failures of the script. The first match decides.",
    )


class Approval(Part):
    """Decision of the site's administrator on an assignment that needs approval."""

    decision: Literal["Approved", "Denied"] = Field(description="Whether the job may run.")
    digest: str = Field(
        min_length=8,
        max_length=64,
        pattern=r"^[0-9a-f]+$",
        title="hexadecimal digits",
        description="Digest of the approved or denied assignment: all 64 digits, from `fedjob approvals` or "
        "the message of the Accepted condition. A changed assignment needs a new decision.",
    )
    by: str | None = Field(default=None, max_length=253, title="text", description="Name of the person who decided.")
    after: Timestamp | None = Field(
        default=None,
        description="The end of the study's approval that the person knew of, from status.decidedBy.studyEnded. A "
        "withdrawal or an expiry also ends the earlier approvals of the study's single jobs. Default: none.",
    )


class SiteJobSpec(Part):
    """The hub's assignment to the site, and the site's decision on it."""

    trust_domain: DnsName = Field(description="Trust domain of the hub.")
    job: AssignedJob = Field(description="The job that the assignment belongs to.")
    site: DnsLabel = Field(description="Name of the site.")
    sites: tuple[DnsLabel, ...] = Field(
        strict=False,
        max_length=256,
        description="Names of the job's sites that train, in order. In a job of 0 rounds, those whose scores are pooled, "
        "which may be none.",
    )
    evaluators: tuple[DnsLabel, ...] | None = Field(
        default=None,
        strict=False,
        max_length=256,
        exclude_if=lambda value: value is None,
        description="Names of the job's sites that only evaluate its models, in order. Default: none.",
    )
    suspend: bool = Field(
        default=False,
        description="Whether the site runs no pods, because the job is paused or has ended, or its server is "
        "not ready.",
    )
    server: AssignedServer = Field(description="The job's server.")
    authorities: str | None = Field(
        default=None,
        exclude=True,  # stored assignments have it, but no digest or signature covers it
        max_length=65_536,
        title="text",
        description="Deprecated: has no effect.",
    )
    study: Study | None = Field(default=None, description="What the job is for, in its author's words.")
    workflow: AnyWorkflow = Field(description="Algorithm of the job.")
    exchange: Exchange = Field(
        default_factory=Exchange, description="Tensors that the site and the server exchange, and their format."
    )
    base: AssignedBase | None = Field(
        default=None, exclude_if=lambda value: value is None, description="The job's base model. Default: none."
    )
    inputs: tuple[AssignedInput, ...] | None = Field(
        default=None,
        strict=False,
        max_length=MOST_INPUTS,
        exclude_if=lambda value: value is None,
        description="Results of earlier jobs that the script reads. Default: none.",
    )
    deliver_model: bool | None = Field(
        default=None, description="Whether the job lets sites have its final model (spec.model.deliver). Default: true."
    )
    privacy: Privacy = Field(default_factory=Privacy, description="What the job keeps from its server.")
    accept: Acceptances = Field(
        default=None, description="Entries of the job's spec.accept that concern this site. Default: none."
    )
    trainer: AssignedTrainer = Field(description="The training script at the site.")
    data: DnsLabel | None = Field(
        default=None, description="Logical name of the training data, which the site's policy maps to a volume."
    )
    data_version: DataVersion | None = Field(
        default=None, description="Version that the training data must have. Default: any."
    )
    query: Query | None = Field(
        default=None,
        exclude_if=lambda value: value is None,
        description="SQL that selects the rows, if the training data is a database. Default: none.",
    )
    examples: int | None = Field(
        default=None, ge=1, le=2**53, description="Declared number of records at the site, for privacy.differential."
    )
    scheduling: Scheduling = Field(default_factory=Scheduling, description="Scheduling of the pods.")
    restarts: AssignedRestarts = Field(description="Restart budget of the script.")
    server_lost_seconds: int = Field(
        default=600, ge=1, le=2_592_000, description="Seconds that a client waits for a lost server."
    )
    submitter: Username | None = Field(
        default=None, description="Kubernetes user who has submitted the job, by the hub's word. Default: unknown."
    )
    token: Token | None = Field(default=None, description="JSON Web Token that proves the submitter's identity.")
    approval: Approval | None = Field(
        default=None, description="Decision of the site's administrator, if the policy requires approval."
    )

    @property
    def all_sites(self) -> tuple[str, ...]:
        """Names of the sites that train, and then of those that only evaluate."""
        return (*self.sites, *(self.evaluators or ()))

    @property
    def scope(self) -> StudyScope | None:
        """The jobs that one approval may cover, if the study declares them. A step stands for itself by default."""
        if self.study is None:
            return None
        return self.study.scope or (StudyScope(max_jobs=1) if self.study.steps else None)

    @property
    def evaluate_only(self) -> bool:
        """Whether this site only evaluates."""
        return self.site in (self.evaluators or ())


class Usage(Part):
    """Resources held by the script's pods, over all finished runs."""

    cpu_seconds: Count | None = Field(default=None, description="Requested CPUs, multiplied by seconds on a node.")
    gpu_seconds: Count | None = Field(
        default=None, description="GPUs, or fractions of one, multiplied by seconds on a node."
    )
    job: Uid | None = Field(default=None, description="UID of the last Kubernetes Job included.")


class SiteProgress(Part):
    """The site's part in the job over all runs, as its client counts it."""

    rounds: Count | None = Field(
        default=None,
        description="Number of rounds in which the site's update was accepted, including one that the job has not completed.",
    )
    bytes_sent: Count | None = Field(default=None, description="Bytes of tensors that have left the site.")
    bytes_received: Count | None = Field(default=None, description="Bytes of tensors that the site has received.")


class JobOutputs(Part):
    """The job's folder on the site's outputs.claim."""

    claim: DnsName = Field(description="PersistentVolumeClaim with the folder.")
    folder: str = Field(max_length=512, title="a path", description="Path of the folder on the claim.")
    model_digest: Sha256Hex | None = Field(default=None, description="Digest of model.safetensors in the folder.")
    message: Sentence | None = Field(default=None, description="Why the folder has no final model, once that is known.")


class DecidingRule(Part):
    """The rule of the site's policy that allows a job, or that requires an approval for it."""

    rule: DnsLabel = Field(description="Name of the rule.")
    approved: bool = Field(description="Whether the job is accepted because of a person's approval.")
    study: DnsLabel | None = Field(default=None, description="ID of the study approval under which it runs.")
    by: str | None = Field(
        default=None, max_length=253, title="text", description="Who approved the job, if it runs under a study."
    )
    study_ended: Timestamp | None = Field(
        default=None, description="When an approval of the job's study has ended, if the job waits since then."
    )


class SiteJobStatus(Status):
    """Observed state of the assignment."""

    attempt: Count | None = Field(default=None, description="Attempt that the current run belongs to.")
    run: Count | None = Field(default=None, description="Number of the script's current run, from 1.")
    restarts: Count | None = Field(default=None, description="Number of restarts of the script.")
    usage: Usage | None = Field(
        default=None, description="Resources held by the script's pods, over all finished runs."
    )
    progress: SiteProgress | None = Field(
        default=None, description="The site's part in the job over all runs, as its client counts it."
    )
    outputs: JobOutputs | None = Field(default=None, description="The job's folder on the site's outputs.claim.")
    keeps_state: bool | None = Field(
        default=None, description="True if the script's state is on a volume, and so outlives its pod."
    )
    audit_claim: DnsName | None = Field(
        default=None, description="PersistentVolumeClaim with the client's audit log, if it is the job's own."
    )
    last_termination: Sentence | None = Field(
        default=None, description="Termination message of the last process that ended."
    )
    approved_digest: Sha256Hex | None = Field(
        default=None,
        description="Digest of the assignment that was accepted with an approval of 16 digits. That approval "
        "applies to no other assignment.",
    )
    decided_by: DecidingRule | None = Field(
        default=None, description="The rule behind the reasons Accepted and NeedsApproval of the condition Accepted."
    )
    withdrawal: Sentence | None = Field(
        default=None,
        description="Who has withdrawn the approval of the job's study and why, if the job waits for that.",
    )
    signed_by: Signer | None = Field(
        default=None, description="Who asks for the job, if the matching rule has from.issuers and so has verified it."
    )
    budget: JobCost | None = Field(default=None, description="What the job takes from the budget of its data, if any.")
    certificate_not_after: Timestamp | None = Field(
        default=None, description="Expiry time of the site's certificate for this job."
    )
    certificate_issuer: str | None = Field(
        default=None, max_length=64, title="text", description="Fingerprint of the CA that signed this certificate."
    )
    trust_bundle: str | None = Field(
        default=None, max_length=64, title="text", description="Digest of the hub's CA certificates beside it."
    )


class SiteJob(Part):
    """Assignment of one job to one site."""

    api_version: Literal["fedjob.dev/v1alpha1"] = Field(description="API version of the resource.")
    kind: Literal["SiteJob"] = Field(description="Kind of the resource.")
    metadata: ObjectMetadata = Field(description="Name of the resource, generated by the hub.")
    spec: SiteJobSpec = Field(description="The hub's assignment to the site, and the site's decision on it.")
