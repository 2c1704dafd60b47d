"""SiteCatalog: what a site has published for the authors of one namespace."""

from typing import Literal

from pydantic import Field

from fedjob.api.v1alpha1.fields import DataVersion, DnsLabel, ImageName, Part, Word
from fedjob.api.v1alpha1.metadata import ObjectMetadata
from fedjob.api.v1alpha1.policy import AllowedImage, CatalogEntry


class PublishedData(CatalogEntry):
    """A dataset of the site."""

    version: DataVersion | None = Field(default=None, description="Version, for a job's spec.sites[].dataVersion.")


class PublishedRule(Part):
    """The published part of a rule. The site may have further conditions."""

    name: DnsLabel = Field(description="Name of the rule.")
    images: tuple[AllowedImage, ...] = Field(strict=False, max_length=64, description="Images that may run.")
    workflows: tuple[Word, ...] = Field(strict=False, max_length=32, description="Workflows that may run.")
    data: tuple[DnsLabel, ...] = Field(
        default=(), strict=False, max_length=256, description="Those of the published datasets that the rule allows."
    )
    approval: Literal["Manual", "Automatic"] = Field(description="Whether a person approves the jobs.")


class CatalogSpec(Part):
    """What the authors of a namespace may know about a site."""

    runtime_image: ImageName | None = Field(
        default=None, description="The hub's image for jobs without spec.trainer.image."
    )
    data: tuple[PublishedData, ...] = Field(default=(), strict=False, max_length=256, description="Published datasets.")
    rules: tuple[PublishedRule, ...] = Field(default=(), strict=False, max_length=64, description="Published rules.")
    has_all_data: bool | None = Field(default=None, description="Whether the namespace may use no other dataset.")
    has_all_rules: bool | None = Field(default=None, description="Whether no other rule applies to the namespace.")


class SiteCatalog(Part):
    """A site that the jobs of this namespace may use, with what it has published for them. Written by fedjob."""

    api_version: Literal["fedjob.dev/v1alpha1"] = Field(description="API version of the resource.")
    kind: Literal["SiteCatalog"] = Field(description="Kind of the resource.")
    metadata: ObjectMetadata = Field(description="Name of the site.")
    spec: CatalogSpec = Field(description="What the authors of the namespace may know about the site.")
