"""Limits that the hub's administrator sets for jobs' servers and for the code that creates initial models.  PURE"""

from __future__ import annotations

from typing import Annotated, Literal

from pydantic import Field, StringConstraints, ValidationError

from fedjob.api.v1alpha1.fields import DnsName, LabelKey, Part, Quantity, ResourceName
from fedjob.api.v1alpha1.job import Toleration
from fedjob.api.v1alpha1.policy import AllowedImage

Pattern = Annotated[str, StringConstraints(min_length=1, max_length=512)]


class InitialModelBounds(Part):
    """Code that may create an initial model at the hub (spec.model.initial.object)."""

    images: tuple[AllowedImage, ...] = Field(default=(), strict=False, max_length=64)
    inline_code: Literal["Allow", "Deny"] = "Allow"


class ServerBounds(Part):
    """Limits for the server of a job. Options that are not listed are refused.

    max: the maximum of each resource. Without an entry, cpu, memory and ephemeral-storage are unbounded, and any other
    resource is refused.
    node_labels: patterns of allowed values by label. service_annotations: patterns of allowed keys. In patterns, `*`
    matches any text without "/".
    """

    max: dict[ResourceName, Quantity] = Field(default_factory=dict, max_length=16)
    max_storage: Quantity | None = None
    max_aggregators: int = Field(default=8, ge=0)
    priority_class_names: tuple[DnsName, ...] = Field(default=(), strict=False, max_length=64)
    tolerations: tuple[Toleration, ...] = Field(default=(), strict=False, max_length=64)
    node_labels: dict[LabelKey, Annotated[tuple[Pattern, ...], Field(strict=False)]] = Field(
        default_factory=dict, max_length=64
    )
    service_annotations: tuple[Pattern, ...] = Field(default=(), strict=False, max_length=64)
    initial_model: InitialModelBounds = Field(default_factory=InitialModelBounds)
    custom_workflow: Literal["Allow", "Deny"] = "Deny"  # its code sees the server's key and every update


def server_bounds(text: str) -> ServerBounds:
    """Parse limits from JSON. Raises ValueError with the path of the invalid chart value."""
    try:
        return ServerBounds.model_validate_json(text, by_alias=True, by_name=False)
    except ValidationError as e:
        wrong = e.errors()[0]
        where = ".".join(map(str, ("server", "allowed", *wrong["loc"])))
        raise ValueError(f"{where}: {wrong['msg']}") from None
