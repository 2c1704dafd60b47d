"""The check of jobs against the catalogs of their sites. It only warns, as the catalog of an offline site may be old."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from ...api import FederatedJob, JobSpec, Site
from ...api.v1alpha1.catalog import CatalogSpec
from ...base.text.formatting import names_text
from ...trust.policy.allow_list import image_fits
from ..client import Connection
from ..errors import ApiFailure, ClusterError
from ..events import notify
from .reading import list_images, read_specs


async def check_catalogs(cluster: Connection, namespace: str, jobs: Iterable[FederatedJob]) -> None:
    """Report each reason for which a site will refuse one of the jobs, once. Without readable catalogs, do nothing."""
    try:
        catalogs = await read_specs(cluster, namespace)
    except ApiFailure, ClusterError:
        return
    warnings = []
    for job in jobs:
        for site in job.spec.sites:
            objections = list_objections(catalogs.get((namespace, site.name), CatalogSpec()), job.spec, site)
            warnings += [f"warning: by its catalog, {site.name} will refuse {each}" for each in objections]
    for warning in dict.fromkeys(warnings):
        notify(warning)


def list_objections(catalog: CatalogSpec, job: JobSpec, site: Site) -> Iterator[str]:
    """Yield what a site is certain to refuse. What it has not published may allow anything."""
    versions = {each.name: each.version for each in catalog.data}
    if site.data in versions:
        if site.data_version not in (None, versions[site.data]):
            yield f"version {site.data_version} of {site.data} (sites[].dataVersion); it has {versions[site.data] or 'none'}"
    elif site.data is not None and catalog.has_all_data:
        yield f"the data {site.data} (sites[].data); it has {names_text(list(versions))}"
    if catalog.has_all_rules:
        yield from _check_rules(catalog, job, site.data if site.data in versions else None)


def _check_rules(catalog: CatalogSpec, job: JobSpec, data: str | None) -> Iterator[str]:
    """Yield why no single rule allows the data, the workflow and the image. data: None unless it is published."""
    for_data = [rule for rule in catalog.rules if data is None or data in rule.data]
    needed = job.workflow.discloses_like()
    for_workflow = [rule for rule in for_data if set(needed) <= set(rule.workflows)]
    if not for_workflow:
        allowed = _join(name for rule in for_data for name in rule.workflows)
        yield f"the workflow {' with '.join(needed)} (workflow.type); for this data, it allows {allowed}"

    rules = for_workflow or for_data
    image = job.trainer.image or catalog.runtime_image
    if image and not any(image_fits(entry, image) for rule in rules for entry in rule.images):
        allowed = _join(name for rule in rules for name in list_images(rule))
        yield f"the image {image} (trainer.image); for this job, it allows {allowed}"


def _join(names: Iterable[str]) -> str:
    distinct = list(dict.fromkeys(names))
    return names_text(distinct) if distinct else "none"
