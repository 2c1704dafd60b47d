"""`site.yaml`: the policy of a site on one machine, its engine, and its folders."""

from __future__ import annotations

import ipaddress
import os
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from itertools import combinations, product
from pathlib import Path
from typing import Annotated, Any, Literal

from pydantic import BeforeValidator, ConfigDict, Field

from fedjob.api import PolicySpec
from fedjob.api.quantity import number
from fedjob.api.v1alpha1.fields import Broken, DnsLabel, DnsName, Part, Quantity, repeated
from fedjob.jobfile import machine_values, resources
from fedjob.jobfile.errors import JobFileError, Problem
from fedjob.jobfile.resources import Document
from fedjob.trust.policy import bases
from fedjob_console.settings import SiteConsole

# Engines separate the parts of a mount by commas and colons, and sbatch expands % in a path.
FOLDER_PATTERN = r"^/[^\x00-\x1f,:\"%\\]*$"
FolderPath = Annotated[
    str,
    Field(max_length=1024, pattern=FOLDER_PATTERN, title='an absolute path without any of , : " % \\'),
    BeforeValidator(lambda value: os.path.expanduser(value) if isinstance(value, str) else value),  # noqa: PTH111
]
_Line = Annotated[str, Field(min_length=1, max_length=1024, pattern=r"^[^\x00\n]*$", title="one line of text")]
_Gpu = Annotated[
    str,
    Field(
        max_length=40,
        pattern=r"^([0-9]{1,3}|(GPU|MIG)-[-0-9a-f]{36})$",
        title="an index or a UUID, as `nvidia-smi -L` prints them",
    ),
    BeforeValidator(lambda value: str(value) if type(value) is int else value),
]
_VARIABLE_NAME = re.compile("[A-Za-z_][A-Za-z0-9_]*")
# These would add mounts to a container, change a batch job's resources, or let an engine talk to systemd as the service.
WITHHELD_VARIABLES = re.compile(
    r"(APPTAINER|SINGULARITY)(?!_(DOCKER_|AUTH_FILE$|CONFIGDIR$)).*|SBATCH_.*|SQUEUE_.*|SCANCEL_.*|SLURM_(?!CONF).*"
    r"|NOTIFY_SOCKET|WATCHDOG_.*|LISTEN_.*|FEDJOB_.*"
)
_Value = Annotated[str, Field(max_length=32_768, pattern=r"^[^\x00\n]*$", title="one line of text")]
_LEAST_MEMORY_BYTES = 64 << 20


class Folder(Part):
    """A folder of the machine, and the name by which the policy refers to it."""

    name: DnsName = Field(description="Name that the policy uses.")
    path: FolderPath = Field(description="The folder.")


class DataFolder(Part):
    """A dataset. Its other fields are those of `spec.data` in a SitePolicy, such as version and budget."""

    model_config = ConfigDict(extra="ignore")  # the policy validates them
    name: DnsLabel = Field(description="Name that jobs use in spec.sites[].data.")
    path: FolderPath | None = Field(default=None, description="Folder that scripts read. Alternative: claim.")
    claim: DnsName | None = Field(default=None, description="Name of an entry of claims. Alternative: path.")
    database: dict[str, Any] | None = Field(
        default=None, max_length=16, description="As in a SitePolicy. Only SQLite also has a path, that of its folder."
    )

    def _broken_rules(self) -> Iterator[Broken]:
        has_folder = self.path is not None or self.claim is not None
        is_server = self.database is not None and not str(self.database.get("url")).startswith("sqlite:")
        if is_server and has_folder:
            yield Broken(("path",), self.path, "no folder, as database.url names a server")
        elif not is_server and (self.path is None) == (self.claim is None):
            yield Broken(("path",), self.path, "either a path or a claim")


class Slurm(Part):
    """The batch jobs of `engine: Slurm`."""

    partition: _Line | None = Field(default=None, description="Partition. Default: that of the cluster.")
    account: _Line | None = Field(default=None, description="Account. Default: that of the user.")
    time_limit_minutes: int = Field(default=60, ge=1, le=525_600, description="Time limit of one task.")
    cpus: int = Field(default=1, ge=1, le=4096, description="CPUs of a task whose job requests none.")
    memory: Quantity | None = Field(
        default=None, description="Memory of a task whose job requests none. Default: that of the partition."
    )
    gpus: int = Field(default=0, ge=0, le=64, description="Most GPUs that a task may request.")
    gres: _Line = Field(default="gpu", description="Generic resource of the GPUs, such as gpu:a100.")
    options: tuple[_Line, ...] = Field(
        default=(), strict=False, max_length=32, description="Further options of sbatch, such as --qos=long."
    )
    setup: tuple[_Line, ...] = Field(
        default=(),
        strict=False,
        max_length=32,
        description="Bash commands that run before Apptainer on a compute node, such as module load apptainer.",
    )

    def _broken_rules(self) -> Iterator[Broken]:
        if self.memory is not None and number(self.memory) < _LEAST_MEMORY_BYTES:  # Slurm's own numbers are MiB
            yield Broken(("memory",), self.memory, "at least 64Mi, with a unit, such as 4000Mi or 16Gi")
        for at, option in enumerate(self.options):
            if not option.startswith("--"):
                yield Broken(("options", at), option, "one long option with its value, such as --qos=long")


class Proxy(Part):
    """The way to the hub."""

    url: str = Field(
        default="",
        max_length=1024,
        pattern=r"^(http://([^@/?#\s]+@)?([^:@/?#\s]+|\[[0-9a-fA-F:.]+\]):[0-9]{1,5}/?)?$",
        title="http://[USER:PASSWORD@]HOST:PORT, with special characters as %XX",
        description="HTTP proxy that allows CONNECT to the hub. Default: none.",
    )


class NetworkPolicy(Part):
    """Where the relay of a container may connect."""

    hub_cidrs: tuple[_Line, ...] = Field(
        default=(),
        alias="hubCIDRs",
        strict=False,
        max_length=64,
        description="Addresses of the hub, or of the proxy, such as 203.0.113.7/32. Default: any.",
    )

    def _broken_rules(self) -> Iterator[Broken]:
        for at, block in enumerate(self.hub_cidrs):
            try:
                ipaddress.ip_network(block)
            except ValueError:
                yield Broken(("hubCIDRs", at), block, "a block of addresses, such as 203.0.113.0/24")


class Metrics(Part):
    """The HTTP port for Prometheus and for health checks."""

    address: str = Field(default="127.0.0.1", max_length=64, description="IP address to listen on; 0.0.0.0 for all.")
    port: int = Field(default=9780, ge=1, le=65_535, description="Port of /metrics and /healthz.")

    def _broken_rules(self) -> Iterator[Broken]:
        try:
            ipaddress.ip_address(self.address)
        except ValueError:
            yield Broken(("address",), self.address, "an IP address, such as 0.0.0.0")


class SiteFile(Part):
    """The settings of a site on one machine."""

    engine: Literal["Podman", "Apptainer", "Docker", "Slurm"] = Field(description="What runs the scripts.")
    policy: dict[str, Any] = Field(
        default_factory=dict,
        max_length=64,
        description="Spec of the SitePolicy, without data. Without rules, nothing runs.",
    )
    data: tuple[DataFolder, ...] = Field(default=(), strict=False, max_length=256, description="Datasets of the site.")
    folder: FolderPath | None = Field(
        default=None,
        description="Folder for the state, outputs, audit logs and temporary files of jobs, and for Apptainer's images. "
        "With Slurm, compute nodes must have it too. Default: `jobs` in the site's home.",
    )
    claims: tuple[Folder, ...] = Field(
        default=(),
        strict=False,
        max_length=256,
        description="Folders that data or the policy names. Those named state, audit and outputs replace the ones in "
        "`folder`.",
    )
    gpus: tuple[_Gpu, ...] = Field(
        default=(), strict=False, max_length=64, description="NVIDIA GPUs for jobs, one job each. Not with Slurm."
    )
    gpu_type: DnsLabel | None = Field(default=None, description="Name of these GPUs in a job's trainer.gpuType.")
    slurm: Slurm = Field(default_factory=Slurm, description="The batch jobs of `engine: Slurm`.")
    secrets: tuple[Folder, ...] = Field(
        default=(),
        strict=False,
        max_length=64,
        description="Secrets that rules, databases or the webhook name: folders with a file for each key.",
    )
    config_maps: tuple[Folder, ...] = Field(
        default=(), strict=False, max_length=64, description="ConfigMaps that rules or caBundle name, in the same form."
    )
    ca_bundle: dict[str, Any] = Field(
        default_factory=dict, max_length=8, description="As spec.caBundle of a SitePolicy."
    )
    proxy: Proxy = Field(default_factory=Proxy, description="The way to the hub.")
    environment: dict[str, _Value] = Field(
        default_factory=dict,
        max_length=64,
        description="Variables for the service, its engine and Slurm's commands, such as PATH, or https_proxy for "
        "pulling images. Scripts do not get them.",
    )
    network_policy: NetworkPolicy = Field(default_factory=NetworkPolicy, description="Where containers may connect.")
    metrics: Metrics = Field(default_factory=Metrics, description="The port for Prometheus and for health checks.")
    console: SiteConsole | None = Field(
        default=None, description="The web console for the site's approvers. Default: only `fedjob-site console`."
    )
    keep_days: int = Field(
        default=14,
        ge=1,
        le=36_500,
        description="Days for which the state of a complete or deleted job, the logs of a deleted one, and unused "
        "Apptainer images are kept. State with weights that the hub lacks stays.",
    )

    def _broken_rules(self) -> Iterator[Broken]:
        for field, folders in (("claims", self.claims), ("secrets", self.secrets), ("configMaps", self.config_maps)):
            yield from repeated([each.name for each in folders], (field,), "folder")
        if len(set(self.gpus)) < len(self.gpus):
            yield Broken(("gpus",), list(self.gpus), "each GPU once")
        if len({gpu.isdecimal() for gpu in self.gpus}) > 1:
            yield Broken(("gpus",), list(self.gpus), "only indexes or only UUIDs, so that no GPU is listed twice")
        if self.engine == "Slurm" and self.gpus:
            yield Broken(("gpus",), list(self.gpus), "no list, as Slurm assigns the GPUs; set slurm.gpus")
        if self.engine != "Slurm" and "slurm" in self.model_fields_set:
            yield Broken(("engine",), self.engine, "Slurm, as the file has the section slurm")
        for name, value in self.environment.items():
            if not _VARIABLE_NAME.fullmatch(name):
                yield Broken(("environment", name), name, "a name of letters, digits and _")
            elif WITHHELD_VARIABLES.fullmatch(name):
                yield Broken(
                    ("environment", name), name, "another variable, as the site withholds this one from engines"
                )
            elif name.endswith("PATH") and any(part.startswith(("$", "~")) for part in value.split(":")):
                yield Broken(("environment", name), value, "every folder in full, as $ and ~ are not expanded")


@dataclass(frozen=True)
class Config:
    """A valid `site.yaml`. folder: for the files of jobs. claims: the folder of every claim that the policy names."""

    file: SiteFile
    policy: PolicySpec
    folder: Path
    claims: Mapping[str, Path]

    @property
    def own_claims(self) -> dict[str, Path]:
        """The folders that fedjob writes: for state, audit logs, outputs and base models."""
        policy = self.policy
        names = policy.pods.state_claim, policy.audit.claim, policy.outputs.claim, bases.choose_claim(policy)
        return {name: self.claims[name] for name in names if name is not None}

    @property
    def written_folders(self) -> list[Path]:
        """The folders in which jobs write."""
        return [self.folder, *self.own_claims.values()]

    @property
    def data_folders(self) -> dict[str, Path]:
        """The folder of each dataset that has one, by its name."""
        return {each.name: self.claims[each.claim] / (each.sub_path or "") for each in self.policy.data if each.claim}

    @property
    def base_copies(self) -> dict[str, Path]:
        """The folder of each base model that the site has itself, by its digest. The first entry counts."""
        copies = reversed(bases.read_settings(self.policy).copies or ())
        return {each.digest: self.claims[each.claim] / (each.sub_path or "") for each in copies}

    @property
    def state_folder(self) -> Path:
        """The folder with the state of scripts."""
        return self.claims[self.policy.pods.state_claim or machine_values.STATE_CLAIM]

    @property
    def audit_folder(self) -> Path:
        """The folder with the audit logs of clients, and the archives of the site's own."""
        return self.claims[self.policy.audit.claim or machine_values.AUDIT_CLAIM]

    @property
    def gpu_count(self) -> int:
        """The most GPUs that one job can get."""
        return self.file.slurm.gpus if self.file.engine == "Slurm" else len(self.file.gpus)


def parse(text: str, source: str, home: Path) -> Config:
    """Return the configuration in a file's text. home: the folder with the site's keys. Raises JobFileError."""
    found = [replace(each, fields=resources.without_nulls(each.fields)) for each in resources.documents(text, source)]
    documents = [each for each in found if each.fields]
    if len(documents) != 1:
        raise JobFileError(source, [Problem("expected one mapping, with at least `engine: Podman`")])
    document = documents[0]
    file = document.part(SiteFile)
    policy = resources.policy_in(text, source)
    _check_policy(document, file, policy)

    folder = Path(file.folder) if file.folder else home / "jobs"
    claims = {
        name: folder / name
        for name in (machine_values.STATE_CLAIM, machine_values.AUDIT_CLAIM, machine_values.OUTPUTS_CLAIM)
    }
    claims |= {each.name: Path(each.path) for each in file.claims}
    for at, entry in enumerate(file.data):
        name = machine_values.name_data_claim(entry.name)
        if entry.path is not None and name in claims:
            raise _refuse(
                document, f"claims has an entry {name}; rename that, or use it as the claim", "data", at, "path"
            )
        if entry.path is not None:
            claims[name] = Path(entry.path)
    config = Config(file, policy, folder, claims)
    _check_references(document, config)
    return config


def find_overlaps(config: Config, home: Path, resolved: Mapping[Path, Path] | None = None) -> Iterator[str]:
    """Yield each pair of folders through which a script could read what it may not.

    Follows links. resolved: the real paths of folders that must not be touched, as their file system may hang.
    """

    def resolve(top: Path, below: Path = Path()) -> Path:
        known = (resolved or {}).get(top)
        return known / below if known else Path(os.path.realpath(top / below))

    def overlap(*paths: Path) -> bool:
        one, other = map(resolve, paths)
        return one.is_relative_to(other) or other.is_relative_to(one)

    data = {f"data {each.name}": (config.claims[each.claim], each.budget) for each in config.policy.data if each.claim}
    hidden = {
        "the site's keys": home,
        "the files of jobs": config.folder,
        **{f"the claim {name}": path for name, path in config.own_claims.items()},
        **{f"the secret {each.name}": Path(each.path) for each in config.file.secrets},
    }
    if (console := config.file.console) is not None:
        files = {"clientSecretFile": console.client_secret_file, "keyFile": console.key_file}
        hidden |= {f"console.{field}": Path(path) for field, path in files.items() if path is not None}
    for name, (path, _) in data.items():
        for other, other_path in hidden.items():
            if overlap(path, other_path):
                yield f"{name} ({path}) overlaps {other} ({other_path}); keep data in a folder of its own"
                break
    for (name, (path, budget)), (other, (other_path, other_budget)) in combinations(data.items(), 2):
        if budget != other_budget and overlap(path, other_path):
            yield f"{name} ({path}) overlaps {other} ({other_path}), which has another budget; give both the same"
    yield from _find_exposed_databases(config, resolve)


def _find_exposed_databases(config: Config, resolve: Callable[[Path, Path], Path]) -> Iterator[str]:
    """Yield each dataset of files whose folder contains the file of an SQLite database."""
    databases, folders = {}, {}
    for entry in config.policy.data:
        if not entry.claim:
            continue
        top, below = config.claims[entry.claim], Path(entry.sub_path or "")
        if entry.database is None:
            folders[entry.name] = resolve(top, below)
        else:
            databases[entry.name] = resolve(top, below / entry.database.file)
    for (name, file), (other, folder) in product(databases.items(), folders.items()):
        if file.is_relative_to(folder):
            yield f"data {other} ({folder}) has the database of data {name}; keep that in a folder of its own"


def _check_policy(document: Document, file: SiteFile, policy: PolicySpec) -> None:
    """Raise JobFileError for a setting of the policy that a machine would not enforce."""
    for path, instead in _find_cluster_settings(file, policy):
        raise _refuse(document, f"not supported with engine: {file.engine}; {instead}", *path)


def _find_cluster_settings(file: SiteFile, policy: PolicySpec) -> Iterator[tuple[tuple[str | int, ...], str]]:
    given = file.policy.get("pods", {})
    placing = ("runtimeClassName", "nodeSelector", "tolerations")
    placing_gpus = ("gpuRuntimeClassName", "gpuNodeSelector", "gpuTolerations")
    for field in (*placing, *placing_gpus, "labels", "annotations"):
        if given.get(field):
            yield ("policy", "pods", field), "remove it"
    if given.get("gpuTypes"):
        yield ("policy", "pods", "gpuTypes"), "name the GPUs with gpuType, beside engine"
    for at, mirror in enumerate(policy.pods.image_mirrors):
        if mirror.pull_secret:
            yield ("policy", "pods", "imageMirrors", at, "pullSecret"), "log in to the registry with the engine"
    if policy.peers.namespaces:
        yield ("policy", "peers", "namespaces"), "remove it; messages to other sites travel through the hub"
    if policy.metrics.scrape_from:
        yield ("policy", "metrics", "scrapeFrom"), "set metrics.address, beside engine"
    if policy.limits.pod.queue_names:
        yield ("policy", "limits", "pod", "queueNames"), "remove it"
    if file.engine == "Slurm" and policy.limits.exchange.script_log == "Send":
        yield ("policy", "limits", "exchange", "scriptLog"), "remove it, and read logs with `fedjob-site logs`"
    for at, entry in enumerate(policy.data):
        for field in entry.model_dump(by_alias=True, exclude_defaults=True):
            if field in ("runAsUser", "runAsGroup", "fsGroup", "supplementalGroups"):
                yield ("data", at, field), "scripts run under the service's account, so let that read the folder"
        if not entry.read_only:
            yield ("data", at, "readOnly"), "data is always read-only; scripts write to FEDJOB_OUTPUT"


def _check_references(document: Document, config: Config) -> None:
    """Raise JobFileError for a name in the policy that has no folder."""
    file, policy = config.file, config.policy
    secrets = {each.name for each in file.secrets}
    config_maps = {each.name for each in file.config_maps}
    ca_bundle = policy.ca_bundle.config_map if policy.ca_bundle is not None else None
    references: list[tuple[str | None, Any, str, tuple[str | int, ...]]] = [
        (policy.pods.state_claim, config.claims, "claims", ("policy", "pods", "stateClaim")),
        (policy.audit.claim, config.claims, "claims", ("policy", "audit", "claim")),
        (policy.outputs.claim, config.claims, "claims", ("policy", "outputs", "claim")),
        (ca_bundle, config_maps, "configMaps", ("caBundle", "configMap")),
        *((entry.claim, config.claims, "claims", ("data", at, "claim")) for at, entry in enumerate(policy.data)),
    ]
    for at, entry in enumerate(policy.data):
        if entry.database is not None:
            references.append(
                (entry.database.password_secret, secrets, "secrets", ("data", at, "database", "passwordSecret"))
            )
    if policy.webhook is not None:
        references.append((policy.webhook.secret, secrets, "secrets", ("policy", "webhook", "secret")))
    if policy.bases is not None:
        references.append((policy.bases.claim, config.claims, "claims", ("policy", "bases", "claim")))
        for at, copy in enumerate(policy.bases.copies or ()):
            references.append((copy.claim, config.claims, "claims", ("policy", "bases", "copies", at, "claim")))
    datasets = {each.name for each in policy.data}
    for at, rule in enumerate(policy.rules):
        references += [(name, datasets, "data", ("policy", "rules", at, "data")) for name in rule.data or ()]
        references += [(name, secrets, "secrets", ("policy", "rules", at, "secrets")) for name in rule.secrets]
        references += [
            (name, config_maps, "configMaps", ("policy", "rules", at, "configMaps")) for name in rule.config_maps
        ]
    for name, known, section, path in references:
        if name is not None and name not in known:
            raise _refuse(document, f"{name} has no folder; add {{name: {name}, path: …}} to {section}", *path)


def _refuse(document: Document, message: str, *path: str | int) -> JobFileError:
    spot = document.spots.get(path)
    return JobFileError(document.source, [Problem(message, path, spot.line if spot else None)])
