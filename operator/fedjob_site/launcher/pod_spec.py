"""The part of a pod's spec that a machine carries out.  PURE

Any other field or value is an error, so a restriction that the controller adds later cannot be dropped unnoticed.
"""

from __future__ import annotations

from typing import Annotated, Any, Final, Literal

from pydantic import Field, ValidationError

from fedjob.api.quantity import number
from fedjob.api.v1alpha1.fields import Part
from fedjob.jobfile.errors import dotted
from fedjob_operator.resources.observed import Raw

CPU, MEMORY, DISK = "cpu", "memory", "ephemeral-storage"
GPU: Final = "nvidia.com/gpu"
RESOURCES: Final = (CPU, MEMORY, DISK, GPU)

type _List[T] = Annotated[tuple[T, ...], Field(strict=False)]
_Amounts = dict[Literal["cpu", "memory", "ephemeral-storage", "nvidia.com/gpu"], str]


class UnsupportedError(Exception):
    """A pod has a field that a machine would not carry out. The message names it."""


class KeyReference(Part):
    """A key of a Secret or of a ConfigMap."""

    name: str
    key: str


class FieldReference(Part):
    """The pod's address, which is that of its loopback interface."""

    field_path: Literal["status.podIP"]


class Source(Part):
    """Where the value of a variable is."""

    secret_key_ref: KeyReference | None = None
    config_map_key_ref: KeyReference | None = None
    field_ref: FieldReference | None = None


class Variable(Part):
    """An environment variable."""

    name: str
    value: str = ""
    value_from: Source | None = None


class Mount(Part):
    """A volume in the container."""

    name: str
    mount_path: str
    read_only: bool = False
    sub_path: str = ""


class Capabilities(Part):
    """No capability."""

    drop: _List[Literal["ALL"]]


class ContainerSecurity(Part):
    """What every engine enforces."""

    allow_privilege_escalation: Literal[False]
    read_only_root_filesystem: Literal[True]
    capabilities: Capabilities


class Resources(Part):
    """The container's resources."""

    limits: _Amounts = Field(default_factory=dict)
    requests: _Amounts = Field(default_factory=dict)

    def limit(self, name: str) -> float:
        """Return the limit of a resource, 0 without one."""
        return _read_amount(self.limits, name)

    def request(self, name: str) -> float:
        """Return what to reserve of a resource: its request, else its limit, else 0."""
        return _read_amount(self.limits | self.requests, name)


class Container(Part):
    """The pod's one container. ports: declare only, and the container has no network."""

    name: str
    image: str
    command: _List[str]
    working_dir: str = ""
    env: _List[Variable] = ()
    volume_mounts: _List[Mount] = ()
    resources: Resources = Field(default_factory=Resources)
    ports: _List[Any] = ()
    security_context: ContainerSecurity
    termination_message_policy: Literal["FallbackToLogsOnError"]


class BaseProvider(Container):
    """The only init container. It is fedjob's own code, and runs as a plain process."""

    name: Literal["base-model"]


class Item(Part):
    """A key of a ConfigMap as a file."""

    key: str
    path: str


class ConfigMapVolume(Part):
    """Files from a ConfigMap. items: empty for all keys."""

    name: str
    items: _List[Item] = ()
    optional: bool = False


class SecretVolume(Part):
    """Files from a Secret. Only the service's account can read them, whatever the mode."""

    secret_name: str
    default_mode: int


class EmptyVolume(Part):
    """A new folder, on disk or in memory."""

    medium: Literal["Memory"] | None = None
    size_limit: str


class ClaimVolume(Part):
    """A folder of the site."""

    claim_name: str
    read_only: bool = False


class Volume(Part):
    """One of four kinds of volumes."""

    name: str
    config_map: ConfigMapVolume | None = None
    secret: SecretVolume | None = None
    empty_dir: EmptyVolume | None = None
    persistent_volume_claim: ClaimVolume | None = None


class Seccomp(Part):
    """The engine's own filter."""

    type: Literal["RuntimeDefault"]


class PodSecurity(Part):
    """The pod has the user of the service, which refuses to run as root."""

    run_as_non_root: Literal[True]
    seccomp_profile: Seccomp


class PodSpec(Part):
    """A pod.

    tolerations, priority_class_name: permissions that one machine has no use for. affinity: for the site's one type of
    GPU, which the policy has checked.
    """

    containers: Annotated[tuple[Container, ...], Field(strict=False, min_length=1, max_length=1)]
    # Not in a dump, whose digest names the folder of a job's batch jobs.
    init_containers: _List[BaseProvider] = Field(default=(), max_length=1, exclude=True)
    volumes: _List[Volume] = ()
    restart_policy: Literal["Never"]
    automount_service_account_token: Literal[False]
    enable_service_links: Literal[False]
    termination_grace_period_seconds: int
    security_context: PodSecurity
    tolerations: _List[Any] = ()
    priority_class_name: str = ""
    affinity: dict[str, Any] = Field(default_factory=dict)

    @property
    def container(self) -> Container:
        """The container."""
        return self.containers[0]

    def find_size_limit(self, *, in_memory: bool) -> int | None:
        """Return the bytes that the pod's empty folders may take on disk, or in memory; None without such a folder."""
        empty = (volume.empty_dir for volume in self.volumes if volume.empty_dir is not None)
        return min((int(number(each.size_limit)) for each in empty if bool(each.medium) == in_memory), default=None)


def read_pod_spec(raw: Raw) -> PodSpec:
    """Parse the spec of a pod. Raises UnsupportedError."""
    try:
        return PodSpec.model_validate(raw, by_name=False)
    except ValidationError as e:
        field = dotted(tuple(e.errors()[0]["loc"]))
        raise UnsupportedError(f"a site on one machine does not support {field} of the pod") from None


def unescape(text: str) -> str:
    """Return an argument or a value as a kubelet passes it on. The controller's texts refer to no variable."""
    return text.replace("$$", "$")


def _read_amount(amounts: _Amounts, name: str) -> float:
    return next((float(number(amount)) for each, amount in amounts.items() if each == name), 0.0)
