"""SitePolicy: the jobs that a site's administrator allows on the site's data. Without one, nothing runs."""

from collections.abc import Iterator
from typing import Annotated, Any, Literal, override

from pydantic import Field

from fedjob.api.v1alpha1.budget import MOST_BUDGETS, BudgetStatus, PrivacyBudget
from fedjob.api.v1alpha1.database import Database
from fedjob.api.v1alpha1.defects import ProtectionReason
from fedjob.api.v1alpha1.fields import (
    AnnotationValue,
    Broken,
    ByteCount,
    CommandPattern,
    ConfigKey,
    Count,
    DataVersion,
    DnsLabel,
    DnsName,
    EnvName,
    EnvValue,
    GroupId,
    ImageName,
    ImagePattern,
    ImagePrefix,
    LabelKey,
    LabelValue,
    Note,
    Part,
    Quantity,
    ResourceName,
    Sha256,
    Sha256Hex,
    Timestamp,
    UserId,
    Word,
    repeated,
)
from fedjob.api.v1alpha1.floor import merge_floor
from fedjob.api.v1alpha1.job import OTHER_THAN_OWN, Toleration
from fedjob.api.v1alpha1.metadata import ObjectMetadata
from fedjob.api.v1alpha1.names import is_own
from fedjob.api.v1alpha1.privacy import Metrics, PeerEncryption, PeerKey, Privacy
from fedjob.api.v1alpha1.submitter import Issuer, Username
from fedjob.api.v1alpha1.work import WorkStatus
from fedjob.api.v1alpha1.workflows.custom import FreeForm

POLICY_NAME = "default"
MOST_ANNOUNCED = 2048
LastWords = Literal["ExitCode", "Location", "Full"]
NodeLabelValues = Annotated[tuple[LabelValue, ...], Field(strict=False, min_length=1, max_length=32)]
BasePattern = Annotated[
    str, Field(max_length=64, pattern=r"^([0-9a-f]{64}|\*)$", title='64 hexadecimal digits, or "*"')
]
DEFAULT_BASE_QUOTA = "100Gi"
_SUB_PATH = r"^[A-Za-z0-9_-][A-Za-z0-9_.-]*(/[A-Za-z0-9_-][A-Za-z0-9_.-]*)*$"

# A list of what is allowed, so that an upgrade never lets a workflow send other data, or send to other sites.
DEFAULT_WORKFLOWS = (
    "FedAvg", "FedProx", "FedOpt", "FedAvgM", "SCAFFOLD", "FedNova", "FedDyn", "Ditto", "FedBuff",
    "Median", "TrimmedMean", "Krum", "RFA", "CenteredClipping", "NormClipping",
)  # fmt: skip


class PodLimits(Part):
    """Limits on the resources of a job's pods at the site, and on its options in spec.scheduling."""

    max_per_job: dict[ResourceName, Quantity] = Field(
        default_factory=dict,
        max_length=16,
        description="Maximum amount of each resource for all pods of a job together. A job must set limits "
        "for the resources listed here. Default: unlimited.",
    )
    priority_class_names: tuple[DnsName, ...] = Field(
        default=(), strict=False, max_length=64, description="PriorityClasses that a job may use. Default: none."
    )
    queue_names: tuple[DnsLabel, ...] = Field(
        default=(), strict=False, max_length=64, description="Kueue LocalQueues that a job may use. Default: none."
    )
    tolerations: tuple[Toleration, ...] = Field(
        default=(),
        strict=False,
        max_length=64,
        description="Tolerations that a job may add to those of pods; narrower ones are allowed too. Taints named "
        "after a resource that the job requests, such as nvidia.com/gpu, are always tolerated. Default: none.",
    )


class ExchangeLimits(Part):
    """Limits on what may leave the site."""

    max_rounds: int | None = Field(
        default=None, ge=1, le=100_000, description="Maximum number of rounds of a job. Default: unlimited."
    )
    max_norm: float | None = Field(
        default=None,
        ge=0.0001,
        le=1_000_000_000,
        description="Largest L2 norm of an update: jobs must clip theirs to it or less "
        "(model.exchange.filters; with bufferClip, both norms together). Default: unlimited.",
    )
    # No defaults in the definition: the API server would store them, and an earlier operator would reject the policy.
    last_words: LastWords | None = Field(
        default=None,
        description="What the hub learns about a failed script. ExitCode: its exit code and the cluster's message "
        "about the pod. Location: also the exception's type, and its file and line in the approved code. Full: also "
        "the messages of exceptions, warnings and skipped tasks, which can quote records. Default: Location; Full if "
        "the script's log is sent.",
    )
    script_log: Literal["Send", "Withhold"] | None = Field(
        default=None,
        description="Whether the output of scripts goes to the job's server, where `fedjob logs` reads it. It can "
        "contain anything, so it stays despite Send with lastWords: ExitCode or Location, metrics: Withhold, "
        "differential privacy or secure aggregation. Default: Withhold.",
    )
    lossless_deltas: Literal["Allow", "Forbid"] | None = Field(
        default=None,
        description="Whether the client may send and receive models as lossless deltas. Their lengths tell an observer "
        "of the network how much each MiB of a model has changed. Default: Allow.",
    )
    min_count: int | None = Field(
        default=None,
        ge=3,
        le=1_000_000,
        description="Fewest rows behind a figure. It is the lowest workflow.options.minCount of a Statistics or "
        "Regression job; with pooled thresholds, these are rows of all sites together. In a pooled evaluation, the site "
        "withholds classes and subgroups with fewer of its own rows. Default: the job decides.",
    )
    pooled_thresholds: Literal["Allow", "Forbid"] | None = Field(
        default=None,
        description="Whether a job may set workflow.options.thresholds: Pooled. The site then suppresses nothing, and "
        "the server reads small cells of the sum over all sites, which can describe one person, before it suppresses "
        "them. Default: Forbid.",
    )
    min_sites: int = Field(
        default=1,
        ge=1,
        le=256,
        description="Fewest sites whose updates must be combined before another site receives the result. Jobs "
        "with a lower quorum, and workflows that can hand on one site's model, are refused.",
    )
    metrics: Metrics = Field(
        default="Send",
        description="Whether scripts' metrics, logged values, meta, and changes to a model's configuration and "
        "tokenizer leave the site.",
    )
    peer_encryption: PeerEncryption = Field(
        default="Preferred",
        description="Messages between sites are always end-to-end encrypted. Required also rejects workflows "
        "whose server reads the single models that it hands on.",
    )
    secure_aggregation: Literal["Optional", "Required"] = Field(
        default="Optional",
        description="Required: jobs without privacy.secureAggregation: Masks are refused. It needs storage or "
        "pods.stateClaim.",
    )
    accept: tuple[ProtectionReason, ...] | None = Field(
        default=None,
        strict=False,
        max_length=16,
        description="Defects that weaken a protection, and that a job may nevertheless list in its spec.accept. "
        "Default: none.",
    )


class Limits(Part):
    """Limits for every assignment, whichever rule matches. No approval can exceed them."""

    pod: PodLimits = Field(
        default_factory=PodLimits, description="Limits on the resources and scheduling options of a job's pods."
    )
    exchange: ExchangeLimits = Field(default_factory=ExchangeLimits, description="Limits on what may leave the site.")


class GpuType(Part):
    """Nodes with one type of GPU, and the name that jobs use for it."""

    name: DnsLabel = Field(description="Name that jobs use in trainer.gpuType, such as a100.")
    node_labels: dict[LabelKey, NodeLabelValues] = Field(
        min_length=1,
        max_length=16,
        description="Labels of these nodes, each with its accepted values, such as {nvidia.com/gpu.product: "
        "[NVIDIA-A100-SXM4-80GB]}. A node must match every label.",
    )


class SiteVariable(Part):
    """An environment variable of every script at the site."""

    name: EnvName = Field(description="Name of the variable.")
    value: EnvValue = Field(description="Value of the variable.")


class ImageMirror(Part):
    """A registry from which the site pulls the images of another one."""

    source: ImagePrefix = Field(
        description="Start of the images' names in jobs, up to a /, such as registry.example.com/team or docker.io."
    )
    mirror: ImagePrefix = Field(
        description="Replacement of source, such as mirror.example.com/team. Tags and digests stay as they are."
    )
    pull_secret: DnsName | None = Field(
        default=None, description="Pull secret for the mirror, in the policy's namespace. Default: none."
    )


class SitePods(Part):
    """Settings that the site adds to the pods of every job."""

    runtime_class_name: DnsName | None = Field(
        default=None,
        description="RuntimeClass of the pods, such as gvisor. A job may request no other one. "
        "Default: that of the cluster.",
    )
    state_claim: DnsName | None = Field(
        default=None,
        description="PersistentVolumeClaim for what scripts keep between rounds, such as the state of an optimizer. "
        "Each SiteJob has a folder of its name there. Unless the claim is also in data, the kubelet may change the group "
        "of all its files to the pods' fsGroup. Default: a claim of each job from storage; without that, the state is "
        "lost with the pod, and jobs with differential privacy are refused.",
    )
    node_selector: dict[LabelKey, LabelValue] = Field(
        default_factory=dict,
        max_length=16,
        description="Labels that the nodes of the pods must have. Default: any node.",
    )
    tolerations: tuple[Toleration, ...] | None = Field(
        default=None,
        strict=False,
        max_length=16,
        description="Tolerations of the pods, with or without a GPU. Jobs need not set them, and "
        "limits.pod.tolerations need not list them. Default: none.",
    )
    gpu_runtime_class_name: DnsName | None = Field(
        default=None,
        description="RuntimeClass of the pods that request a GPU, such as nvidia. Default: runtimeClassName.",
    )
    gpu_node_selector: dict[LabelKey, LabelValue] | None = Field(
        default=None,
        max_length=16,
        description="Further labels that a node must have for pods that request a GPU. They replace those of "
        "nodeSelector with the same key. Default: none.",
    )
    gpu_tolerations: tuple[Toleration, ...] | None = Field(
        default=None,
        strict=False,
        max_length=16,
        description="Further tolerations of the pods that request a GPU, and of those that read or archive their "
        "volumes. Taints named after the requested resource, such as nvidia.com/gpu, need no entry. Default: none.",
    )
    gpu_types: tuple[GpuType, ...] = Field(
        default=(),
        strict=False,
        max_length=32,
        description="GPU types that a job may request, each name once. Default: none; jobs then get any GPU "
        "of the nodes.",
    )
    env: tuple[SiteVariable, ...] = Field(
        default=(),
        strict=False,
        max_length=64,
        description="Environment variables of every script, such as NCCL_SOCKET_IFNAME, each name once. A "
        "job's own variables take precedence.",
    )
    labels: dict[LabelKey, LabelValue] = Field(
        default_factory=dict,
        max_length=16,
        description="Labels of the pods, such as those that the site's network policies select. They cannot "
        "replace fedjob's own.",
    )
    annotations: dict[LabelKey, AnnotationValue] = Field(
        default_factory=dict, max_length=16, description="Annotations of the pods. They cannot replace fedjob's own."
    )
    image_mirrors: tuple[ImageMirror, ...] = Field(
        default=(),
        strict=False,
        max_length=16,
        description="Mirrors to pull images from; the longest matching source applies. Rules and approvals see the "
        "name in the job. Each source occurs once, and no mirror is within another. Default: none.",
    )

    def _broken_rules(self) -> Iterator[Broken]:
        # With a shared mirror, a job could run the images of one source by the allowed name of another.
        for at, entry in enumerate(self.image_mirrors):
            others = self.image_mirrors[:at] + self.image_mirrors[at + 1 :]
            if any(entry.source == other.source for other in self.image_mirrors[:at]):
                yield Broken(("imageMirrors", at, "source"), entry.source, "a source that no other entry has")
            if any(f"{entry.mirror}/".startswith(f"{other.mirror}/") for other in others):
                yield Broken(("imageMirrors", at, "mirror"), entry.mirror, "a path outside of the other mirrors")


class SiteMetrics(Part):
    """Access to the metrics of the site's pods."""

    scrape_from: tuple[DnsLabel, ...] = Field(
        default=(),
        strict=False,
        max_length=64,
        description="Namespaces whose pods may scrape the metrics of job pods, such as the one of Prometheus. "
        "Default: none.",
    )


class SiteAudit(Part):
    """Storage of the clients' audit logs."""

    claim: DnsName | None = Field(
        default=None,
        description="PersistentVolumeClaim for the logs, with a folder for each SiteJob. With it, a client sends "
        "nothing that it cannot record. The operator archives its own "
        "log there. Default: clients use pods.stateClaim without these guarantees, or else a claim of each job from "
        "storage, or else only their pods' logs; the operator creates the claim fj-audit-archive when it "
        "needs one.",
    )


class SiteOutputs(Part):
    """Storage of what jobs leave at the site."""

    claim: DnsName | None = Field(
        default=None,
        description="PersistentVolumeClaim with a folder for each job, below outputs/JOB: the final model, a record of "
        "rounds and bytes, and what the script writes to FEDJOB_OUTPUT. Not a claim in data. Default: a claim of each "
        "job from storage; without that, the site gets no final model, and the script's files are lost with the pod.",
    )


class SiteStorage(Part):
    """The PersistentVolumeClaims that the operator creates for each job: one for its state, one for its records."""

    storage_class_name: DnsName | None = Field(
        default=None, description="StorageClass of the claims. Default: the cluster's default."
    )
    access_mode: Literal["ReadWriteOnce", "ReadWriteMany"] = Field(
        default="ReadWriteOnce",
        description="Access mode of the claims. A script on several nodes gets claims only with ReadWriteMany.",
    )
    state_size: ByteCount = Field(
        default="20Gi",
        description="Size of the claim for a script's state and for models in transfer. A job with a higher "
        "trainer.resources.limits.ephemeral-storage gets that instead.",
    )
    records_size: ByteCount = Field(
        default="10Gi",
        description="Size of the claim for the final model, the script's outputs, its audit log and its privacy "
        "records. The operator never deletes it.",
    )
    keep_days: int = Field(
        default=14,
        ge=1,
        le=36_500,
        description="Days after which the claim with the state of a complete or deleted job is deleted, unless it "
        "has weights that the hub lacks.",
    )


class BaseCopy(Part):
    """A base model that the site already has."""

    digest: Sha256Hex = Field(description="Digest of the model, as in a job. The copy is verified before each use.")
    claim: DnsName = Field(description="PersistentVolumeClaim in the policy's namespace. No script may write to it.")
    sub_path: str | None = Field(
        default=None,
        min_length=1,
        max_length=1024,
        pattern=_SUB_PATH,
        title="a relative path without '..'",
        description="Folder with the model's config.json. Default: the whole volume.",
    )


class SiteBases(Part):
    """The base models of jobs, and their storage."""

    accept: Literal["Any", "Copies", "None"] | None = Field(
        default=None,
        description="Base models that jobs may use, whichever rule matches. Copies: only those in copies, so that the "
        "site downloads none. Default: Any.",
    )
    claim: DnsName | None = Field(
        default=None,
        description="PersistentVolumeClaim that keeps downloaded models for later jobs, below _bases. Not a claim in "
        "data. Default: pods.stateClaim unless it is in data, else outputs.claim; without one, each pod downloads "
        "its own.",
    )
    quota: ByteCount | None = Field(
        default=None,
        description="Total size of the downloaded models. The least recently used are deleted to make room, and a job "
        f"with a larger one is refused. Default: {DEFAULT_BASE_QUOTA}.",
    )
    copies: tuple[BaseCopy, ...] | None = Field(
        default=None,
        strict=False,
        max_length=64,
        description="Models that the site already has, and does not download. Default: none.",
    )


class DirectPeers(Part):
    """Other sites, for workflows whose sites send each other messages."""

    namespaces: tuple[DnsLabel, ...] = Field(
        default=(),
        strict=False,
        max_length=256,
        description="Namespaces of the sites whose clients may connect to this site's client of the same job, and it "
        "to them. Default: none; models then travel through the job's server.",
    )
    keys: tuple[PeerKey, ...] = Field(
        default=(),
        strict=False,
        max_length=256,
        description="Pinned keys of other sites; list a site twice while it changes its key. With any entry, the client "
        "exchanges messages only with pinned sites, and only encrypted. Default: the hub vouches for other sites.",
    )


class DataVolume(Part):
    """A volume or a database with data of the site, and the name that jobs use for it."""

    name: DnsLabel = Field(description="Name that jobs use in spec.sites[].data.")
    version: DataVersion | None = Field(
        default=None,
        description="Version of the data, such as v3, which a job may require in spec.sites[].dataVersion. "
        "Default: none.",
    )
    claim: DnsName | None = Field(
        default=None,
        description="PersistentVolumeClaim in the policy's namespace. Required, unless database names a server.",
    )
    database: Database | None = Field(
        default=None,
        exclude_if=lambda value: value is None,
        description="Database with the data. A job then needs a query, and its script gets only the result. It needs "
        "storage or pods.stateClaim. Default: scripts mount the claim.",
    )
    budget: DnsLabel | None = Field(
        default=None,
        description="Name in spec.budgets. Only jobs with differential privacy may then use the data, and each is "
        "charged. All entries with the same claim or database have the same budget. Default: none.",
    )
    sub_path: str | None = Field(
        default=None,
        min_length=1,
        max_length=1024,
        pattern=_SUB_PATH,
        title="a relative path without '..'",
        description="Folder in the volume. Default: the whole volume.",
    )
    read_only: bool = Field(
        default=True,
        description="Whether the volume is mounted read-only. If not, the pods' user or one of their groups needs "
        "permission to write; see fsGroup.",
    )
    supplemental_groups: tuple[GroupId, ...] = Field(
        default=(),
        strict=False,
        max_length=16,
        description="Supplemental groups of the pods, such as the group that may read an NFS export.",
    )
    run_as_user: UserId | None = Field(
        default=None,
        description="User of the pods, for files that only their owner may read. Default: that of the installation, "
        "normally 65532.",
    )
    run_as_group: GroupId | None = Field(
        default=None,
        description="Primary group of the pods, which owns the files that they create. Default: that of the "
        "installation, normally 65532.",
    )
    fs_group: GroupId | None = Field(
        default=None,
        description="fsGroup of the pods, such as 65532 to write to an empty volume. Warning: unless the volume is "
        "read-only, the kubelet gives all its files to this group and makes them group-writable, also outside subPath. "
        "Default: ownership and permissions stay as they are.",
    )

    @property
    def source(self) -> str:
        """What has the records: the claim, or the database's address. Entries with one source share a budget."""
        return self.claim or (self.database.address if self.database else "")

    def _broken_rules(self) -> Iterator[Broken]:
        has_server = self.database is not None and not self.database.is_file
        if self.claim is None and not has_server:
            yield Broken(("claim",), None, "the claim with the files, or else database with the URL of a server")
        if self.claim is not None and has_server:
            yield Broken(("claim",), self.claim, "no claim, as database.url names a server")
        if self.database is not None and not self.read_only:
            yield Broken(("readOnly",), False, "true for a database")


class CatalogEntry(Part):
    """The description of a dataset, for the authors of jobs."""

    name: DnsLabel = Field(description="Name of the dataset in spec.data of the SitePolicy.")
    description: str | None = Field(
        default=None,
        max_length=2000,
        title="text",
        description="Plain text, such as the cohort and the names of its files. Default: none.",
    )
    schema_: str | None = Field(
        default=None,
        alias="schema",
        max_length=65_536,
        title="the text of a schema.json, such as a block after `schema: |`",
        description="Frictionless Table Schema, as JSON text. For a database, a Data Package with the schemas of its "
        "tables, as `fedjob data schema URL` prints it. Default: none.",
    )


class Webhook(Part):
    """An incoming webhook of Slack, Mattermost or Teams."""

    secret: DnsName | None = Field(
        default=None,
        description="Secret in the policy's namespace, with the https URL under the key url, and optionally the "
        "server's CA under ca.crt. Default: no messages are sent.",
    )
    console_url: str | None = Field(
        default=None,
        max_length=512,
        pattern=r"^https?://([A-Za-z0-9.-]+|\[[0-9a-f:]+\])(:[0-9]{1,5})?(/[A-Za-z0-9_-]+)*/?$",
        title="a URL, such as https://fedjob.example.org",
        description="Address of the site's console, for links. Default: console.url of the chart or of site.yaml.",
    )
    direct: bool | None = Field(
        default=None, description="Whether to bypass the proxy, as for an internal chat server. Default: false."
    )


class CaBundle(Part):
    """CA certificates that scripts trust for outgoing HTTPS."""

    config_map: DnsName = Field(description="ConfigMap in the policy's namespace.")
    key: ConfigKey = Field(
        default="ca.crt",
        description="Key of the ConfigMap. It holds all certificates to trust, in PEM, including those of public CAs.",
    )


class Origin(Part):
    """Origin of a job. An unset field matches every origin."""

    hubs: tuple[DnsName, ...] | None = Field(
        default=None,
        strict=False,
        min_length=1,
        max_length=16,
        description="Trust domains of hubs. Default: every hub.",
    )
    namespaces: tuple[DnsLabel, ...] | None = Field(
        default=None,
        strict=False,
        min_length=1,
        max_length=256,
        description="Namespaces at the hub. Default: every namespace.",
    )
    issuers: tuple[DnsLabel, ...] | None = Field(
        default=None,
        strict=False,
        min_length=1,
        max_length=32,
        description="Names in spec.issuers. The job needs a token for this site by one of them. Default: no token "
        "is needed, and none is read.",
    )
    submitters: tuple[Username, ...] | None = Field(
        default=None,
        strict=False,
        min_length=1,
        max_length=256,
        description="Names of submitters. With issuers, the name in the token counts; without, the Kubernetes user "
        "at the hub, for which the site has only the hub's word. Default: anyone, also an unknown submitter.",
    )


class AllowedImage(Part):
    """Images that a job may use."""

    repository: ImagePattern = Field(
        description="Repository, such as registry.example/team/digits or registry.example/team/*. The "
        "registry cannot have a wildcard."
    )
    digests: tuple[Sha256, ...] = Field(
        default=(),
        strict=False,
        max_length=64,
        description="Digests, one of which the image reference must have. Default: any tag or digest.",
    )


class Check(Part):
    """A condition of the site's own that a job must meet."""

    expression: str = Field(
        min_length=1,
        max_length=2048,
        title="a CEL expression",
        description="CEL expression over job, submitter, data and budget, such as job.workflow.rounds <= 50. It must be "
        "true; an error refuses the job. The hub never sees it.",
    )
    message: str = Field(
        min_length=1, max_length=256, title="text", description="What the hub and the job's author are told otherwise."
    )


class Rule(Part):
    """A rule for jobs that may run. The first rule that matches a job decides."""

    name: DnsLabel = Field(description="Name of the rule, shown in messages and in the record of decisions.")
    from_: Origin = Field(default_factory=Origin, alias="from", description="Origin of the job.")
    images: tuple[AllowedImage, ...] = Field(
        strict=False,
        min_length=1,
        max_length=64,
        description="Images that may run. The job's image must match one of them.",
    )
    workflows: tuple[Word, ...] | None = Field(
        default=None,
        strict=False,
        min_length=1,
        max_length=32,
        description="Workflows that may run. Default: those that only aggregate updates at the server: "
        f"{', '.join(DEFAULT_WORKFLOWS)}.",
    )
    data: tuple[DnsLabel, ...] | None = Field(
        default=None,
        strict=False,
        max_length=64,
        description="Names in spec.data that a job may train on. Default: all.",
    )
    env: tuple[EnvName, ...] = Field(
        default=(),
        strict=False,
        max_length=64,
        description="Environment variables that the job may set. Default: none.",
    )
    any_env: bool | None = Field(
        default=None,
        description="Whether the job may set any environment variable. It counts only with inlineCode: Allow, under "
        "which the job's code can set them too. Secrets and ConfigMaps must still be listed. Default: false.",
    )
    secrets: tuple[DnsName, ...] = Field(
        default=(),
        strict=False,
        max_length=64,
        description="Secrets in the policy's namespace that the job's variables may reference "
        "(env[].valueFrom). The author of the script can read their values. Default: none.",
    )
    config_maps: tuple[DnsName, ...] = Field(
        default=(),
        strict=False,
        max_length=64,
        description="ConfigMaps in the policy's namespace that the job's variables may reference. Default: none.",
    )
    inline_code: Literal["Deny", "Allow"] = Field(
        default="Deny",
        description="Whether a job may bring its own code. Deny: only code in the image runs; the job must "
        "have no files (spec.trainer.files) and no query, and its command must match one of commands. Allow: the job may "
        "have both.",
    )
    commands: tuple[CommandPattern, ...] | None = Field(
        default=None,
        strict=False,
        max_length=64,
        description="Commands that may run, each a list of the program and all its arguments, such as "
        "[python, /app/train.py, --lr=*]. Default: none if inlineCode is Deny, any if it is Allow.",
    )
    bases: tuple[BasePattern, ...] | None = Field(
        default=None,
        strict=False,
        max_length=64,
        description='Digests of the base models that a job may use; "*" for any. Default: none with both approval: '
        "Automatic and inlineCode: Deny, else any.",
    )
    checks: tuple[Check, ...] = Field(
        default=(),
        strict=False,
        max_length=16,
        description="Further conditions, all of which a job must meet to match the rule. Default: none.",
    )
    approval: Literal["Manual", "Automatic"] = Field(
        default="Manual",
        description="How a matching job is approved. Manual: by a person, with `fedjob approve`. "
        "Automatic: immediately.",
    )
    study_approval: Literal["Allow", "AllowDifferencing", "Forbid"] | None = Field(
        default=None,
        description="Whether a person may approve all jobs of a study at once (spec.study.scope). Allow excludes "
        "Statistics and Regression, as the difference between two results can describe one record; "
        "AllowDifferencing includes them. Default: Allow.",
    )
    publish: bool | None = Field(
        default=None,
        description="Whether the hub and the rule's namespaces see its name, images, workflows and approval. "
        "Default: false.",
    )
    valid_until: Timestamp | None = Field(default=None, description="Expiry time of the rule. Default: never.")

    @property
    def allowed_env(self) -> tuple[str, ...] | None:
        """The variables that a job may set, None for all."""
        return None if self.any_env and self.inline_code == "Allow" else self.env

    @property
    def allowed_bases(self) -> tuple[str, ...] | None:
        """The digests of the base models that a job may use, None for all."""
        if self.bases is not None:
            return None if "*" in self.bases else self.bases
        # Such a rule has never let a job bring files that no person sees.
        return () if (self.approval, self.inline_code) == ("Automatic", "Deny") else None

    @property
    def vets_code(self) -> bool:
        """Whether only code runs that the site has chosen."""
        return self.approval == "Manual" or (self.inline_code == "Deny" and all(each.digests for each in self.images))

    def _broken_rules(self) -> Iterator[Broken]:
        for field, names in (("secrets", self.secrets), ("configMaps", self.config_maps)):
            yield from (Broken((field, at), name, OTHER_THAN_OWN) for at, name in enumerate(names) if is_own(name))


class PolicySpec(Part):
    """Jobs that may run at the site, and their limits."""

    suspend: bool = Field(
        default=False,
        description="Whether the site is suspended. All its clients are stopped immediately, and no job is accepted.",
    )
    limits: Limits = Field(
        default_factory=Limits,
        description="Limits for every assignment, whichever rule matches. No approval can exceed them.",
    )
    floor: Limits | None = Field(
        default=None,
        description="Deprecated: use limits. If both set a field, the stricter value applies, and a list allows only "
        "what is in both.",
    )
    pods: SitePods = Field(
        default_factory=SitePods,
        description="Settings that the site adds to the pods of every job. Changes do not affect running pods.",
    )
    metrics: SiteMetrics = Field(default_factory=SiteMetrics, description="Access to the metrics of the site's pods.")
    audit: SiteAudit = Field(default_factory=SiteAudit, description="Storage of the clients' audit logs.")
    outputs: SiteOutputs = Field(default_factory=SiteOutputs, description="Storage of what jobs leave at the site.")
    storage: SiteStorage | None = Field(
        default=None,
        description="Claims that the operator creates for each job, in place of those of pods.stateClaim, audit.claim "
        "and outputs.claim that are not set. The chart fedjob-site sets it. Default: none.",
    )
    bases: SiteBases | None = Field(
        default=None, description="The base models of jobs, and their storage. Default: the defaults of its fields."
    )
    peers: DirectPeers = Field(
        default_factory=DirectPeers, description="Direct connections to other sites, and their pinned keys."
    )
    data: tuple[DataVolume, ...] = Field(
        default=(),
        strict=False,
        max_length=256,
        description="Datasets of the site, each name once. Hubs see only names and versions.",
    )
    catalog: tuple[CatalogEntry, ...] = Field(
        default=(),
        strict=False,
        max_length=256,
        description="Datasets to publish, each name once. The hub shows one to the namespaces of the rules that allow "
        "it. Default: none.",
    )
    webhook: Webhook | None = Field(
        default=None, description="Chat channel that is told about jobs that wait for approval. Default: none."
    )
    budgets: tuple[PrivacyBudget, ...] = Field(
        default=(),
        strict=False,
        max_length=MOST_BUDGETS,
        description="Privacy budgets that entries of data refer to, each name once. They need storage or pods.stateClaim. "
        "Default: none.",
    )
    ca_bundle: CaBundle | None = Field(
        default=None,
        description="CA certificates that scripts trust for outgoing HTTPS, instead of public CAs. "
        "Connections between clients and servers are not affected. Default: those of the image.",
    )
    issuers: tuple[Issuer, ...] = Field(
        default=(),
        strict=False,
        max_length=32,
        description="Issuers of the tokens that rules can require, each name once. Default: none.",
    )
    rules: tuple[Rule, ...] = Field(
        default=(),
        strict=False,
        max_length=64,
        description="Rules in order of evaluation, each name once. Default: none, so that nothing runs.",
    )

    @override
    def model_post_init(self, context: Any, /) -> None:
        """Merge `floor` into `limits`, so that no reader of a policy can overlook it."""
        if self.floor is None:
            return
        vars(self).update(limits=merge_floor(self.limits, self.floor), floor=None)  # the model is frozen
        self.model_fields_set.add("limits")
        self.model_fields_set.discard("floor")

    def _broken_rules(self) -> Iterator[Broken]:
        yield from repeated([volume.name for volume in self.data], ("data",), "volume")
        yield from repeated([rule.name for rule in self.rules], ("rules",), "rule")
        yield from repeated([entry.name for entry in self.catalog], ("catalog",), "dataset")
        issuers = [issuer.name for issuer in self.issuers]
        yield from repeated(issuers, ("issuers",), "issuer")
        for number, rule in enumerate(self.rules):
            for at, name in enumerate(rule.from_.issuers or ()):
                if name not in issuers:
                    yield Broken(("rules", number, "from", "issuers", at), name, "the name of an entry of spec.issuers")
        yield from repeated([gpu.name for gpu in self.pods.gpu_types], ("pods", "gpuTypes"), "GPU type")
        yield from repeated([variable.name for variable in self.pods.env], ("pods", "env"), "variable")
        bases = self.bases or SiteBases()
        for field, claim in (("audit", self.audit.claim), ("outputs", self.outputs.claim), ("bases", bases.claim)):
            if claim is not None and any(volume.claim == claim for volume in self.data):
                yield Broken((field, "claim"), claim, "a claim that is not in data, which scripts can mount")
        yield from self._broken_state_rules()
        yield from self._broken_budget_rules()
        yield from self._broken_database_rules()

    def choose_last_words(self, privacy: Privacy) -> LastWords:
        """Return the value of limits.exchange.lastWords that holds for a job."""
        limits = self.limits.exchange
        withholds_metrics = privacy.withholds_metrics or limits.metrics == "Withhold"
        if withholds_metrics and privacy.differential is not None:
            return "ExitCode"  # errors are outside epsilon, like metrics
        if limits.last_words is not None:
            return limits.last_words
        is_protected = withholds_metrics or privacy.masks or privacy.differential is not None
        return "Full" if limits.script_log == "Send" and not is_protected else "Location"

    def _broken_state_rules(self) -> Iterator[Broken]:
        field, claim = ("pods", "stateClaim"), self.pods.state_claim
        required = self.limits.exchange.secure_aggregation == "Required"
        has_volume = claim is not None or self.storage is not None
        if required and not has_volume:
            why = "clients record there what they open"
            yield Broken(field, None, f"a claim with secureAggregation: Required, unless storage is set; {why}")
        elif self.budgets and not has_volume:
            yield Broken(field, None, "a claim with budgets, unless storage is set; clients count their rounds there")
        if self.budgets and claim is not None and any(volume.claim == claim for volume in self.data):
            yield Broken(field, claim, "a claim that is not in data, with budgets: it holds state without noise")

    def _broken_budget_rules(self) -> Iterator[Broken]:
        budgets, first = [budget.name for budget in self.budgets], dict[str, DataVolume]()
        yield from repeated(budgets, ("budgets",), "budget")
        for at, volume in enumerate(self.data):
            if volume.budget not in (None, *budgets):
                yield Broken(("data", at, "budget"), volume.budget, "the name of an entry of budgets")
            elif volume.claim and (other := first.setdefault(volume.claim, volume)).budget != volume.budget:
                same = f"{other.budget or 'no value'}, as in {other.name}, which has the same claim"
                yield Broken(("data", at, "budget"), volume.budget, same)
        for at, rule in enumerate(self.rules):
            reached = [each.name for each in self.data if each.budget and (rule.data is None or each.name in rule.data)]
            if reached and not rule.vets_code:
                why = f"the rule allows {reached[0]}, which has a budget, and a script can bypass the noise"
                allowed = f"Manual, or digests for all images and inlineCode: Deny: {why}"
                yield Broken(("rules", at, "approval"), rule.approval, allowed)

    def _broken_database_rules(self) -> Iterator[Broken]:
        databases = [entry.database for entry in self.data if entry.database is not None]
        field, claim = ("pods", "stateClaim"), self.pods.state_claim
        if databases and claim is None and self.storage is None:
            yield Broken(field, None, "a claim with a database, unless storage is set; it holds the results of queries")
        if databases and claim is not None and any(entry.claim == claim for entry in self.data):
            yield Broken(field, claim, "a claim that is not in data, with a database: it holds the results of queries")


class PodDefaults(Part):
    """The operator's settings for the pods at a site."""

    images: tuple[ImageName, ...] | None = Field(
        default=None,
        strict=False,
        max_length=2,
        description="The hub's server and runtime images, under the names of the site's mirrors. Set only in the hub's "
        "cluster.",
    )
    image_pull_secrets: tuple[Note, ...] | None = Field(
        default=None, strict=False, max_length=256, description="Pull secrets of the pods, and of these mirrors."
    )
    labels: FreeForm | None = Field(default=None, description="Labels of the pods, besides those of spec.pods.")
    annotations: FreeForm | None = Field(
        default=None, description="Annotations of the pods, besides those of spec.pods."
    )
    security_context: FreeForm | None = Field(
        default=None, description="Security context of the pods, unless their entry of spec.data changes it."
    )


class PolicyStatus(WorkStatus):
    """Observed state of the policy."""

    operator_namespace: DnsLabel | None = Field(
        default=None, description="Namespace of the site's operator. Its Lease fedjob-operator shows whether it runs."
    )
    site_key: Sha256 | None = Field(
        default=None, description="Fingerprint of the site key, which other sites pin in their spec.peers.keys."
    )
    next_site_key: Sha256 | None = Field(
        default=None, description="Fingerprint of the key that will replace it. Set only during a rotation."
    )
    peer_trust: Literal["Hub", "Pins"] | None = Field(
        default=None,
        description="What vouches for the keys of other sites. Pins: spec.peers.keys. Hub: the hub, because no key is "
        "pinned, or because the site is in the hub's cluster, where the hub can read its keys and replace its client.",
    )
    budgets: tuple[BudgetStatus, ...] | None = Field(
        default=None, strict=False, max_length=MOST_BUDGETS, description="What has been spent of each budget."
    )
    budget_summary: Note | None = Field(default=None, description="The same as text, such as ε 3.2/8.")
    ledger_entries: Count | None = Field(
        default=None, description="Number of entries that the site's ledger has had. A ledger with fewer is refused."
    )
    announced: tuple[DnsLabel, ...] | None = Field(
        default=None,
        strict=False,
        max_length=MOST_ANNOUNCED,
        description="Digests of the waiting requests that spec.webhook has been told about.",
    )
    pod_defaults: PodDefaults | None = Field(
        default=None,
        description="The operator's settings for pods, with which `fedjob site download` and `fedjob audit` start a "
        "pod like a client.",
    )


class SitePolicy(Part):
    """The policy of one site. It is named default and applies to the SiteJobs in its namespace."""

    api_version: Literal["fedjob.dev/v1alpha1"] = Field(description="API version of the resource.")
    kind: Literal["SitePolicy"] = Field(description="Kind of the resource.")
    metadata: ObjectMetadata = Field(description="Name of the policy, which is default, and the site's namespace.")
    spec: PolicySpec = Field(description="Jobs that may run at the site, and their limits.")

    def _broken_rules(self) -> Iterator[Broken]:
        if self.metadata.name != POLICY_NAME:
            allowed = f"{POLICY_NAME}, because a namespace has one policy"
            yield Broken(("metadata", "name"), self.metadata.name, allowed)
