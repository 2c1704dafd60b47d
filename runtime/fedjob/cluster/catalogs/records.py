"""The records of a site's catalog. Their texts are the site's own.  PURE"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any


@dataclass(frozen=True)
class Dataset:
    """A dataset that a site has published.

    version, description: "" if the site gives none. schema: its Table Schema, which `fedjob.read_table` takes, or None.
    For a database, that is a Data Package, whose "resources" have the name and the schema of each table.
    """

    name: str
    version: str
    description: str
    schema: Mapping[str, Any] | None = field(repr=False)


@dataclass(frozen=True)
class SiteRule:
    """The published part of a site's rule.

    images: repositories, which may have a `*`, or end with a required digest. data: the published datasets that it
    allows. approval: "Manual" or "Automatic".
    """

    name: str
    images: tuple[str, ...]
    workflows: tuple[str, ...]
    data: tuple[str, ...]
    approval: str


@dataclass(frozen=True)
class Catalog:
    """What a site has published for a namespace, which may be nothing.

    runtime_image: the hub's image for jobs without `trainer.image`. data: by name.
    has_all_data, has_all_rules: the site has no others for this namespace.
    """

    site: str
    runtime_image: str
    data: Mapping[str, Dataset]
    rules: tuple[SiteRule, ...]
    has_all_data: bool
    has_all_rules: bool
