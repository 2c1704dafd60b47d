"""The check that a cluster's CRDs have every field of this release.  PURE

The API server drops or rejects a field that its CRD lacks. Its OpenAPI document shows the fields that it serves, and
needs no permission beyond discovery. The expected fields come straight from the models, as generating the CRDs would
slow down the operator's start.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, get_args

from pydantic import BaseModel

from fedjob import __version__
from fedjob.api import (
    FederatedJob,
    FederatedSite,
    JobStatus,
    PolicyStatus,
    SiteJob,
    SiteJobStatus,
    SitePolicy,
    SiteStatus,
)
from fedjob.api.refusal import APPLY_CRDS
from fedjob.api.v1alpha1.catalog import SiteCatalog
from fedjob.api.v1alpha1.job_report import JobReport
from fedjob.base.text.formatting import names_text

from .. import names
from ..names import Kind

Schema = Mapping[str, Any]

OPENAPI_PATH: Final = f"/openapi/v3/apis/{names.API_VERSION}"
_MODELS: Final[Mapping[Kind, tuple[type[BaseModel], type[BaseModel] | None]]] = {  # of the resource and its status
    names.FEDERATED_JOB: (FederatedJob, JobStatus),
    names.FEDERATED_SITE: (FederatedSite, SiteStatus),
    names.SITE_JOB: (SiteJob, SiteJobStatus),
    names.SITE_POLICY: (SitePolicy, PolicyStatus),
    names.JOB_REPORT: (JobReport, None),
    names.SITE_CATALOG: (SiteCatalog, None),
}
HUB_KINDS: Final = tuple(_MODELS)
SITE_KINDS: Final = (names.SITE_JOB, names.SITE_POLICY)
_MOST_NAMED: Final = 3


def explain_outdated(document: Schema, kinds: Iterable[Kind]) -> str | None:
    """Return what the CRDs of these kinds lack, with the remedy; None if they lack nothing.

    document: the response for `OPENAPI_PATH`, empty if the API server has none.
    """
    missing = [each for kind in kinds for each in _list_missing(document, kind)]
    if not missing:
        return None
    return (
        f"the cluster's CRDs are older than fedjob {__version__} needs, and lack {names_text(missing, _MOST_NAMED)}; "
        f"apply those of {__version__}: {APPLY_CRDS}"
    )


def list_expected_fields(kind: Kind) -> set[str]:
    """Return the dotted paths of all fields in a kind's spec and status."""
    resource, status = _MODELS[kind]
    fields = set(_list_model_fields(resource.model_fields["spec"].annotation, "spec"))
    return fields | set(_list_model_fields(status, "status"))


def list_served_fields(schema: Schema, path: str = "") -> Iterator[str]:
    """Yield the dotted paths of all fields in a schema. Lists and mappings add nothing to a path."""
    for name, field in schema.get("properties", {}).items():
        yield f"{path}{name}"
        yield from list_served_fields(field, f"{path}{name}.")
    for keyword in ("items", "additionalProperties"):
        if isinstance(entries := schema.get(keyword), Mapping):
            yield from list_served_fields(entries, path)


def _list_missing(document: Schema, kind: Kind) -> list[str]:
    """Return the outermost fields that a kind's CRD lacks, or the kind itself if it has no CRD."""
    schema = _find_schema(document, kind)
    if schema is None:
        return [f"the kind {kind.name}"]
    missing = list_expected_fields(kind) - set(list_served_fields(schema))
    return [f"{kind.name}.{path}" for path in sorted(missing) if path.rpartition(".")[0] not in missing]


def _find_schema(document: Schema, kind: Kind) -> Schema | None:
    wanted = {"group": kind.group, "version": kind.version, "kind": kind.name}
    schemas: Iterable[Schema] = document.get("components", {}).get("schemas", {}).values()
    return next((each for each in schemas if wanted in each.get("x-kubernetes-group-version-kind", ())), None)


def _list_model_fields(annotation: Any, path: str) -> Iterator[str]:
    """Yield the dotted paths of the fields of every model in a type, such as a union or a list of models."""
    if isinstance(annotation, type) and issubclass(annotation, BaseModel):
        for name, field in annotation.model_fields.items():
            field_path = f"{path}.{field.alias or name}"
            yield field_path
            yield from _list_model_fields(field.annotation, field_path)
    for argument in get_args(annotation):
        yield from _list_model_fields(argument, path)
