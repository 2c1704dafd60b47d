"""Generator of the CustomResourceDefinitions: `python -m fedjob_operator.crds.generate FOLDER`.  PURE but for the last lines

Fields, bounds, defaults and descriptions come from the models in `fedjob.api`, rules between fields from
`crd_rules`. This module translates them into structural schemas, which have no references, no constants and
no patterns for a mapping's keys.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import yaml
from pydantic import BaseModel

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
from fedjob.api.v1alpha1.catalog import SiteCatalog
from fedjob.api.v1alpha1.job_report import JobReport
from fedjob.jobfile import inlined
from fedjob.jobfile.schema import takes_integers, type_of
from fedjob.jobfile.variants import VARIANTS

from ..names import FEDERATED_JOB, FEDERATED_SITE, GROUP, JOB_REPORT, SITE_CATALOG, SITE_JOB, SITE_POLICY, Kind
from . import cel_rules
from .cel_rules import Rule
from .workflow_rules import workflow_rules

Schema = dict[str, Any]

_AWAITED: Final = (FEDERATED_JOB, SITE_JOB)  # have a default status, as kstatus takes an object without one for ready
_LARGEST_EXACT: Final = 2**53  # the API server reads bounds as floats; format int64 says the same
_SETS: Final = frozenset({"include", "allowedNamespaces"})
_KEYED: Final = {
    "conditions": "type",
    "metrics": "name",
    "sites": "name",
    "env": "name",
    "data": "name",
    "catalog": "name",
    "gpuTypes": "name",
    "issuers": "name",
    "budgets": "name",
    "tracking": "type",
}
_DEFAULTED_LATER: Final = frozenset({"spec.failurePolicy.serverLostSeconds"})  # by the operator: it differs among hubs
_SAYS_ITSELF: Final = "text"  # the title of a string with no other bound than its length


@dataclass(frozen=True)
class Column:
    """A column of `kubectl get`. wide: only with -o wide. kind: string, integer, number, boolean or date."""

    name: str
    path: str
    kind: str = "string"
    wide: bool = False


@dataclass(frozen=True)
class Resource:
    """A kind, and what its definition is generated from. status: None if it has none."""

    kind: Kind
    model: type[BaseModel]
    status: type[BaseModel] | None
    short: str
    rules: Mapping[str, tuple[Rule, ...]]
    columns: tuple[Column, ...]


def _condition(kind: str, what: str = "status") -> str:
    return f'.status.conditions[?(@.type=="{kind}")].{what}'


_WORK: Final = (  # of a site
    Column("Jobs", ".status.activeJobs", "integer"),
    Column("Waiting", ".status.waitingForApproval", "integer"),
    Column("Refused", ".status.lastRefusal.job", wide=True),
    Column("Why", ".status.lastRefusal.reason", wide=True),
)

RESOURCES: Final = (
    Resource(
        FEDERATED_JOB,
        FederatedJob,
        JobStatus,
        "fj",
        cel_rules.JOB,
        (
            Column("State", ".status.state"),
            Column("Round", ".status.progress.completedRounds", "integer"),
            Column("Of", ".spec.workflow.rounds", "integer"),
            Column("Sites", ".status.siteSummary.text"),
            Column("Duration", ".status.duration"),
            Column("Missing", ".status.siteSummary.missing"),
            Column("ETA", ".status.progress.etaSeconds", "integer", wide=True),
            Column("Restarts", ".status.server.restarts", "integer", wide=True),
            Column("Degraded", _condition("Degraded"), wide=True),
            Column("Failure", ".status.failure", wide=True),
        ),
    ),
    Resource(
        FEDERATED_SITE,
        FederatedSite,
        SiteStatus,
        "fsite",
        cel_rules.SITE,
        (
            Column("Type", ".spec.type"),
            Column("Approved", ".spec.approved", "boolean"),
            Column("Connected", _condition("Connected")),
            Column("Enrolled", _condition("Enrolled", "reason"), wide=True),
            *_WORK,
            Column("Organisation", ".spec.displayName", wide=True),
        ),
    ),
    Resource(
        SITE_JOB,
        SiteJob,
        SiteJobStatus,
        "sj",
        cel_rules.SITE_JOB,
        (
            Column("Job", ".spec.job.name"),
            Column("From", ".spec.job.namespace"),
            Column("Accepted", _condition("Accepted")),
            Column("Running", _condition("Running")),
            Column("Finished", _condition("Finished", "reason")),
            Column("Restarts", ".status.restarts", "integer"),
            Column("Rounds", ".status.progress.rounds", "integer"),
            Column("Sent", ".status.progress.bytesSent", "integer"),
            Column("Received", ".status.progress.bytesReceived", "integer"),
            Column("Folder", ".status.outputs.folder", wide=True),
            Column("Model", ".status.outputs.modelDigest", wide=True),
            Column("Cost", ".status.budget.cost", "number", wide=True),
            Column("Submitter", ".spec.submitter", wide=True),
            Column("Signer", ".status.signedBy.name", wide=True),
            Column("Site", ".spec.site", wide=True),
            Column("Image", ".spec.trainer.image", wide=True),
            Column("Why", _condition("Accepted", "message"), wide=True),
        ),
    ),
    Resource(
        SITE_POLICY,
        SitePolicy,
        PolicyStatus,
        "spol",
        cel_rules.POLICY,
        (
            Column("Suspended", ".spec.suspend", "boolean"),
            Column("Hub", _condition("Connected", "reason")),  # only in another cluster than the hub
            *_WORK,
            Column("Budget", ".status.budgetSummary"),
            Column("Rules", ".spec.rules[*].name", wide=True),
            Column("Trust", ".status.peerTrust", wide=True),
        ),
    ),
    Resource(JOB_REPORT, JobReport, None, "fjr", {}, (Column("Extent", ".spec.extent"),)),
    Resource(SITE_CATALOG, SiteCatalog, None, "scat", {}, (Column("Image", ".spec.runtimeImage"),)),
)


def definitions() -> dict[str, Schema]:
    """Return the file name and content of each definition."""
    return {f"{resource.kind.plural}.yaml": definition(resource) for resource in RESOURCES}


def definition(resource: Resource) -> Schema:
    """Return the CustomResourceDefinition of a resource."""
    names = {
        "kind": resource.kind.name,
        "listKind": f"{resource.kind.name}List",
        "plural": resource.kind.plural,
        "singular": resource.kind.name.lower(),
        "shortNames": [resource.short],
        "categories": ["fedjob"],
    }
    version = {
        "name": resource.kind.version,
        "served": True,
        "storage": True,
        "schema": {"openAPIV3Schema": schema(resource)},
        **({"subresources": {"status": {}}} if resource.status else {}),
        "additionalPrinterColumns": [_column(column) for column in (*resource.columns, _AGE)],
    }
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{resource.kind.plural}.{GROUP}"},
        "spec": {"group": GROUP, "scope": "Namespaced", "names": names, "versions": [version]},
    }


_AGE: Final = Column("Age", ".metadata.creationTimestamp", "date")


def _column(column: Column) -> Schema:
    found: Schema = {"name": column.name, "jsonPath": column.path, "type": column.kind}
    return {**found, "priority": 1} if column.wide else found


def schema(resource: Resource) -> Schema:
    """Return the structural schema of a resource. Raises ValueError for a rule about a field that does not exist."""
    made = _Structural(resource.rules)
    model = inlined(resource.model)
    observed: dict[str, Schema] = {}
    if resource.status is not None:
        described = {**inlined(resource.status), "description": "Observed state. Written by fedjob."}
        observed["status"] = made.part(described, "status")
    if resource.kind in _AWAITED:
        observed["status"]["default"] = {"observedGeneration": -1}
    found = {
        "type": "object",
        "description": model["description"],
        "required": ["spec"],
        "properties": {
            "apiVersion": {"type": "string", "description": "Version of this format."},
            "kind": {"type": "string", "description": "Kind of the resource."},
            "metadata": {"type": "object"},  # Kubernetes defines its fields
            "spec": made.part(model["properties"]["spec"], "spec"),
            **observed,
        },
        **made.rules(""),
    }
    if unused := resource.rules.keys() - made.used:
        raise ValueError(f"{resource.kind.name} has no field {', '.join(sorted(unused))}, but a rule about it")
    return found


class _Structural:
    """Converter of a JSON Schema to a structural one. used: the paths whose rules were applied."""

    def __init__(self, rules: Mapping[str, tuple[Rule, ...]]) -> None:
        self._rules = rules
        self.used: set[str] = set()

    def rules(self, path: str, more: tuple[Rule, ...] = ()) -> Schema:
        """Return the keyword with the rules about the value at `path`, or nothing if there are none."""
        found = (*self._rules.get(path, ()), *more)
        if path in self._rules:
            self.used.add(path)
        told = [_validation(rule) for rule in found]
        return {"x-kubernetes-validations": told} if told else {}

    def part(self, node: Schema, path: str) -> Schema:
        """Return the schema of the value at `path`."""
        found = {**_KINDS[_kind(node, path)](node), **self._inner(node, path)}
        described = {"description": _description(node)} if "description" in node else {}
        has_default = node.get("default") not in (None, [], {}) and path not in _DEFAULTED_LATER
        default = {"default": node["default"]} if has_default else {}
        generated = workflow_rules(node) if VARIANTS in node else _name_rules(node)
        return {**described, **found, **default, **self.rules(path, tuple(generated))}

    def _inner(self, node: Schema, path: str) -> Schema:
        if "properties" in node:
            required = {"required": node["required"]} if node.get("required") else {}
            fields = {name: self.part(field, f"{path}.{name}") for name, field in node["properties"].items()}
            return {**required, "properties": fields}
        if node.get("additionalProperties") == {}:
            return {"x-kubernetes-preserve-unknown-fields": True}
        if isinstance(node.get("additionalProperties"), dict):
            return {"additionalProperties": self.part(node["additionalProperties"], f"{path}{{}}")}
        if "items" in node:
            return {"items": self.part(node["items"], f"{path}[]"), **_merging(node, path.rpartition(".")[2])}
        return {}


def _validation(rule: Rule) -> Schema:
    optional = {"messageExpression": rule.message_expression, "optionalOldSelf": rule.on_create}
    return {"rule": rule.expression, "message": rule.message, **{key: one for key, one in optional.items() if one}}


def _kind(node: Schema, path: str) -> str:
    kind = _INT_OR_STRING if takes_integers(node) else node.get("type")
    if kind not in _KINDS:
        raise ValueError(f"{path}: a CustomResourceDefinition cannot express {sorted(node)}")
    return str(kind)


def _integer(node: Schema) -> Schema:
    bounds: Schema = {key: node[key] for key in ("minimum", "maximum") if key in node and node[key] < _LARGEST_EXACT}
    return {"type": "integer", "format": "int64", **bounds}


def _number(node: Schema) -> Schema:
    found = {"type": "number", **_only(node, "minimum", "maximum")}
    for bound, exclusive in (("minimum", "exclusiveMinimum"), ("maximum", "exclusiveMaximum")):
        if exclusive in node:  # a number in JSON Schema, a flag beside the bound in OpenAPI 3.0
            found |= {bound: node[exclusive], exclusive: True}
    return found


def _string(node: Schema) -> Schema:
    if "const" in node:
        return {"type": "string", "enum": [node["const"]]}
    return {"type": "string", **_only(node, "enum", "minLength", "maxLength", "pattern", "format")}


def _only(node: Schema, *keys: str) -> Schema:
    return {key: node[key] for key in keys if key in node}


_INT_OR_STRING: Final = "int-or-string"
_KINDS: Final[Mapping[str, Callable[[Schema], Schema]]] = {
    _INT_OR_STRING: lambda node: {
        "x-kubernetes-int-or-string": True,
        **_only(node, "minimum", "minLength", "maxLength", "pattern"),
    },
    "boolean": lambda _: {"type": "boolean"},
    "integer": _integer,
    "number": _number,
    "string": _string,
    "array": lambda node: {"type": "array", **_only(node, "minItems", "maxItems")},
    "object": lambda node: {"type": "object", **_only(node, "maxProperties")},
}


def _description(node: Schema) -> str:
    """Return the description. That of a string also says what its pattern allows, for `kubectl explain`."""
    title = node.get("title", _SAYS_ITSELF) if type_of(node) == "string" else _SAYS_ITSELF
    return str(node["description"]) + ("" if title == _SAYS_ITSELF else f" Allowed: {title}.")


def _merging(node: Schema, name: str) -> Schema:
    """Return how several managers share a list: by entry if entries have names, otherwise as one value."""
    if name in _SETS:
        return {"x-kubernetes-list-type": "set"}
    if name in _KEYED and "properties" in node["items"]:
        return {"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": [_KEYED[name]]}
    return {"x-kubernetes-list-type": "atomic"}


def _name_rules(node: Schema) -> Iterator[Rule]:
    """Yield the rule that validates a mapping's keys, as structural schemas have no keyword for them."""
    names = node.get("propertyNames")
    if names is not None:
        fits = f"size(name) <= {names['maxLength']} && name.matches(r'{names['pattern']}')"
        yield Rule(
            f"self.all(name, {fits})", f"each key must be {names['title']}, at most {names['maxLength']} characters"
        )


def text(crd: Schema) -> str:
    """Return the content of a definition's file."""
    head = "# Generated by `python -m fedjob_operator.crds.generate crds`. Do not edit.\n"
    return head + yaml.dump(crd, Dumper=_Plain, sort_keys=False, allow_unicode=True, width=140)


class _Plain(yaml.SafeDumper):
    """A YAML dumper without anchors, as people read these files."""

    def ignore_aliases(self, data: object) -> bool:  # noqa: ARG002
        return True


if __name__ == "__main__":
    for name, content in definitions().items():
        Path(sys.argv[1], name).write_text(text(content), encoding="utf-8")
