"""Reading the SiteCatalogs of a namespace."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from ...api.v1alpha1.catalog import CatalogSpec, PublishedData, PublishedRule
from ...api.v1alpha1.names import SITE_CATALOG
from ...base.text.formatting import names_text
from ...trust.policy.publication import parse_published_schema
from ..client import Connection
from ..errors import ApiFailure, ClusterError
from .records import Catalog, Dataset, SiteRule


class NoCatalogs(ClusterError):  # noqa: N818 - a state
    """The cluster lacks the resource SiteCatalog."""


async def read_specs(cluster: Connection, namespace: str) -> dict[tuple[str, str], CatalogSpec]:
    """Return the catalogs by namespace and site. namespace: "" for all. Raises ApiFailure and ClusterError."""
    place = f"namespace {namespace}" if namespace else "all namespaces"
    try:
        found = await cluster.get(SITE_CATALOG.path(namespace), f"list catalogs (sitecatalogs.fedjob.dev) in {place}")
    except ApiFailure as e:
        if e.status == 404:
            raise NoCatalogs("this cluster has no catalogs; ask its administrator to upgrade the hub") from None
        raise
    specs = {}
    for raw in found["items"]:
        metadata = raw["metadata"]
        try:
            spec = CatalogSpec.model_validate(raw["spec"], extra="ignore")
        except ValueError:
            raise ClusterError(f"cannot read the catalog of {metadata['name']}; upgrade fedjob") from None
        specs[metadata["namespace"], metadata["name"]] = spec
    return specs


async def list_catalogs(cluster: Connection) -> dict[str, Catalog]:
    """Return the catalogs of the connection's namespace, by site. Raises as `read_specs` does."""
    specs = await read_specs(cluster, cluster.namespace)
    return {site: describe_catalog(site, spec) for (_, site), spec in specs.items()}


async def find_catalog(cluster: Connection, site: str) -> Catalog:
    """Return the catalog of a site. Raises as `read_specs` does."""
    catalogs = await list_catalogs(cluster)
    if site not in catalogs:
        known = names_text(list(catalogs)) if catalogs else "none"
        raise ClusterError(f"namespace {cluster.namespace} has no site {site}; it has {known}")
    return catalogs[site]


async def find_schema(cluster: Connection, site: str, data: str) -> Mapping[str, Any]:
    """Return the Table Schema of a site's dataset. Raises as `read_specs` does."""
    catalog = await find_catalog(cluster, site)
    schemas = {name: each.schema for name, each in catalog.data.items() if each.schema is not None}
    if data not in schemas:
        others = f"it has one for {names_text(list(schemas))}" if schemas else "ask its administrator for one"
        raise ClusterError(f"{site} publishes no schema for {data}; {others}")
    return schemas[data]


def describe_catalog(site: str, spec: CatalogSpec) -> Catalog:
    """Return the record of a SiteCatalog."""
    rules = [
        SiteRule(each.name, (*list_images(each),), each.workflows, each.data, each.approval) for each in spec.rules
    ]
    return Catalog(
        site=site,
        runtime_image=spec.runtime_image or "",
        data={each.name: _describe_dataset(each) for each in spec.data},
        rules=tuple(rules),
        has_all_data=bool(spec.has_all_data),
        has_all_rules=bool(spec.has_all_rules),
    )


def list_images(rule: PublishedRule) -> Iterator[str]:
    """Yield the repositories of a rule, once for each required digest."""
    for image in rule.images:
        yield from [f"{image.repository}@{digest}" for digest in image.digests] or [image.repository]


def _describe_dataset(data: PublishedData) -> Dataset:
    try:
        schema = parse_published_schema(data.schema_ or "")
    except ValueError:
        schema = None
    return Dataset(data.name, data.version or "", data.description or "", schema)
