"""What a policy publishes to its hub, and the part of that which each namespace may see.  PURE"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from typing import Annotated, Any

from pydantic import Field

from fedjob.api import PolicySpec
from fedjob.api.limits import CATALOG_BYTES
from fedjob.api.v1alpha1.catalog import CatalogSpec, PublishedData, PublishedRule
from fedjob.api.v1alpha1.fields import DnsLabel, Part
from fedjob.api.v1alpha1.policy import DEFAULT_WORKFLOWS, CatalogEntry, Rule
from fedjob.trust.policy.rules import seconds_to_expiry

Audience = Annotated[tuple[DnsLabel, ...], Field(fail_fast=True)] | None  # namespaces; None for all
_MOST_SCHEMA_DEPTH = 16
_PACKAGE_DEPTH = 3  # the package, its list of resources, and a resource


class _SharedData(Part):
    entry: PublishedData
    audience: Audience = None


class _SharedRule(Part):
    entry: PublishedRule
    audience: Audience = None


class Publication(Part):
    """All that a site publishes. more_data, more_rules: the namespaces for which the site may have more than this."""

    data: tuple[_SharedData, ...] = Field(default=(), max_length=256, fail_fast=True)
    rules: tuple[_SharedRule, ...] = Field(default=(), max_length=64, fail_fast=True)
    more_data: Audience = None
    more_rules: Audience = None

    def select(self, namespace: str) -> CatalogSpec:
        """Return the catalog of one namespace."""

        def is_in(audience: Audience) -> bool:
            return audience is None or namespace in audience

        data = {each.entry.name: each.entry for each in self.data if is_in(each.audience)}
        rules = tuple(each.entry for each in self.rules if is_in(each.audience))
        return CatalogSpec(
            data=tuple(data.values()),
            rules=rules,
            has_all_data=True if data and not is_in(self.more_data) else None,
            has_all_rules=True if rules and not is_in(self.more_rules) else None,
        )


def write_publication(policy: PolicySpec, hub: str, now: datetime) -> str:
    """Return what a policy publishes as JSON, "" for nothing. hub: its trust domain."""
    rules = [rule for rule in policy.rules if rule.from_.hubs is None or hub in rule.from_.hubs]
    rules = [rule for rule in rules if rule.valid_until is None or seconds_to_expiry([rule.valid_until], now)]
    text = _write(policy, rules)
    return text if len(text.encode()) <= CATALOG_BYTES.value else ""


def read_publication(text: str) -> Publication:
    """Return the publication in a site's text, without the fields of later releases. Raises ValueError."""
    if len(text.encode()) > CATALOG_BYTES.value:
        raise ValueError(f"more than {CATALOG_BYTES.value} bytes")
    return Publication.model_validate_json(text or "{}", extra="ignore")


def parse_published_schema(text: str) -> dict[str, Any]:
    """Return the JSON of a Table Schema whose fields have names, or of a Data Package of such. Raises ValueError."""
    try:
        schema = json.loads(text.removeprefix("\ufeff"))
    except json.JSONDecodeError as e:
        raise ValueError(f"not valid JSON in its line {e.lineno}; give the content of a schema.json") from None
    except RecursionError:
        schema = None
    if _is_package(schema):
        tables = [resource.get("schema") for resource in schema["resources"]]
        depth = _MOST_SCHEMA_DEPTH + _PACKAGE_DEPTH
    else:
        tables, depth = [schema], _MOST_SCHEMA_DEPTH
    if not (all(map(_is_table_schema, tables)) and _is_shallow(schema, depth)):
        raise ValueError('not a Table Schema, which has "fields" with names; draft one with `fedjob data schema`')
    return dict(schema)


def list_tables(schema: Mapping[str, Any]) -> dict[str, Mapping[str, Any]]:
    """Return the Table Schemas in a result of `parse_published_schema` by name; none if it describes a file."""
    return {} if "fields" in schema else {each["name"]: each["schema"] for each in schema["resources"]}


def _is_package(schema: object) -> bool:
    resources = schema.get("resources") if isinstance(schema, dict) and "fields" not in schema else None
    return isinstance(resources, list) and bool(resources) and all(map(_is_named, resources))


def _is_table_schema(schema: object) -> bool:
    fields = schema.get("fields") if isinstance(schema, dict) else None
    return isinstance(fields, list) and bool(fields) and all(map(_is_named, fields))


def list_unpublished(policy: PolicySpec) -> Iterator[str]:
    """Yield a line for each setting that publishes less than it seems to: its path, the cause and the fix."""
    for at, entry in enumerate(policy.catalog):
        if all(volume.name != entry.name for volume in policy.data):
            yield f"catalog[{at}]: no entry of data is named {entry.name}; correct the name, or add the entry"
        elif not any(_has_audience(rule) and _allows(rule, entry.name) for rule in policy.rules):
            yield f"catalog[{at}]: no namespace sees {entry.name}; allow it in a rule with from.namespaces"
        if problem := _find_schema_problem(entry):
            yield f"catalog[{at}].schema: not published, as it is {problem}"
    for at, rule in enumerate(policy.rules):
        if rule.publish and not _has_audience(rule):
            yield f"rules[{at}].publish: {rule.name} is for certain people; list their namespaces in from.namespaces"
    if (size := len(_write(policy, policy.rules).encode())) > CATALOG_BYTES.value:
        yield f"catalog: not published, as it has {size} bytes; shorten it to {CATALOG_BYTES.value}"


def _write(policy: PolicySpec, rules: Sequence[Rule]) -> str:
    data = tuple(_share_data(policy, rules))
    shared = [rule for rule in rules if rule.publish and _has_audience(rule)]
    if not data and not shared:
        return ""
    names = [each.entry.name for each in data]
    everywhere = {each.entry.name for each in data if each.audience is None}

    def allows_more(rule: Rule) -> bool:
        seen = set(names) if _has_audience(rule) else everywhere
        return any(volume.name not in seen and _allows(rule, volume.name) for volume in policy.data)

    publication = Publication(
        data=data,
        rules=tuple(_share_rule(rule, names) for rule in shared),
        more_data=_join_audiences(filter(allows_more, rules)) if data else None,
        more_rules=_join_audiences(rule for rule in rules if rule not in shared) if shared else None,
    )
    return publication.model_dump_json(exclude_none=True)


def _share_data(policy: PolicySpec, rules: Sequence[Rule]) -> Iterator[_SharedData]:
    versions = {volume.name: volume.version for volume in policy.data}
    for entry in policy.catalog:
        allowing = [rule for rule in rules if _has_audience(rule) and _allows(rule, entry.name)]
        if entry.name in versions and allowing:
            # Text that is no schema may be the wrong file, such as the data.
            schema = None if _find_schema_problem(entry) else entry.schema_
            data = PublishedData.model_validate(
                entry.model_dump() | {"version": versions[entry.name], "schema": schema}
            )
            yield _SharedData(entry=data, audience=_join_audiences(allowing))


def _share_rule(rule: Rule, published_data: Sequence[str]) -> _SharedRule:
    entry = PublishedRule(
        name=rule.name,
        images=rule.images,
        workflows=rule.workflows or DEFAULT_WORKFLOWS,
        data=tuple(name for name in published_data if _allows(rule, name)),
        approval=rule.approval,
    )
    return _SharedRule(entry=entry, audience=rule.from_.namespaces)


def _has_audience(rule: Rule) -> bool:
    """Return whether a rule tells which namespaces it is for. One that names only people does not."""
    return rule.from_.namespaces is not None or not (rule.from_.submitters or rule.from_.issuers)


def _allows(rule: Rule, data: str) -> bool:
    return rule.data is None or data in rule.data


def _join_audiences(rules: Iterable[Rule]) -> Audience:
    joined: set[str] = set()
    for rule in rules:
        if rule.from_.namespaces is None:
            return None
        joined.update(rule.from_.namespaces)
    return tuple(sorted(joined))


def _find_schema_problem(entry: CatalogEntry) -> str:
    try:
        if entry.schema_ is not None:
            parse_published_schema(entry.schema_)
    except ValueError as e:
        return str(e)
    return ""


def _is_named(field: object) -> bool:
    return isinstance(field, dict) and isinstance(field.get("name"), str)


def _is_shallow(value: object, levels: int) -> bool:
    if isinstance(value, dict):
        value = list(value.values())
    return not isinstance(value, list) or (levels > 0 and all(_is_shallow(each, levels - 1) for each in value))
