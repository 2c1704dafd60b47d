"""FederatedJob, fedjob.dev/v1alpha1: the resource that describes one training job, on a cluster or in a local run.

These models are the single source of the field reference, the editors' JSON schema and the validation errors of job
files. A field exists only once it has an effect: an unsupported field is rejected, never ignored.
"""

from collections.abc import Iterator
from typing import Any, Final, Literal

from pydantic import Field, field_validator

from fedjob.api.limits import BASE_BYTES_PER_SECOND, CODE_BYTES
from fedjob.api.v1alpha1.base_model import Base
from fedjob.api.v1alpha1.database import Query, digest_query, names_file
from fedjob.api.v1alpha1.defects import Acceptances
from fedjob.api.v1alpha1.fields import (
    MAX_ROUND_SECONDS,
    MAX_SECONDS,
    AnnotationValue,
    Argument,
    Broken,
    ByteCount,
    ConfigKey,
    DataVersion,
    DnsLabel,
    DnsName,
    EnvName,
    EnvValue,
    ExitCode,
    FileName,
    FileText,
    ImageName,
    JobName,
    LabelKey,
    LabelValue,
    MetricName,
    ModelPath,
    ObjectName,
    Part,
    Quantity,
    ResourceName,
    Sha256Hex,
    TensorPattern,
    byte_count,
    hide_default,
    repeated,
)
from fedjob.api.v1alpha1.inputs import MOST_INPUTS, Input
from fedjob.api.v1alpha1.metadata import ObjectMetadata
from fedjob.api.v1alpha1.names import CHILD_PREFIX, is_own
from fedjob.api.v1alpha1.privacy import (
    Privacy,
    broken_mask_rules,
    broken_noise_rules,
    broken_privacy_rules,
    broken_threshold_rules,
    least_updates,
)
from fedjob.api.v1alpha1.study import Study, find_step
from fedjob.api.v1alpha1.submitter import Token, Username
from fedjob.api.v1alpha1.tracking import MOST_TRACKED, ParameterPath, Tracker, broken_tracking_rules
from fedjob.api.v1alpha1.workflow import GOAL_DESCRIPTION, broken_evaluation_rules, broken_round_rules
from fedjob.api.v1alpha1.workflow_lists import AVERAGING, REPLACING, UNSCORED
from fedjob.api.v1alpha1.workflows import AnyWorkflow
from fedjob.api.v1alpha1.workflows.overlap import broken_overlap_rules
from fedjob.api.v1alpha1.workflows.peer import PeerWorkflow

API_VERSION: Final = "fedjob.dev/v1alpha1"
KIND: Final = "FederatedJob"
MAX_FILES_BYTES = CODE_BYTES.value
RESERVED_ENV_PREFIX = "FEDJOB_"
SERVER_NAME = "server"
OTHER_THAN_OWN = f"an object not owned by fedjob; names starting with {CHILD_PREFIX} are reserved"


class Metadata(ObjectMetadata):
    """Name of the job, with labels and annotations."""

    name: JobName = Field(description="Name of the job, unique in its namespace.")
    namespace: DnsLabel = Field(default="default", description="Kubernetes namespace of the job.")


class KeyReference(Part):
    """A key of a Secret or ConfigMap in the namespace where the script runs."""

    name: DnsName = Field(description="Name of the object. Names starting with fj- are reserved and rejected.")
    key: ConfigKey = Field(description="Key in the data of the object.")

    def _broken_rules(self) -> Iterator[Broken]:
        if is_own(self.name):
            yield Broken(("name",), self.name, OTHER_THAN_OWN)


class ValueSource(Part):
    """Source of a variable's value at a site."""

    secret_key_ref: KeyReference | None = Field(default=None, description="Key of a Secret.")
    config_map_key_ref: KeyReference | None = Field(default=None, description="Key of a ConfigMap.")

    def _broken_rules(self) -> Iterator[Broken]:
        if (self.secret_key_ref is None) == (self.config_map_key_ref is None):
            yield Broken(("secretKeyRef",), None, "exactly one of secretKeyRef and configMapKeyRef")

    def __str__(self) -> str:
        """Return the source as messages name it: "the Secret tracking, key token"."""
        found = self.secret_key_ref or self.config_map_key_ref
        assert found is not None
        return f"the {'Secret' if self.secret_key_ref else 'ConfigMap'} {found.name}, key {found.key}"


class EnvVar(Part):
    """An environment variable of the training script."""

    name: EnvName = Field(description="Name of the variable. Names starting with FEDJOB_ are reserved.")
    value: EnvValue | None = Field(default=None, description="Value of the variable.")
    value_from: ValueSource | None = Field(
        default=None,
        description="Source of the value, such as a token, in each site's own namespace. The site's policy "
        "must allow it. A local run takes the value from the variable of the same name in its environment.",
    )

    def _broken_rules(self) -> Iterator[Broken]:
        if (self.value is None) == (self.value_from is None):
            yield Broken(("value",), self.value, "exactly one of value and valueFrom")
        if self.name.startswith(RESERVED_ENV_PREFIX):
            yield Broken(("name",), self.name, f"a name without the reserved prefix {RESERVED_ENV_PREFIX}")


class Resources(Part):
    """Compute resources of a container, as in a Kubernetes pod."""

    limits: dict[ResourceName, Quantity] = Field(
        default_factory=dict, max_length=16, description="Maximum amount that the container may use."
    )
    requests: dict[ResourceName, Quantity] = Field(
        default_factory=dict, max_length=16, description="Amount reserved on the node. Default: the limits."
    )


def _default_command(given: dict[str, Any]) -> tuple[str, ...]:
    """Return the command of a job that sets none: its train.py, or nothing, which a rule rejects."""
    return ("python", "train.py") if "train.py" in given["files"] else ()


class Trainer(Part):
    """The training script and its environment at every site."""

    image: ImageName | None = Field(
        default=None,
        description="Container image of the training script. Default: the runtime image configured at the hub.",
    )
    files: dict[FileName, FileText] = Field(
        default_factory=dict,
        max_length=64,
        description="Text files of the script, name to content, at most 262144 bytes in total. The script "
        "starts in a writable copy of them.",
    )
    command: tuple[Argument, ...] = Field(
        default_factory=_default_command,
        strict=False,
        min_length=1,
        max_length=64,
        description="Training script and its arguments. Default: python train.py if files contains train.py; "
        "otherwise required.",
    )
    env: tuple[EnvVar, ...] = Field(
        default=(), strict=False, max_length=64, description="Environment variables of the script."
    )
    resources: Resources = Field(
        default_factory=Resources,
        description="Compute resources of the script's container. Default on Kubernetes, for each resource in neither "
        "limits nor requests: the namespace's LimitRange, else requests of 50m CPU and 256Mi memory, unless the job "
        "has a queue.",
    )
    gpu_type: DnsLabel | None = Field(
        default=None,
        description="GPU type, by the name that the sites use for it, such as a100. A site without it refuses "
        "the job. Default: any type that the site has.",
    )
    processes_per_node: int = Field(
        default=1,
        ge=1,
        le=64,
        description="Number of script processes per pod, usually one per GPU. If a site runs more than one "
        "process, torchrun starts the command, which must begin with python or python3; interpreter options "
        "may follow.",
    )
    nodes: int = Field(
        default=1,
        ge=1,
        le=64,
        description="Number of pods that train together at a site, each running processesPerNode processes.",
    )
    shared_memory: Quantity | None = Field(
        default=None,
        description="Size of /dev/shm, which data loaders use to pass batches. It counts towards the "
        "container's memory. Default: the container's memory limit, or 1Gi without one.",
    )

    def _broken_rules(self) -> Iterator[Broken]:
        if not self.command:
            yield Broken(("command",), None, "a list of 1 to 64 strings, or train.py in files")
        elif self.processes_per_node * self.nodes > 1 and self.command[0] not in ("python", "python3"):
            above = "processesPerNode" if self.processes_per_node > 1 else "nodes"
            allowed = f"python or python3, because torchrun starts the command when {above} is above 1"
            yield Broken(("command", 0), self.command[0], allowed)
        yield from repeated([variable.name for variable in self.env], ("env",), "variable")
        yield from _broken_file_rules(self.files)


def _broken_file_rules(files: dict[str, str]) -> Iterator[Broken]:
    total = sum(len(text.encode()) for text in files.values())
    if total > MAX_FILES_BYTES:
        yield Broken(
            ("files",), f"{total} bytes", f"at most {MAX_FILES_BYTES} bytes in total; put larger code in the image"
        )
    for name in files:
        folders = [name[:end] for end, character in enumerate(name) if character == "/"]
        if taken := [folder for folder in folders if folder in files]:
            yield Broken(("files", name), name, f"a path outside {taken[0]}, which is a file")


MAX_SITES = 256


class Site(Part):
    """A participating site: an organization that trains or evaluates on its own data."""

    name: DnsLabel = Field(description="Name of the site, unique in the job.")
    required: bool = Field(default=False, description="Whether a round counts only with this site's result.")
    # Dumps omit it unless it is true: the digests of other jobs stay, and earlier releases reject only this one.
    evaluate_only: bool | None = Field(
        default=None,
        exclude_if=lambda value: value is None,
        description="Whether the site never trains, and only evaluates the final and the best model. It counts towards "
        "no quorum, and its metrics are reported separately. privacy.differential does not cover it. Default: false.",
    )
    data: DnsLabel | None = Field(
        default=None,
        description="Logical name of the training data. The site's policy maps it to a volume, a local run to "
        "a path. The script finds the path in FEDJOB_DATA.",
    )
    data_version: DataVersion | None = Field(
        default=None,
        description="Version of the training data. The site trains only while its policy names this version. "
        "Default: any.",
    )
    query: Query | None = Field(
        default=None,
        exclude_if=lambda value: value is None,
        description="SQL that selects the rows if the data is a database: one SELECT, or for fedjob's commands the name "
        "of a .sql file beside the job file. FEDJOB_DATA is then a Parquet file with its result. Default: none.",
    )
    examples: int | None = Field(
        default=None,
        ge=1,
        le=2**53,
        description="Number of records at the site, for privacy.differential. It is public and may be rounded. It "
        "is the site's weight, and sets the sampling rate of the unit Record. Default, for the unit Site: equal weights.",
    )
    args: tuple[Argument, ...] = Field(
        default=(),
        strict=False,
        max_length=64,
        description="Arguments of the script at this site, after those in trainer.command.",
    )
    env: tuple[EnvVar, ...] = Field(
        default=(),
        strict=False,
        max_length=64,
        description="Environment variables of the script at this site. They override those of the trainer.",
    )
    resources: Resources | None = Field(
        default=None,
        description="Compute resources of the script's container at this site. Default: those of the trainer.",
    )
    gpu_type: DnsLabel | None = Field(default=None, description="GPU type at this site. Default: that of the trainer.")
    token: Token | None = Field(
        default=None,
        description="JSON Web Token that proves the submitter's identity to this site, written by `fedjob sign`. No "
        "other site receives it. Default: none.",
    )

    @property
    def rows_version(self) -> str | None:
        """What tells the site's rows from others of the same data, in records: its dataVersion and its query."""
        of_query = self.query and f"query:{digest_query(self.query)[:12]}"
        return " ".join(filter(None, (self.data_version, of_query))) or None

    @field_validator("evaluate_only")
    @classmethod
    def _unset_if_false(cls, value: bool | None) -> bool | None:
        return value or None

    def _broken_rules(self) -> Iterator[Broken]:
        if self.name == SERVER_NAME:
            yield Broken(
                ("name",), self.name, f"a name other than {SERVER_NAME}, which is reserved for the job's server"
            )
        if self.data_version is not None and self.data is None:
            yield Broken(("dataVersion",), self.data_version, "a version only together with data")
        if self.query is not None and self.data is None:
            yield Broken(("data",), None, "the name of the site's database, as the site has a query")
        if self.query is not None and not self.query.strip():
            yield Broken(("query",), self.query, "a SELECT; the query or its file is empty")
        if self.query is not None and names_file(self.query):
            yield Broken(("query",), self.query, "the SQL itself; `fedjob submit` and `fedjob manifest` read the file")
        if self.evaluate_only and self.required:
            yield Broken(("required",), True, "false with evaluateOnly: the site takes part in no round")
        if self.evaluate_only and self.examples is not None:
            yield Broken(
                ("examples",), self.examples, "no value with evaluateOnly: the site has no weight and no noise"
            )
        yield from repeated([variable.name for variable in self.env], ("env",), "variable")


class InitialModel(Part):
    """Source of the initial model."""

    path: ModelPath | None = Field(
        default=None,
        description="Path of a safetensors file, or of a folder in which `save_pretrained` has saved a model or an "
        "adapter. A relative path starts at the folder of the job file. `fedjob submit` uploads the model to the "
        "server's volume.",
    )
    from_job: JobName | None = Field(
        default=None,
        description="Job in the same namespace whose final model is copied, once that job is complete. A local run "
        "takes that job's latest run.",
    )
    digest: Sha256Hex | None = Field(
        default=None,
        description="Digest that the model of path or fromJob must have, as `fedjob digest FILE` prints it; for an "
        "adapter, that of adapter_model.safetensors. Default: that of the file when the job is submitted.",
    )
    object: ObjectName | None = Field(
        default=None,
        description="Module, state dict or list of arrays in the trainer's code, or a class or function that returns "
        "one. Arguments are Python literals. It is evaluated once. On a cluster, this code runs at the hub, in the "
        "runtime image or in an image that the hub allows.",
    )

    def _broken_rules(self) -> Iterator[Broken]:
        if sum(source is not None for source in (self.path, self.from_job, self.object)) != 1:
            yield Broken(("path",), self.path, "exactly one of path, fromJob and object")
        elif self.digest is not None and self.object is not None:
            yield Broken(("digest",), self.digest, "a digest only with path or fromJob")


class Filter(Part):
    """A change to an update before it leaves a site."""

    clip: float = Field(
        ge=0.0001,
        le=1_000_000_000,
        description="Scale the difference from the received model so that its L2 norm over all tensors is at most "
        "this. It bounds the influence of one site. Buffers take at most half of its square from the weights.",
    )
    buffer_clip: float | None = Field(
        default=None,
        ge=0.0001,
        le=1_000_000_000,
        description="A norm of their own for buffers, such as the statistics of batch normalization; clip then "
        "bounds the weights alone. Default: buffers share clip with the weights.",
    )


class Exchange(Part):
    """Tensors that a site and the server exchange, and their format."""

    params: Literal["Full", "Diff", "Int8Diff"] = Field(
        default="Full",
        description="Form of an update. Full: the trained parameters. Diff: their difference from the received model. "
        "Int8Diff: that difference with 8 bits a number; a site adds the rounding error to its next update.",
    )
    include: tuple[TensorPattern, ...] = Field(
        default=(),
        strict=False,
        max_length=64,
        description="Glob patterns for the names of the tensors to exchange, in both directions. All other "
        "tensors stay unchanged and may have any dtype. A pattern that starts with ! excludes the tensors "
        "that it matches; if every pattern does, all remaining tensors are exchanged. Each pattern must match "
        "a tensor of the initial model. Default: all tensors.",
    )
    buffers: tuple[TensorPattern, ...] | None = Field(
        default=None,
        strict=False,
        max_length=64,
        description="Glob patterns for tensors that no gradient trains, besides those that fedjob recognizes. "
        "Buffers are not rounded, and no server's step moves them beyond the sites' values. Each pattern must "
        "match an exchanged tensor.",
    )
    dtype: Literal["Keep", "F32", "BF16", "F16"] = Field(
        default="Keep",
        description="Floating-point dtype on the wire, in both directions. Wider weights are rounded to it "
        "for the transfer only: scripts keep their own dtypes, and with differences, so does the server. "
        "Keep: each tensor's own dtype.",
    )
    filters: tuple[Filter, ...] = Field(
        default=(),
        strict=False,
        max_length=8,
        description="Filters applied to each update before upload, in this order. They act on the difference from the "
        "received model, before it is rounded. Needs params: Diff or Int8Diff.",
    )
    # No default in the definition: the API server would store it, and an earlier operator would reject the job.
    lossless_deltas: Literal["Auto", "Always", "Never"] | None = Field(
        default=None,
        description="Auto: on a link slower than the coder, compress each model against the one that the other end "
        "already has. No bit of any result changes. Always: on every link, even if it saves only traffic. Never: "
        "send all bytes. Default: Auto.",
    )
    max_bytes: ByteCount = Field(
        default="256Gi",
        description="Maximum size of the model on the wire, and of one result with its parameters and "
        "optimizer state. Larger ones are rejected before the transfer.",
    )

    @property
    def clip(self) -> float | None:
        """Norm to which the filters clip the weights of an update; None without a clip."""
        return min((each.clip for each in self.filters), default=None)

    def _broken_rules(self) -> Iterator[Broken]:
        for at, pattern in enumerate(self.include):
            if pattern in self.include[:at]:
                allowed = f"a unique pattern; include[{self.include.index(pattern)}] is the same"
                yield Broken(("include", at), pattern, allowed)
        if self.filters and self.params == "Full":
            yield Broken(
                ("params",),
                self.params,
                "Diff or Int8Diff, because filters change the difference from the received model",
            )
        if self.max_size < 1:
            yield Broken(("maxBytes",), self.max_bytes, "at least 1 byte")

    @property
    def max_size(self) -> int:
        """`max_bytes` as an integer."""
        return byte_count(self.max_bytes)


class Best(Part):
    """The choice of the best model, which is kept beside the final one."""

    metric: MetricName = Field(
        description="Name of a metric with which the sites score the model that they receive. Its pooled value "
        "decides, or else its mean over the sites, weighted by evaluated rows."
    )
    goal: Literal["Minimize", "Maximize"] = Field(
        default="Maximize", json_schema_extra=hide_default, description=GOAL_DESCRIPTION
    )


class NamedThreshold(Part):
    """The threshold of one class."""

    name: str = Field(min_length=1, max_length=128, title="text", description="Name of a class, a label or an outcome.")
    threshold: float = Field(ge=0, le=1, description="Probability from which its predictions count as positive.")


class OperatingPoint(Part):
    """The threshold at which a classifier's predictions count as positive. Set exactly one field."""

    sensitivity: float | None = Field(
        default=None,
        gt=0,
        le=1,
        description="Choose the highest threshold at which the pooled rows reach this sensitivity.",
    )
    specificity: float | None = Field(
        default=None,
        gt=0,
        le=1,
        description="Choose the lowest threshold at which the pooled rows reach this specificity.",
    )
    threshold: float | None = Field(
        default=None, gt=0, lt=1, description="Use this threshold, such as one that an earlier job has chosen."
    )
    thresholds: tuple[NamedThreshold, ...] | None = Field(
        default=None,
        strict=False,
        min_length=1,
        max_length=256,
        description="Use a threshold for each class, such as those that an earlier job has chosen.",
    )

    def _broken_rules(self) -> Iterator[Broken]:
        chosen = [name for name, value in self if value is not None]
        if len(chosen) != 1:
            yield Broken((), chosen, "exactly one of sensitivity, specificity, threshold and thresholds")

    @property
    def is_fixed(self) -> bool:
        """Whether the job states the thresholds, so that no rows choose them."""
        return self.threshold is not None or self.thresholds is not None


class ModelSpec(Part):
    """The model that the sites train together."""

    base: Base | None = Field(
        default=None,
        exclude_if=lambda value: value is None,
        description="Pretrained model that fedjob delivers to each site. The script finds its folder in the variable "
        "FEDJOB_BASE_MODEL. Default: none.",
    )
    initial: InitialModel | None = Field(
        default=None,
        description="Source of the initial model. Default: a model offered by a site's script, that of the "
        "first required site by name if there is one. With workflow.rounds: 0, the model to evaluate, and required.",
    )
    exchange: Exchange = Field(
        default_factory=Exchange, description="Tensors that a site and the server exchange, and their format."
    )
    best: Best | None = Field(
        default=None,
        description="Keeps the model with the best score as best.safetensors. Default: by the metric and goal of "
        "spec.workflow.stopWhen, if that is set.",
    )
    operating_point: OperatingPoint | None = Field(
        default=None,
        exclude_if=lambda value: value is None,
        description="Where the sensitivity, specificity and predictive values of a pooled evaluation are measured. Each "
        "class gets its own threshold, which also applies to subgroups and external sites. Default: above 0.5, or the "
        "most probable of several classes.",
    )
    deliver: bool | None = Field(
        default=None,
        description="Whether sites with a volume for it (storage or outputs.claim of their SitePolicy) get the final model, "
        "or their part of other results. "
        "Default: true.",
    )
    master_weights: bool | None = Field(
        default=None,
        description="Whether the server computes tensors of fewer than 32 bits as float32. false needs "
        "exchange.params: Full, neither secure aggregation nor differential privacy, and one of "
        f"{', '.join(REPLACING)}. Such a job stores no float32 copy with either value. Default: true.",
    )
    rounding: Literal["Nearest", "Stochastic"] | None = Field(
        default=None,
        description="How whole weights and their mean are rounded to fewer than 32 bits. Stochastic: up or down by "
        "random numbers from the workflow's seed, so that small changes add up over rounds. Nearest: a change of less "
        "than half a step is lost. Default: Stochastic.",
    )

    @property
    def has_master_weights(self) -> bool:
        """`master_weights`, or its default."""
        return self.master_weights is not False


class Storage(Part):
    """The server's volume."""

    size: Quantity = Field(
        default="20Gi",
        description="Size of the volume, which holds the global model, the updates of a round and the "
        "checkpoint. It can be increased at any time if the StorageClass allows expansion.",
    )
    storage_class_name: DnsName | None = Field(
        default=None,
        description="StorageClass of the volume. Default: the one configured at the hub, or else the "
        "cluster's default.",
    )


class Exposure(Part):
    """Access to the server from outside its cluster."""

    type: Literal["ClusterIP", "NodePort", "LoadBalancer"] = Field(
        default="ClusterIP",
        description="Type of the server's Service. The operator refuses every type but ClusterIP: sites in other "
        "clusters reach the server through the hub's gateway.",
    )
    annotations: dict[LabelKey, AnnotationValue] = Field(
        default_factory=dict,
        max_length=64,
        description="Annotations of the Service, for the load balancer or other provider of its address. The "
        "hub limits which ones a job may set.",
    )


class Toleration(Part):
    """A toleration of node taints, as in a Kubernetes pod."""

    key: LabelKey | None = Field(
        default=None, description="Key of the taint. Default: every taint, which requires operator Exists."
    )
    operator: Literal["Exists", "Equal"] = Field(
        default="Equal",
        description="How the taint's value is compared. Exists: any value matches. Equal: only this value matches.",
    )
    value: LabelValue | None = Field(
        default=None, description="Value of the taint, if operator is Equal. Default: empty."
    )
    effect: Literal["NoSchedule", "PreferNoSchedule", "NoExecute"] | None = Field(
        default=None, description="Effect of the taint. Default: every effect."
    )

    def _broken_rules(self) -> Iterator[Broken]:
        if self.key is None and self.operator == "Equal":
            yield Broken(("operator",), self.operator, "Exists, because key is not set")
        if self.value and self.operator == "Exists":
            yield Broken(("value",), self.value, "no value, because operator is Exists")


class ServerScheduling(Part):
    """Scheduling of the server pod in the hub's cluster."""

    node_selector: dict[LabelKey, LabelValue] = Field(
        default_factory=dict,
        max_length=16,
        description="Labels that the pod's node must have. The hub limits which ones a job may use. Default: any node.",
    )
    tolerations: tuple[Toleration, ...] = Field(
        default=(),
        strict=False,
        max_length=16,
        description="Tolerations of the server pod. The hub limits which ones a job may use.",
    )
    priority_class_name: DnsName | None = Field(
        default=None, description="PriorityClass of the server pod. The hub limits which ones a job may use."
    )


class Server(Part):
    """The process that runs the job's workflow."""

    resources: Resources = Field(
        default_factory=Resources,
        description="Compute resources of the server's container. Default, for each resource in neither "
        "limits nor requests: the hub's setting, usually requests of 100m CPU and 512Mi memory, and a limit "
        "of 1Gi memory.",
    )
    scheduling: ServerScheduling = Field(default_factory=ServerScheduling, description="Scheduling of the server pod.")
    storage: Storage = Field(default_factory=Storage, description="The server's volume.")
    exposure: Exposure = Field(default_factory=Exposure, description="Access to the server from outside its cluster.")
    aggregators: int = Field(
        default=0,
        ge=0,
        le=64,
        description="Number of processes that exchange the model with the sites and sum their updates for the "
        "server. On a cluster, each is a pod with the server's resources and scheduling. Only for "
        f"{', '.join(AVERAGING)}.",
    )
    summation: Literal["Parallel", "InOrder"] = Field(
        default="Parallel",
        description="How aggregators sum. Parallel: all at once; the mean may differ by a rounding from that of a "
        "job without aggregators. InOrder: one after the other, which gives the same bytes.",
    )


class Scheduling(Part):
    """Scheduling of the site pods. A site refuses a job with options that its policy does not list."""

    queue_name: DnsLabel | None = Field(
        default=None, description="Kueue LocalQueue that admits the pods. Default: none; pods start immediately."
    )
    priority_class_name: DnsName | None = Field(default=None, description="PriorityClass of the pods.")
    runtime_class_name: DnsName | None = Field(default=None, description="RuntimeClass of the pods, such as nvidia.")
    tolerations: tuple[Toleration, ...] = Field(
        default=(),
        strict=False,
        max_length=16,
        description="Tolerations of the pods. Taints named after a resource in the limits, such as "
        "nvidia.com/gpu, are always tolerated.",
    )


class ExitCodes(Part):
    """Exit codes that a rule matches."""

    operator: Literal["In", "NotIn"] = Field(
        default="In", description="In: matches the values. NotIn: matches every exit code except the values and 0."
    )
    values: tuple[ExitCode, ...] = Field(
        strict=False,
        min_length=1,
        max_length=64,
        description="Exit codes. A process killed by a signal has 128 plus the signal's number, such as 137 "
        "for SIGKILL.",
    )


class FailureRule(Part):
    """Handling of one kind of process failure."""

    name: DnsLabel = Field(description="Name of the rule, shown in messages.")
    role: Literal["Client", "Server"] = Field(
        default="Client",
        description="Process that the rule applies to. Client: a site's script. Server: the job's server, "
        "whose exit codes 0, 1 and 2 report the job's result and are not failures.",
    )
    on_exit_codes: ExitCodes | None = Field(default=None, description="Exit codes that the rule matches.")
    on_reasons: tuple[Literal["OOMKilled", "Disrupted"], ...] = Field(
        default=(),
        strict=False,
        max_length=2,
        description="Causes that the rule matches. OOMKilled: killed for exceeding the memory limit. "
        "Disrupted: ended by an eviction, a preemption or the loss of a node. Neither occurs in a local run.",
    )
    action: Literal["Restart", "Ignore", "FailSite", "FailJob"] = Field(
        description="What to do about the failure. Restart: restart the process and count the restart. "
        "Ignore: restart it without counting. FailSite: remove the site from the job. FailJob: fail the job.",
    )

    def _broken_rules(self) -> Iterator[Broken]:
        if (self.on_exit_codes is None) == (not self.on_reasons):
            yield Broken(("onExitCodes",), None, "exactly one of onExitCodes and onReasons")
        if self.action == "FailSite" and self.role == "Server":
            yield Broken(("action",), self.action, "Restart, Ignore or FailJob, because role is Server")


class FailurePolicy(Part):
    """Handling of failed processes and lost sites."""

    server_restarts: int = Field(
        default=5, ge=0, le=1000, description="Number of restarts of the server before the job fails."
    )
    site_restarts: int = Field(
        default=3,
        ge=0,
        le=1000,
        description="Number of quick restarts of a site's script. After them, a local run gives the site up. On a "
        "cluster, the site retries after a minute, and doubles that pause up to 15 minutes.",
    )
    refill_on_rounds: int = Field(
        default=1, ge=1, le=100_000, description="Completed rounds after which the restart counts are reset."
    )
    default_quorum: Literal["All", "Majority"] = Field(
        default="Majority",
        json_schema_extra=hide_default,
        description="Whose results a round needs if workflow.quorum is not set. All: those of every site that it asks, "
        "except sites that skip it. Majority: those of more than half, so an outage can change the result. FedBuff, "
        "close: Quorum and startWhen: Quorum imply Majority. Default: All.",
    )
    on_quorum_lost: Literal["Wait", "Fail"] = Field(
        default="Fail",
        json_schema_extra=hide_default,
        description="What happens when a round lacks a site that it needs. Wait: the round waits for "
        "quorumTimeoutSeconds. Fail: the job fails once the site is lost or misses the round's deadline. Default: Wait.",
    )
    quorum_timeout_seconds: int = Field(
        default=1800,
        ge=0,
        le=MAX_ROUND_SECONDS,
        json_schema_extra=hide_default,
        description="Seconds that a round waits for missing sites, if onQuorumLost is Wait. They count from the round's "
        "deadline, or from a site's last transfer or fedjob.log() if that is later. The job then fails, and can be "
        "resumed. Default: 86400.",
    )
    site_lost_seconds: int = Field(
        default=300,
        ge=1,
        le=MAX_ROUND_SECONDS,
        description="Seconds without a connected client after which a site counts as lost. A round that does not "
        "need it then proceeds without it.",
    )
    server_lost_seconds: int = Field(
        default=7200,
        ge=1,
        le=MAX_ROUND_SECONDS,
        description="Seconds that a client waits for a lost server.",
    )
    rules: tuple[FailureRule, ...] = Field(
        default=(),
        strict=False,
        max_length=20,
        description="Rules for particular failures, each name once; the first match decides. Default: Ignore "
        "for a disrupted process, Restart for any other failure.",
    )

    def _broken_rules(self) -> Iterator[Broken]:
        yield from repeated([rule.name for rule in self.rules], ("rules",), "rule")


class JobSpec(Part):
    """Specification of the job."""

    workflow: AnyWorkflow = Field(description="Algorithm of the job, and when a round counts.")
    trainer: Trainer = Field(description="The training script and its environment at every site.")
    sites: tuple[Site, ...] = Field(
        strict=False,
        min_length=1,
        max_length=MAX_SITES,
        description="Participating sites, each name once. Sites may be added and removed while the job is suspended or "
        "has failed.",
    )
    model: ModelSpec = Field(default_factory=ModelSpec, description="The model that the sites train together.")
    inputs: tuple[Input, ...] | None = Field(
        default=None,
        strict=False,
        min_length=1,
        max_length=MOST_INPUTS,
        exclude_if=lambda value: value is None,
        description="Results of earlier jobs that fedjob delivers to each site. The script finds a directory for each "
        "in the variable FEDJOB_INPUTS. Default: none.",
    )
    server: Server = Field(default_factory=Server, description="The process that runs the job's workflow.")
    failure_policy: FailurePolicy = Field(
        default_factory=FailurePolicy, description="Handling of failed processes and lost sites."
    )
    start_when: Literal["AllDecided", "Quorum"] | None = Field(
        default=None,
        exclude_if=lambda value: value is None,
        description="When the job gets its pods. AllDecided: once every site has accepted, refused or denied it. "
        "Quorum: once enough sites for a round have accepted it, so the result may lack the others. "
        "Default: AllDecided.",
    )
    start_deadline_seconds: int = Field(
        default=1800,
        ge=1,
        le=MAX_SECONDS,
        description="Seconds within which the job must be running. Otherwise it fails. Each MiB of model.base adds a "
        "second. Waits for nodes and images count only if the value is below the default.",
    )
    active_deadline_seconds: int | None = Field(
        default=None,
        ge=1,
        le=MAX_SECONDS,
        description="Seconds that the job may run before it fails. Default: no limit while it makes progress.",
    )
    suspend: bool = Field(
        default=False,
        description="Whether the job is paused. The open round is completed first, then the pods are removed. "
        "The job keeps its checkpoint, and false resumes it. A script's state, and with workflow.options.publish "
        "false the model, stay on the volumes of the sites.",
    )
    resume_after_attempt: int | None = Field(
        default=None,
        ge=1,
        le=2**31 - 1,
        description="Continues the job from its last completed round if this attempt (status.attempt) has failed. "
        "Written by `fedjob resume`. A later failure needs its own number. Default: a failed job stays failed.",
    )
    ttl_seconds_after_finished: int | None = Field(
        default=None,
        ge=0,
        le=MAX_SECONDS,
        description="Seconds after which a complete or failed job is deleted. The hub keeps its results, or the "
        "last checkpoint of a failed job, for the time that its chart sets, by default 30 days. "
        "A GitOps tool creates the deleted job again, which then trains again. Default: never.",
    )
    clean_pod_policy: Literal["Running", "All", "None"] = Field(
        default="Running",
        description="Pods to delete when the job ends. Running: those still running. All: also those that "
        "have ended, with their logs. None: no pods. A model that only sites hold, as in Swarm, goes with their pods "
        "unless a site has a volume for it.",
    )
    scheduling: Scheduling = Field(default_factory=Scheduling, description="Scheduling of the site pods.")
    privacy: Privacy = Field(default_factory=Privacy, description="What the job keeps from its server.")
    accept: Acceptances = Field(
        default=None,
        description="Defects that are intended. Any other defect fails the job, and the failure names the entry to add. "
        "The report, the model card and each site's approval show them. Default: none.",
    )
    # None, not (): the API server would store a default in every job, which an earlier operator rejects.
    tracking: tuple[Tracker, ...] | None = Field(
        default=None,
        strict=False,
        max_length=3,
        description="Experiment trackers that receive the job's metrics, each type once. A tracker's failure never "
        "delays or fails the job. On a cluster, a change restarts the server. Default: none.",
    )
    tracked_parameters: tuple[ParameterPath, ...] | None = Field(
        default=None,
        strict=False,
        max_length=MOST_TRACKED,
        exclude_if=lambda value: value is None,
        description="Variables, arguments and custom options whose text trackers may get, such as trainer.env.MODEL, "
        "--optimizer or sites.*.args. A series adds those that it varies. Default: only short numbers and booleans.",
    )
    submitter: Username | None = Field(
        default=None,
        description="Kubernetes user who submits the job, written by `fedjob submit`. Only this user may set it, or "
        "change what the sites are asked to run. Default: sites are told no name.",
    )
    study: Study | None = Field(
        default=None,
        description="What the job is for. Sites show it to the people who approve the job, and their approval covers "
        "it. Default: none.",
    )

    @property
    def trackers(self) -> tuple[Tracker, ...]:
        """The entries of `tracking`, if any."""
        return self.tracking or ()

    @property
    def sources(self) -> dict[tuple[str | int, ...], str]:
        """The jobs whose results this one takes, by the path of the field that names each."""
        found: dict[tuple[str | int, ...], str] = {}
        if self.model.initial is not None and self.model.initial.from_job is not None:
            found["model", "initial", "fromJob"] = self.model.initial.from_job
        for position, each in enumerate(self.inputs or ()):
            found["inputs", position, "fromJob"] = each.from_job
        return found

    @property
    def training_sites(self) -> tuple[Site, ...]:
        """The sites that take part in rounds. Only these count for quorums, samples and masks."""
        return tuple(site for site in self.sites if not site.evaluate_only)

    @property
    def evaluators(self) -> tuple[str, ...]:
        """Names of the sites that only evaluate, sorted."""
        return tuple(sorted(site.name for site in self.sites if site.evaluate_only))

    def privacy_at(self, site: str) -> Privacy:
        """Return the settings that apply at a site. One that only evaluates has no update to add noise to."""
        if site in self.evaluators:
            return self.privacy.model_copy(update={"differential": None})
        return self.privacy

    @property
    def required_sites(self) -> tuple[str, ...]:
        """Names of the sites whose result every round requires, in the order of the list."""
        return tuple(site.name for site in self.sites if site.required)

    @property
    def start_seconds(self) -> int:
        """`start_deadline_seconds`, with the time in which the sites download the base model."""
        base = self.model.base
        size = base.size if base and base.size else 0
        return self.start_deadline_seconds + size // BASE_BYTES_PER_SECOND.value

    @property
    def delivery_seconds(self) -> int:
        """Longest wait for sites that download the final model: unrounded, it may be twice the model of a round."""
        return 2 * self.workflow.round_timeout_seconds

    @property
    def effective_quorum(self) -> int:
        """Minimum number of results for a round to count."""
        return least_updates(self.privacy, self.workflow, len(self.training_sites), len(self.required_sites))

    @property
    def needs_every_site(self) -> bool:
        """Whether a round needs the result of every site that it asks, except those that skip it."""
        workflow = self.workflow
        has_quorum = workflow.quorum is not None or "Quorum" in (workflow.close, self.start_when)
        return self.failure_policy.default_quorum == "All" and not has_quorum and not workflow.traits.is_asynchronous

    @property
    def best(self) -> Best | None:
        """The rule by which the job keeps its best model; None if it keeps none."""
        stop = self.workflow.stop_when
        if self.model.best or stop is None or not self._scores_global_model:
            return self.model.best
        return Best(metric=stop.metric, goal=stop.goal)

    @property
    def _scores_global_model(self) -> bool:
        """Whether each round scores one global model that the server may have."""
        withheld = isinstance(self.workflow, PeerWorkflow) and not self.workflow.options.publish
        return self.workflow.traits.scores_global_model and not withheld

    @property
    def aggregator_of(self) -> dict[str, int]:
        """Site -> number of its aggregator, from 0; empty without aggregators.

        Each has neighbours in name order, the order of a sum, so that it can continue where the one before ended.
        """
        count = self.server.aggregators
        if not count:
            return {}
        names = sorted(site.name for site in self.training_sites)
        training = {name: at * count // len(names) for at, name in enumerate(names)}
        return training | {name: at % count for at, name in enumerate(self.evaluators)}

    def _broken_rules(self) -> Iterator[Broken]:
        if unfit := next(self.broken_evaluation_rules(has_initial=self.model.initial is not None), None):
            yield unfit
            return  # the other rules would suggest settings for training
        if broken := list(self.broken_evaluator_rules()):
            yield from broken
            return  # the other rules count the sites that train
        yield from self._broken_aggregator_rules()
        yield from repeated([site.name for site in self.sites], ("sites",), "site")
        yield from repeated([each.directory for each in self.inputs or ()], ("inputs",), "input")
        yield from broken_tracking_rules(self.trackers)
        yield from self._broken_model_rules()
        yield from self._broken_operating_point_rules()
        yield from self._broken_master_rules()
        yield from self._broken_workflow_rules()
        yield from self._broken_privacy_rules()
        yield from self._broken_activation_rules()
        best_metric = self.model.best.metric if self.model.best else None
        yield from broken_overlap_rules(self.workflow, best_metric, has_noise=self.privacy.differential is not None)

    def broken_evaluation_rules(self, *, has_initial: bool) -> Iterator[Broken]:
        """Yield the reasons why a job of 0 rounds cannot just evaluate its initial model."""
        if not self.workflow.only_evaluates:
            return
        if not has_initial:
            allowed = (
                "the model to evaluate, such as {path: FILE}, as workflow.rounds is 0; to train, set it to 1 or more"
            )
            yield Broken(("model", "initial"), None, allowed)
        for rule in broken_evaluation_rules(self.workflow):
            yield Broken(("workflow", *rule.path), rule.given, rule.allowed)
        if self.model.best:
            why = "the job has only one model"
            yield Broken(("model", "best"), self.model.best.metric, f"no value with workflow.rounds: 0, as {why}")
        if self.server.aggregators:
            why = "there are no updates to sum"
            yield Broken(("server", "aggregators"), self.server.aggregators, f"0 with workflow.rounds: 0, as {why}")
        if self.privacy.differential:
            yield from broken_noise_rules(self.privacy, self.workflow, {}, has_initial=has_initial)
        yield from broken_privacy_rules(self.privacy, self.workflow, keeps_best=False)
        if self.training_sites:
            return
        if self.workflow.quorum is not None:
            why = "sites with evaluateOnly count towards no quorum"
            yield Broken(("workflow", "quorum"), self.workflow.quorum, f"no value, as {why}")
        if self.privacy.masks:
            why = "sites with evaluateOnly report their own figures; remove that mark to pool their scores under masks"
            yield Broken(("privacy", "secureAggregation"), "Masks", f"None, as {why}")

    def broken_evaluator_rules(self) -> Iterator[Broken]:
        """Yield the first reason why the job cannot have sites that only evaluate."""
        first = next((at for at, site in enumerate(self.sites) if site.evaluate_only), None)
        if first is None:
            return
        field = ("sites", first, "evaluateOnly")
        if not self.workflow.traits.allows_evaluators:
            why = "its server holds no global model to send to the site"
            yield Broken(field, True, f"false for the workflow {self.workflow.type}: {why}")
        elif not self.training_sites and not self.workflow.only_evaluates:
            instead = "to evaluate an existing model, set workflow to {rounds: 0} and name the model in model.initial"
            yield Broken(field, True, f"at least one site that trains; {instead}")
        elif self.privacy.metrics == "Withhold":
            why = "a site with evaluateOnly sends nothing but metrics"
            yield Broken(("privacy", "metrics"), "Withhold", f"Send or no value: {why}")

    def _broken_aggregator_rules(self) -> Iterator[Broken]:
        """Yield the first reason why the job cannot have its aggregators."""
        field = ("server", "aggregators")
        count = self.server.aggregators
        if not count:
            return
        if count > len(self.training_sites):
            yield Broken(field, count, f"at most {len(self.training_sites)}, the number of sites")
        elif not self.workflow.traits.needs_only_sum:
            why = f"aggregators pass on only a mean, which suffices for {', '.join(AVERAGING)}"
            yield Broken(field, count, f"0 for {self.workflow.type}; {why}")
        elif self.workflow.model_dump()["options"].get("drift"):
            yield Broken(field, count, "0 with workflow.options.drift, which reads each update")
        elif self.privacy.masks:
            yield Broken(field, count, "0 with secure aggregation: they read single updates")

    def _broken_model_rules(self) -> Iterator[Broken]:
        """Yield the first setting of the model that the workflow has no use for."""
        name = self.workflow.type
        traits = self.workflow.traits
        initial = self.model.initial
        if not traits.has_model and self.model.operating_point:
            given = self.model.operating_point.model_dump(exclude_none=True)
            yield Broken(("model", "operatingPoint"), given, f"no value: the workflow {name} scores no model")
        elif not traits.has_model and self.model != ModelSpec():
            yield Broken(("model",), "a model", f"no value: the workflow {name} has none")
        elif not traits.starts_from_model and initial and not self.workflow.only_evaluates:
            instead = "to evaluate one, set workflow.rounds to 0"
            yield Broken(
                ("model", "initial"), "a model", f"no value: {name} cannot continue training a model; {instead}"
            )
        elif not traits.starts_from_model and initial and initial.object:
            yield Broken(("model", "initial", "object"), initial.object, f"path or fromJob, with a model of {name}")
        elif not traits.starts_from_model and self.model.exchange != Exchange():
            yield Broken(("model", "exchange"), "settings", f"no value: {name} exchanges no weights")
        elif self.model.best and not self._scores_global_model:
            unscored = ", ".join(UNSCORED)
            why = f"{unscored} score no global model in their rounds, and publish: false keeps it at the sites"
            yield Broken(("model", "best"), self.model.best.metric, f"no value in this workflow: {why}")

    def _broken_operating_point_rules(self) -> Iterator[Broken]:
        """Yield a broken rule if no scores reach the server, so that it could choose no threshold."""
        point = self.model.operating_point
        if point is None or not self.privacy.withholds_metrics:
            return
        given = point.model_dump(exclude_none=True)
        why = "the sites withhold their scores; to send them, set privacy.metrics to Send"
        yield Broken(("model", "operatingPoint"), given, f"no value, as {why}")

    def _broken_master_rules(self) -> Iterator[Broken]:
        """Yield a broken rule if the job turns off master weights that it needs."""
        if self.model.has_master_weights:
            return
        if setting := self.setting_with_small_steps():
            yield Broken(("model", "masterWeights"), False, f"true with {setting}: small steps would be rounded away")

    @property
    def rounds_stochastically(self) -> bool:
        """Whether weights are rounded stochastically. Differences need not be, as master weights add them up."""
        is_private = self.privacy.masks or self.privacy.differential is not None
        return self.model.rounding == "Stochastic" and self.model.exchange.params == "Full" and not is_private

    def setting_with_small_steps(self) -> str:
        """Return the first setting with which the server adds steps to its model, for a message; "" if none."""
        if not self.workflow.traits.server_replaces_model:
            return self.workflow.type
        if self.model.exchange.params != "Full":
            return f"exchange.params: {self.model.exchange.params}"
        if self.privacy.masks:
            return "secure aggregation"
        if self.privacy.differential is not None:
            return "differential privacy"
        return ""

    def _broken_workflow_rules(self) -> Iterator[Broken]:
        """Yield the broken rules between the workflow and the sites."""
        of_rounds = broken_round_rules(self.workflow, len(self.training_sites), len(self.required_sites))
        of_options = self.workflow.broken_site_rules([site.name for site in self.training_sites])
        note = " (sites with evaluateOnly do not count)" if self.evaluators else ""
        for rule in (*of_rounds, *of_options):
            yield Broken(("workflow", *rule.path), rule.given, rule.allowed + note)

    def _broken_privacy_rules(self) -> Iterator[Broken]:
        """Yield the broken rules of withheld metrics, encryption, secure aggregation and differential privacy."""
        examples = {at: site.examples for at, site in enumerate(self.sites) if not site.evaluate_only}
        yield from broken_privacy_rules(self.privacy, self.workflow, keeps_best=self.model.best is not None)
        yield from broken_threshold_rules(self.privacy, self.workflow)
        yield from broken_mask_rules(self.privacy, self.workflow, len(self.training_sites), self.model.exchange.params)
        yield from broken_noise_rules(self.privacy, self.workflow, examples, has_initial=self.model.initial is not None)

    def _broken_activation_rules(self) -> Iterator[Broken]:
        """Yield the settings that do not work while the sites exchange activations."""
        if not self.workflow.traits.exchanges_activations:
            return
        name = self.workflow.type
        if self.model.exchange.filters:
            filters = [each.model_dump(exclude_none=True) for each in self.model.exchange.filters]
            yield Broken(("model", "exchange", "filters"), filters, f"none; {name}'s activations would bypass them")
        for field, count in (("nodes", self.trainer.nodes), ("processesPerNode", self.trainer.processes_per_node)):
            if count != 1:
                yield Broken(("trainer", field), count, f"1; in {name}, a site has one process")


class FederatedJob(Part):
    """A federated training job."""

    api_version: Literal["fedjob.dev/v1alpha1"] = Field(description="API version of the resource.")
    kind: Literal["FederatedJob"] = Field(description="Kind of the resource.")
    metadata: Metadata = Field(description="Name, namespace, labels and annotations of the job.")
    spec: JobSpec = Field(description="Specification of the job.")

    def _broken_rules(self) -> Iterator[Broken]:
        name = self.metadata.name
        steps = (self.spec.study.steps if self.spec.study else None) or ()
        later_steps = steps[find_step(steps, name) :]
        for path, source in self.spec.sources.items():
            if source == name:
                yield Broken(("spec", *path), source, "the name of an earlier job; give this one another metadata.name")
            elif source in later_steps:
                yield Broken(("spec", *path), source, "the name of an earlier job; move that step before this one")

    def with_quorum(self, quorum: int) -> FederatedJob:
        """Return the same job with an explicit quorum, so that it does not depend on the reader's default.

        A job that needs every site stays as it is, because any explicit quorum would end that rule. So does one whose
        sites all have evaluateOnly, which allows no quorum.
        """
        if self.spec.needs_every_site or not self.spec.training_sites:
            return self
        workflow = self.spec.workflow.model_copy(update={"quorum": quorum})
        return self.model_copy(update={"spec": self.spec.model_copy(update={"workflow": workflow})})

    def with_initial_digest(self, digest: str) -> FederatedJob:
        """Return the same job with spec.model.initial.digest."""
        assert self.spec.model.initial is not None
        model = self.spec.model.model_copy(
            update={"initial": self.spec.model.initial.model_copy(update={"digest": digest})}
        )
        return self.model_copy(update={"spec": self.spec.model_copy(update={"model": model})})

    def with_base(self, base: Base) -> FederatedJob:
        """Return the same job with another spec.model.base."""
        model = self.spec.model.model_copy(update={"base": base})
        return self.model_copy(update={"spec": self.spec.model_copy(update={"model": model})})

    def untracked(self) -> FederatedJob:
        """Return the same job without trackers, study, startWhen and resumeAfterAttempt, for its server.

        The server needs none of them.
        """
        unset = dict.fromkeys(("tracking", "study", "start_when", "resume_after_attempt"))
        spec = self.spec.model_copy(update=unset)
        return self.model_copy(update={"spec": spec})

    def anonymous(self) -> FederatedJob:
        """Return the same job without submitter and tokens, which are for the sites' policies alone."""
        sites = tuple(site.model_copy(update={"token": None}) for site in self.spec.sites)
        return self.model_copy(update={"spec": self.spec.model_copy(update={"submitter": None, "sites": sites})})
