"""Configuration of a job's processes: written by `fedjob run` or the operator, read by the server and the clients.

The writer may be newer than the reader: an upgrade of the operator does not update the images of training
scripts. Defaults are therefore omitted, so that an older reader rejects a configuration only if it uses a
feature that the reader lacks. A default that changes between versions, such as that of the quorum, is
written explicitly. A setting that an image may ignore is a variable, as every reader rejects unknown fields.

In the runtime, only this module, `environment` and `debug` read the environment.
"""

from __future__ import annotations

import ctypes
import json
import os
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple

from pydantic import (
    BaseModel,
    ConfigDict,
    Field,
    PlainSerializer,
    ValidationError,
    ValidatorFunctionWrapHandler,
    WrapValidator,
)
from pydantic_core import ErrorDetails

from .. import __version__
from ..base.environment import COMMAND_PID_VARIABLE, MALLOC_BYTES, UNIX_SCHEME
from ..base.environment import CONFIG_VARIABLE as CONFIG_VARIABLE
from ..base.environment import GPU_VARIABLE as GPU_VARIABLE
from ..base.environment import MALLOC_ENVIRONMENT as MALLOC_ENVIRONMENT
from ..base.environment import OWN_PREFIX as OWN_PREFIX
from ..base.environment import RECORD_FILE_VARIABLE as RECORD_FILE_VARIABLE
from ..base.environment import TASK_VARIABLE as TASK_VARIABLE
from ..base.environment import inherited as inherited
from ..errors import ConfigError
from . import Acceptance, Exchange, FederatedJob, Filter, PolicySpec, Privacy, Workflow
from .v1alpha1.inputs import AssignedInput
from .v1alpha1.privacy import PeerKey, has_keys
from .v1alpha1.traits import Traits
from .v1alpha1.workflow import is_evaluation
from .v1alpha1.workflows import traits_of

DATA_VARIABLE = "FEDJOB_DATA"
BASE_VARIABLE = "FEDJOB_BASE_MODEL"  # the folder of spec.model.base
INPUTS_VARIABLE = "FEDJOB_INPUTS"  # has a folder for each entry of spec.inputs
DATA_SITES_VARIABLE = "FEDJOB_DATA_SITES"  # the sites of a local run that share this site's data
OUTPUT_VARIABLE = "FEDJOB_OUTPUT"  # a folder for the script's own files, which stay at the site
MODEL_FOLDER_VARIABLE = "FEDJOB_MODEL_FOLDER"  # for the final model and the site's record; unset: it keeps no model
RECORD_VARIABLE = "FEDJOB_RECORD"  # the counts of earlier pods, as far as the operator has them
PROXY_VARIABLE = "FEDJOB_PROXY_URL"  # URL of the HTTP proxy to the server, which may contain a password
NAMESPACE_VARIABLE = "FEDJOB_JOB_NAMESPACE"  # for the labels of metrics
PEER_HOST_VARIABLE = "FEDJOB_PEER_HOST"  # IP address at which other sites reach this one: that of the pod
AUDIT_VARIABLE = "FEDJOB_AUDIT_FILE"  # the client's audit log; empty: only the pod's log
AUDIT_HEAD_VARIABLE = "FEDJOB_AUDIT_HEAD_FILE"  # from which the operator takes the last entry, after the process
# The folder that all code of a job shares at a site, for what it has released.
PRIVACY_VARIABLE = "FEDJOB_PRIVACY_FOLDER"
STATE_LIMIT_VARIABLE = "FEDJOB_STATE_LIMIT_BYTES"  # above which the pod is evicted; the file system does not show it
TURNS_VARIABLE = "FEDJOB_TURNS"  # in a local run with --sites: the folder through which sites take turns
SCRIPT_LOG_VARIABLE = "FEDJOB_SCRIPT_LOG"  # ScriptLogSettings as JSON, if the script runs behind the relay of its log
SCRIPT_LOG_PERMIT = "script-log"  # file beside the configuration, as a job's command could set any variable
TASK_ANSWER_FILE = "answer"  # in the folder of a task, once its script has answered
_SESSION_VARIABLE = "FEDJOB_SESSION"  # ID of the process that has joined the job; its child processes inherit it
_sessions: list[int] = []  # the process of each open session; a fork inherits those of its parent
LogFormat = Literal["text", "json"]
COMPLETED_ROUNDS_VARIABLE = "FEDJOB_COMPLETED_ROUNDS"
TRACKING_VARIABLE = "FEDJOB_TRACKING_FILE"  # in which the sidecar for spec.tracking leaves its condition


def path_read(value: Any) -> Path:
    """Decode a path from a configuration. Raises TypeError, KeyError or ValueError if it is invalid."""
    return Path(os.fsdecode(bytes.fromhex(value["bytes"]))) if isinstance(value, dict) else Path(value)


def _path_written(path: Path) -> str | dict[str, str]:
    """Encode a path for JSON: as text, or as hexadecimal bytes if it is not valid UTF-8."""
    try:
        path.as_posix().encode()
    except UnicodeEncodeError:
        return {"bytes": os.fsencode(path).hex()}
    return str(path)


def _path_checked(value: Any, check: ValidatorFunctionWrapHandler) -> Any:
    return path_read(value) if isinstance(value, dict) and isinstance(value.get("bytes"), str) else check(value)


AnyPath = Annotated[Path, PlainSerializer(_path_written, when_used="json"), WrapValidator(_path_checked)]


class _Part(BaseModel):
    model_config = ConfigDict(frozen=True, extra="forbid", defer_build=True)


class _Config(_Part):
    version: str = __version__  # of the fedjob that wrote the configuration


class Report(_Part):
    """Endpoint to which a server on a cluster reports progress. server_name: the name in its certificate."""

    url: str
    server_name: str


class Masking(_Part):
    """Bounds of secure aggregation. threshold: sites that can open a sum. least_sites: whose updates it must have."""

    threshold: int
    least_sites: int


class Charged(_Part):
    """What a site's ledger covers of a job. account: under which the client counts these steps."""

    account: str
    steps: int


class Noise(_Part):
    """Differential privacy at a site. Its operator sets the multiplier, so that it is the one in the ledger."""

    unit: Literal["Record", "Site"]
    multiplier: float  # standard deviation divided by sensitivity
    clip: float
    sample_rate: float
    batch_size: int  # expected; 0 for the unit Site
    steps_per_round: int
    examples: int  # declared: the weight of each update
    epsilon: float  # of the whole job
    delta: float
    charged: Charged | None = None  # with a budget


class ScriptLogSettings(BaseModel):
    """How a pod sends its script's log. node: its number among the site's `nodes`. secrets: names of variables."""

    model_config = ConfigDict(frozen=True, defer_build=True)
    node: int = 0
    nodes: int = 1
    secrets: tuple[str, ...] = ()


class ServerConfig(_Config):
    """Configuration of a server process. Paths are absolute; the folder `tls` holds tls.key, tls.crt and ca.crt."""

    job: FederatedJob
    uid: str
    attempt: int
    trust_domain: str
    listen: str  # host:port
    tls: AnyPath
    run: AnyPath  # folder of the results: model, history, status
    state: AnyPath  # folder of the state from which a restarted server continues
    initial: AnyPath | None = None  # safetensors file of the initial model
    base: AnyPath | None = None  # bundle of the base model, if the sites download it
    initial_job_uid: str = ""  # of the job that it was copied from
    inputs: tuple[AssignedInput, ...] = ()  # in the run's folder, if the sites download them
    workflow_code: str = ""  # text of the file of a Custom workflow
    # The files that it imports, in a local run. On a cluster, they are among spec.trainer.files.
    workflow_siblings: dict[str, str] = Field(default_factory=dict)
    report: Report | None = None
    termination: AnyPath | None = None  # file for the job's result, read by the process's supervisor
    metrics: str | None = None  # host:port of the Prometheus endpoint
    log: LogFormat = "text"
    slowdown: int = 1  # factor of all deadlines, in a local run whose sites take turns
    awaits_scripts: bool = False  # after a complete job, for as long as they run: a local runner ends them
    continued_after: int = 0  # as in status.server
    oldest_client: tuple[int, int] | None = None  # release, if a later one than the oldest supported


class SiteConfig(_Config):
    """Configuration of a training process at a site, from `site_config.build_site_config`."""

    job: str
    uid: str
    attempt: int
    trust_domain: str
    site: str
    sites: tuple[str, ...]
    evaluators: tuple[str, ...] = ()  # those of `sites` that only evaluate
    workflow: dict[str, Any]  # as in the job file, including all defaults except None
    workflow_code: str = ""  # text of the file of a Custom workflow
    # The files that it imports, in a local run. On a cluster, they are among spec.trainer.files.
    workflow_siblings: dict[str, str] = Field(default_factory=dict)
    params_type: str  # FULL or DIFF
    int8_diff: bool = False  # whether differences travel as int8 blocks
    include: tuple[str, ...] = ()  # patterns of tensor names to exchange; empty: all
    buffers: tuple[str, ...] = ()  # patterns of further buffers
    wire_dtype: str = "Keep"  # floating-point dtype to which wider ones are rounded, or Keep
    filters: tuple[Filter, ...] = ()  # what an update passes before it leaves
    accept: tuple[Acceptance, ...] = ()  # defects that are intended at this site
    lossless_deltas: bool = True  # as far as the job goes
    always_deltas: bool = False  # even if they save no time
    server: str  # host:port
    server_name: str  # in the server's certificate
    relay: AnyPath | None = None  # Unix socket that leads to the server, in a container without a network
    tls: AnyPath
    work: AnyPath  # scratch folder shared by the site's processes
    server_lost_seconds: float
    peer_port: int | None = None  # on which other sites may connect; 0: any; None: no direct connections
    metrics: str | None = None  # host:port of the Prometheus endpoint
    log: LogFormat = "text"  # applies to fedjob's log lines, not to those of the script
    # What the site's policy or the job demands of the client. An image that cannot keep it rejects the field.
    withhold_words: bool = False  # texts of errors, warnings and declined tasks stay at the site
    withhold_metrics: bool = False
    job_withholds_metrics: bool = False  # at all sites, so that no mean lacks this one
    min_sites: int = 1
    min_count: int = 0  # smaller classes and subgroups of a pooled evaluation stay at the site
    require_encryption: bool = False  # true wherever sites have keys; without it, a client of 0.5 accepts plaintext
    peer_keys: tuple[PeerKey, ...] = ()
    require_audit: bool = False  # nothing leaves unless it is in the file of AUDIT_VARIABLE
    forbid_deltas: bool = False
    masking: Masking | None = None
    noise: Noise | None = None
    privacy_folder: AnyPath | None = None  # from PRIVACY_VARIABLE; default: `work`

    @property
    def address(self) -> str:
        """What the client dials to reach the server: host:port, or unix:PATH."""
        return self.server if self.relay is None else f"{UNIX_SCHEME}{self.relay}"

    @property
    def is_local(self) -> bool:
        """Whether the server and all sites run on this machine."""
        return self.server_name == "localhost"

    @property
    def training_sites(self) -> tuple[str, ...]:
        """The sites that take part in rounds."""
        return tuple(site for site in self.sites if site not in self.evaluators)

    @property
    def evaluate_only(self) -> bool:
        """Whether this site only evaluates."""
        return self.site in self.evaluators

    @property
    def job_only_evaluates(self) -> bool:
        """Whether no site of the job trains; see `Workflow.only_evaluates`."""
        return is_evaluation(self.workflow["rounds"], self.traits)

    @property
    def traits(self) -> Traits:
        """The traits of the job's workflow."""
        return traits_of(self.workflow["type"])

    @property
    def overlaps(self) -> bool:
        """Whether this site trains its next round while its last update travels."""
        return self.workflow.get("options", {}).get("overlap") is True and not self.traits.runs_user_code

    @property
    def has_keys(self) -> bool:
        """Whether this site agrees on keys with the others."""
        return traits_of(self.workflow["type"]).sites_exchange_messages or self.masking is not None

    @property
    def uses_deltas(self) -> bool:
        """Whether the job and the site's policy both allow lossless deltas."""
        return self.lossless_deltas and not self.forbid_deltas

    @property
    def perturbs_updates(self) -> bool:
        """Whether the job adds noise or dither to each name of a tied tensor, so that their values may differ."""
        # A site that only evaluates is not told of the others' noise.
        return self.noise is not None or self.masking is not None or self.evaluate_only

    @property
    def only_noised(self) -> bool:
        """Whether noised updates are all that may tell of the data: no metric, text or warning of the script."""
        return self.noise is not None and self.withhold_metrics


_WITHOUT_LIMITS = {"limits": {"exchange": {"lastWords": "Full"}}}


def restrictions(workflow: Workflow, privacy: Privacy, policy: PolicySpec | None = None) -> dict[str, Any]:
    """Return the fields of a SiteConfig that restrict what leaves: the stricter of the job's and the policy's."""
    policy = policy or PolicySpec.model_validate(_WITHOUT_LIMITS)
    limits = policy.limits.exchange
    withholds = privacy.withholds_metrics or limits.metrics == "Withhold"
    found: dict[str, Any] = {
        "withhold_words": policy.choose_last_words(privacy) != "Full",
        "withhold_metrics": withholds,
        "job_withholds_metrics": privacy.withholds_metrics,
        "min_sites": limits.min_sites,
        "require_audit": policy.audit.claim is not None,
        "forbid_deltas": limits.lossless_deltas == "Forbid",
    }
    if limits.min_count and workflow.traits.has_model and not withholds:
        found["min_count"] = limits.min_count
    if has_keys(workflow, privacy):
        asked = (privacy.peer_encryption, limits.peer_encryption)
        found["require_encryption"] = "Required" in asked or bool(policy.peers.keys)
        found["peer_keys"] = policy.peers.keys
    return found


def exchanged(exchange: Exchange, privacy: Privacy | None = None) -> dict[str, Any]:
    """Return the fields of a SiteConfig that `spec.model.exchange` sets. Masks and noise imply differences."""
    private = privacy is not None and (privacy.masks or privacy.differential is not None)
    return {
        "params_type": "FULL" if exchange.params == "Full" and not private else "DIFF",
        "int8_diff": exchange.params == "Int8Diff",
        "include": exchange.include,
        "buffers": exchange.buffers or (),
        "wire_dtype": exchange.dtype,
        "filters": exchange.filters,
        "lossless_deltas": exchange.lossless_deltas != "Never",
        "always_deltas": exchange.lossless_deltas == "Always",
    }


class Ranks(_Config):
    """Rank of this process and number of processes at its site, as set by torchrun."""

    rank: int = 0
    world_size: int = 1


def read_server(path: Path) -> ServerConfig:
    """Read a server's configuration. Raises ConfigError."""
    return _read(ServerConfig, path)


def read_site(path: str | None = None) -> SiteConfig:
    """Read a site's configuration from `path`, or from the file named by FEDJOB_CONFIG. Raises ConfigError."""
    name = path or os.environ.get(CONFIG_VARIABLE)
    if not name:
        raise ConfigError(
            f"{CONFIG_VARIABLE} is not set: this script was started directly. Use `fedjob run job.yaml`, which starts "
            "a server, and this script for each site; add --debug to use a debugger"
        )
    found, folder = _read(SiteConfig, Path(name)), os.environ.get(PRIVACY_VARIABLE)
    if task_folder() is not None:
        found = found.model_copy(update={"work": script_work(found.work)})
    return found.model_copy(update={"privacy_folder": Path(folder)}) if folder else found


def base_model_folder() -> Path | None:
    """Return the folder of the job's base model at this site, None if the job has none."""
    return Path(folder) if (folder := os.environ.get(BASE_VARIABLE)) else None


def task_folder() -> Path | None:
    """Return the folder of the one task for which this script was started, None if it talks to its server."""
    return Path(folder) if (folder := os.environ.get(TASK_VARIABLE)) else None


def script_work(work: Path) -> Path:
    """Return the work folder of a script that is started for each task. work: that of its resident client."""
    return work / "script"


def is_for_task(variable: str) -> bool:
    """Return whether a script that is started for one task gets this variable of its resident client."""
    own = (CONFIG_VARIABLE, DATA_VARIABLE, DATA_SITES_VARIABLE, OUTPUT_VARIABLE, NAMESPACE_VARIABLE, GPU_VARIABLE)
    return variable in (*own, BASE_VARIABLE, INPUTS_VARIABLE) or not variable.startswith(OWN_PREFIX)


def task_environment(folder: Path) -> dict[str, str]:
    """Return the environment for a script that this process starts for the task in a folder."""
    return {name: value for name, value in os.environ.items() if is_for_task(name)} | {TASK_VARIABLE: str(folder)}


def is_site() -> bool:
    """Return whether a job has started this process, or its parent, as a site."""
    return bool(os.environ.get(CONFIG_VARIABLE))


def proxy_url() -> str:
    """Return the URL of the HTTP proxy through which the server is reached, "" for a direct connection."""
    return os.environ.get(PROXY_VARIABLE, "")


def audit_file() -> str | None:
    """Return the path of the client's audit log; "" if it has only the process's log, None if it has no audit log."""
    return os.environ.get(AUDIT_VARIABLE)


def audit_head_file() -> str:
    """Return the file in which the client leaves its last audit entry for the site's operator, "" for none."""
    return os.environ.get(AUDIT_HEAD_VARIABLE, "")


def is_relayed() -> bool:
    """Return whether the output of this process passes the relay of the script's log."""
    return SCRIPT_LOG_VARIABLE in os.environ


def script_log() -> ScriptLogSettings | None:
    """Return how to send the script's log; None unless the site's operator has permitted it."""
    if not (is_site() and is_relayed() and Path(os.environ[CONFIG_VARIABLE]).with_name(SCRIPT_LOG_PERMIT).exists()):
        return None
    told = json.loads(os.environ[SCRIPT_LOG_VARIABLE])
    node = os.environ.get("JOB_COMPLETION_INDEX", "")
    return ScriptLogSettings(**told, node=int(node) % told.get("nodes", 1) if node.isdecimal() else 0)


def values_of(variables: tuple[str, ...]) -> list[str]:
    """Return the values of environment variables, "" for one that is not set."""
    return [os.environ.get(name, "") for name in variables]


class SiteOutputs(NamedTuple):
    """Where a client leaves its model and its record: the values of the three variables."""

    folder: Path | None
    record: str
    termination_file: Path | None


def site_outputs() -> SiteOutputs | None:
    """Return where the client leaves its model and its record, None if the site keeps neither."""
    folder, file = (
        Path(v) if (v := os.environ.get(n)) else None for n in (MODEL_FOLDER_VARIABLE, RECORD_FILE_VARIABLE)
    )
    return SiteOutputs(folder, os.environ.get(RECORD_VARIABLE, ""), file) if folder or file else None


def tracking_file() -> str:
    """Return the file with the condition of the sidecar for spec.tracking, "" if the server has none."""
    return os.environ.get(TRACKING_VARIABLE, "")


def state_limit_bytes() -> int | None:
    """Return the size limit of the work folder of a pod, None if only its file system limits it."""
    limit = os.environ.get(STATE_LIMIT_VARIABLE, "")
    return int(limit) if limit.isdecimal() else None


def gpu_vendor() -> str:
    """Return the vendor of the GPU that this site has requested, "" without one."""
    return os.environ.get(GPU_VARIABLE, "")


def data_sites() -> list[str]:
    """Return the sites of a local run that have this site's data path, itself included; none elsewhere."""
    return os.environ.get(DATA_SITES_VARIABLE, "").split()


def turns_folder() -> Path | None:
    """Return the folder through which this site takes turns with others, None if it does not."""
    return Path(name) if (name := os.environ.get(TURNS_VARIABLE)) else None


def peer_host() -> str:
    """Return the IP address on which this site listens for other sites."""
    return os.environ.get(PEER_HOST_VARIABLE, "127.0.0.1")


def job_namespace() -> str:
    """Return the job's namespace, for metric labels; "" if the variable is not set."""
    return os.environ.get(NAMESPACE_VARIABLE, "")


def enter_session() -> None:
    """Mark this process as joined to the job, for its child processes. Raises ConfigError if a parent has joined."""
    owner = os.environ.get(_SESSION_VARIABLE, "")
    if owner.isdecimal() and int(owner) != os.getpid() and _lives(int(owner)):
        raise ConfigError(
            f"process {owner} has already called fedjob.init() and started this process {os.getpid()}; child processes "
            "must not call it. Put the script's main code under `if __name__ == '__main__':`"
        )
    os.environ[_SESSION_VARIABLE] = str(os.getpid())
    _sessions.append(os.getpid())


def leave_session() -> None:
    """Undo an `enter_session`. After the last one, child processes may join a job."""
    _sessions.pop()
    if os.getpid() not in _sessions:
        os.environ.pop(_SESSION_VARIABLE, None)


def _lives(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    except OSError:  # the process belongs to another user
        return True
    return True


def read_ranks(rank: int | str | None = None) -> Ranks:
    """Read rank and world size from torchrun's environment; `rank` overrides it. Raises ConfigError.

    Ignores the environment for a container's command: no launcher started it, so the variables have another origin.
    """
    process = os.getppid() if is_relayed() else os.getpid()
    is_container_command = str(process) == os.environ.get(COMMAND_PID_VARIABLE, "1")
    if rank is None and is_container_command:
        return Ranks()
    try:
        return Ranks(rank=int(os.environ.get("RANK", "0") if rank is None else rank),
                     world_size=int(os.environ.get("WORLD_SIZE", "1")))  # fmt: skip
    except ValueError as e:
        raise ConfigError(f"RANK, WORLD_SIZE and rank: expected whole numbers: {e}") from None


def text(config: ServerConfig | SiteConfig, *, indent: int | None = None) -> str:
    """Serialize a configuration for `read_server` or `read_site`, without defaults."""
    told = config.model_dump(mode="json", by_alias=True, exclude_defaults=True)
    return json.dumps({"version": __version__, **told}, indent=indent, ensure_ascii=False)


def write(path: Path, config: ServerConfig | SiteConfig) -> None:
    """Write a configuration file for `read_server` or `read_site`."""
    path.write_text(text(config, indent=1), encoding="utf-8")


def _read[T: BaseModel](kind: type[T], path: Path) -> T:
    try:
        data = path.read_bytes()
    except OSError as e:
        raise ConfigError(f"{path}: {e.strerror}") from e
    try:
        return kind.model_validate_json(data)
    except ValidationError as e:
        raise ConfigError(f"{path}: {_refusal(data, e)}") from e


def _refusal(data: bytes, error: ValidationError) -> str:
    try:
        document = json.loads(data)
        writer = document["version"]
    except ValueError, KeyError, TypeError, RecursionError:  # RecursionError: nested too deeply
        writer = __version__
    if writer == __version__:
        return f"invalid configuration: {error}"
    fields = ", ".join(sorted({_field(document, _place(e)) for e in error.errors()}))
    return (
        f"fedjob {__version__} in this image does not support {fields}, written by fedjob {writer}; use an image with "
        f"fedjob {writer}, or remove the setting from the job"
    )


def _place(error: ErrorDetails) -> tuple[int | str, ...]:
    return (*error["loc"], "type") if error["type"] == "union_tag_invalid" else error["loc"]


def _field(document: Any, place: tuple[int | str, ...]) -> str:
    """Format a field's path as in the job file, starting at `spec`. Skips the type variants in pydantic's path."""
    found: list[str] = []
    for step in place:
        if isinstance(document, dict) and step in document:
            found.append(str(step))
            document = document[step]
        elif isinstance(document, list) and isinstance(step, int) and found:
            found[-1] += f"[{step}]"
            document = document[step]
    return ".".join(found).removeprefix("job.") or "it"


def tune_malloc() -> None:
    """Make malloc use a single arena, without mmap, for chunks and models. Has an effect only with glibc.

    By default, glibc maps, faults in and unmaps every 1 MiB chunk, which halves the transfer rate and
    triples the CPU time. With these settings, freed memory stays with the process and is reused for the
    next model, which has the same shapes. Returning it to the system after each round would cost up to a
    second per GiB in the next.
    """
    libc = ctypes.CDLL(None)
    if hasattr(libc, "mallopt") and hasattr(libc, "gnu_get_libc_version"):
        m_trim, m_mmap, m_arenas = -1, -3, -8
        libc.mallopt(m_mmap, MALLOC_BYTES)
        libc.mallopt(m_trim, MALLOC_BYTES)
        libc.mallopt(m_arenas, 1)
