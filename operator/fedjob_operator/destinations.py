"""The experiment trackers to which the hub's administrator lets jobs send their metrics.  PURE"""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import ip_network
from typing import Annotated, Literal

from pydantic import AfterValidator, ConfigDict, Field, ValidationError

from fedjob.api.v1alpha1.fields import (
    Broken,
    ConfigKey,
    DnsLabel,
    DnsName,
    LabelKey,
    LabelValue,
    Part,
    ResourceName,
    repeated,
)
from fedjob.api.v1alpha1.tracking import EXPERIMENT_PATH, PluginName, broken_plugin_rules

_HOST = r"([A-Za-z0-9]([-A-Za-z0-9.]*[A-Za-z0-9])?|\[[0-9a-fA-F:.]+\])(:[1-9][0-9]{0,4})?"  # without a password
_BYTE = "(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])"
_CIDR = rf"^({_BYTE}(\.{_BYTE}){{3}}/(3[0-2]|[12]?[0-9])|[0-9a-fA-F]*:[0-9a-fA-F:]+/[0-9]{{1,3}})$"
SECRET_PREFIX = "fj-tracking-"  # the admission policy lets pods mount fj-*, and no script may refer to these


class CaBundle(Part):
    """CA certificates in PEM, under a key of a ConfigMap in each job's namespace."""

    config_map: DnsName
    key: ConfigKey = "ca.crt"


class IpBlock(Part):
    """A range of addresses."""

    cidr: Annotated[str, Field(pattern=_CIDR), AfterValidator(lambda text: str(ip_network(text, strict=False)))]


class Selector(Part):
    """The labels of namespaces or pods."""

    match_labels: dict[LabelKey, LabelValue] = Field(min_length=1)


class Peer(Part):
    """A range of addresses, or pods."""

    model_config = ConfigDict(json_schema_extra={"minProperties": 1, "dependencies": {"ipBlock": {"maxProperties": 1}}})

    ip_block: IpBlock | None = None
    namespace_selector: Selector | None = None
    pod_selector: Selector | None = None

    def _broken_rules(self) -> Iterator[Broken]:
        if (self.ip_block is None) == (self.namespace_selector is None and self.pod_selector is None):
            yield Broken(("ipBlock",), None, "either ipBlock or selectors")


class Port(Part):
    """A TCP port."""

    port: int = Field(ge=1, le=65535)
    protocol: Literal["TCP"] = "TCP"


class EgressRule(Part):
    """An egress rule of a NetworkPolicy. It is checked here: one that the API server refuses would hold up jobs."""

    to: tuple[Peer, ...] = Field(strict=False, min_length=1)
    ports: tuple[Port, ...] = Field(strict=False, min_length=1)


class Destination(Part):
    """A tracker. secret: with its credentials, in each job's namespace. namespaces: whose jobs may use it; * for all.

    experiment_folder: the path that contains the MLflow experiments of all these jobs.
    """

    model_config = ConfigDict(
        json_schema_extra={"dependencies": {"experimentFolder": {"properties": {"type": {"enum": ["MLflow"]}}}}}
    )

    name: DnsLabel
    type: Literal["MLflow", "WandB", "Plugin"]
    plugin: PluginName | None = None
    address: str = Field(max_length=512, pattern=rf"^https?://{_HOST}(/[-A-Za-z0-9_.~/]*)?$")
    namespaces: tuple[DnsLabel | Literal["*"], ...] = Field(strict=False, min_length=1)
    egress: tuple[EgressRule, ...] = Field(strict=False, min_length=1)
    secret: Annotated[str, Field(pattern=rf"^{SECRET_PREFIX}[-a-z0-9]{{0,50}}[a-z0-9]$")] | None = None
    ca_bundle: CaBundle | None = None
    proxy_url: Annotated[str, Field(pattern=rf"^http://{_HOST}$")] | None = None
    entity: Annotated[str, Field(pattern=r"^[-A-Za-z0-9_.]{1,128}$")] | None = None
    experiment_folder: Annotated[str, Field(max_length=128, pattern=rf"^{EXPERIMENT_PATH}$")] | None = None

    def _broken_rules(self) -> Iterator[Broken]:
        yield from broken_plugin_rules(self.type, self.plugin)
        if self.experiment_folder and self.type != "MLflow":
            yield Broken(("experimentFolder",), self.experiment_folder, "none, because only MLflow has folders")

    def allows(self, project: str | None) -> bool:
        """Return whether a job may write to an experiment or project. Only a path can lie outside the folder."""
        if self.experiment_folder and project and project.startswith("/"):
            return project.startswith(f"{self.experiment_folder}/")
        return True

    def resolve(self, project: str) -> str:
        """Return the tracker's name for an experiment or project."""
        if self.experiment_folder and not project.startswith("/"):
            return f"{self.experiment_folder}/{project}"
        return project

    def is_open_to(self, namespace: str) -> bool:
        """Return whether the jobs of a namespace may use it."""
        return not {namespace, "*"}.isdisjoint(self.namespaces)


class Tracking(Part):
    """The chart's value `tracking`. resources: requests and limits of the sidecar."""

    destinations: tuple[Destination, ...] = Field(default=(), strict=False, max_length=64)
    resources: dict[Literal["requests", "limits"], dict[ResourceName, str | int | float]] = Field(default_factory=dict)

    def _broken_rules(self) -> Iterator[Broken]:
        yield from repeated([each.name for each in self.destinations], ("destinations",), "destination")


def tracking(text: str) -> Tracking:
    """Parse the chart's value from JSON. Raises ValueError with the path of the invalid part."""
    try:
        return Tracking.model_validate_json(text, by_alias=True, by_name=False)
    except ValidationError as e:
        wrong = e.errors()[0]
        raise ValueError(f"{'.'.join(map(str, ('tracking', *wrong['loc'])))}: {wrong['msg']}") from None
