"""The generated CustomResourceDefinitions: up to date, structural, small, and with rules about existing fields."""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from fedjob_operator.crds.cel_rules import Rule
from fedjob_operator.crds.generate import RESOURCES, Resource, definition, definitions, schema, text

ROOT = Path(__file__).parents[4]
MAX_BYTES = 200_000  # `kubectl apply` keeps a copy, as JSON, in an annotation of at most 262,144 bytes

every_kind = pytest.mark.parametrize("resource", RESOURCES, ids=lambda resource: resource.kind.name)


def test_the_checked_in_definitions_are_up_to_date() -> None:
    there = {path.name: path.read_text() for path in (ROOT / "crds").glob("*.yaml")}
    assert there == {name: text(content) for name, content in definitions().items()}, (
        "run: python -m fedjob_operator.crds.generate crds"
    )


def nodes(node: Any, path: str = "") -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield every schema within a schema, with its path."""
    yield path, node
    for name, inner in node.get("properties", {}).items():
        yield from nodes(inner, f"{path}.{name}")
    for keyword in ("items", "additionalProperties"):
        if keyword in node:
            yield from nodes(node[keyword], f"{path}[]")


FREE_FORM = {
    ".spec.workflow.customOptions",
    # Copies of chart values, which a stricter schema could keep the operator from writing.
    ".status.podDefaults.labels",
    ".status.podDefaults.annotations",
    ".status.podDefaults.securityContext",
}


@every_kind
def test_a_schema_is_structural(resource: Resource) -> None:
    for path, node in nodes(schema(resource)):
        typed = "type" in node
        assert typed != node.get("x-kubernetes-int-or-string", False), path
        assert not typed or node["type"] in ("object", "array", "string", "integer", "number", "boolean"), path
        assert not node.keys() & {"$ref", "$defs", "anyOf", "oneOf", "const", "title", "propertyNames"}, path
        assert ("x-kubernetes-preserve-unknown-fields" in node) == (path in FREE_FORM), path


@every_kind
def test_every_field_has_a_description_and_every_list_and_string_a_bound(resource: Resource) -> None:
    for path, node in nodes(schema(resource)):
        if path in ("", ".apiVersion", ".kind", ".metadata"):
            continue
        match node.get("type", "string"):
            case "string":
                assert "maxLength" in node or "enum" in node, path
            case "array":
                assert "maxItems" in node, path
            case "object":
                assert "properties" in node or "maxProperties" in node, path
        if not path.endswith("[]"):
            assert node["description"], path


@every_kind
def test_a_definition_is_small_and_has_status_and_columns(resource: Resource) -> None:
    printed = definition(resource)
    copy = json.dumps(printed, separators=(",", ":"))
    assert len(copy) + 5 * sum(map(copy.count, "<>&")) < MAX_BYTES  # kubectl writes these as six bytes
    version = printed["spec"]["versions"][0]
    assert version.get("subresources") == (
        None if resource.kind.name in ("JobReport", "SiteCatalog") else {"status": {}}
    )
    assert [column["name"] for column in version["additionalPrinterColumns"]][-1] == "Age"
    assert printed["spec"]["names"]["categories"] == ["fedjob"]


@every_kind
def test_the_columns_read_fields_that_exist(resource: Resource) -> None:
    known = {path.replace("[]", "") for path, _ in nodes(schema(resource))}
    for column in (*resource.columns,):
        path = column.path.partition("[?")[0].replace("[*]", "")
        assert path in known, column.name


def test_a_rule_about_a_field_that_does_not_exist_is_an_error() -> None:
    job = RESOURCES[0]
    wrong = dataclasses.replace(job, rules={**job.rules, "spec.nothing": (Rule("true", "never"),)})
    with pytest.raises(ValueError, match=r"FederatedJob has no field spec\.nothing"):
        schema(wrong)


@pytest.mark.nightly
def test_a_definition_survives_a_round_trip_through_yaml() -> None:
    for content in definitions().values():
        assert yaml.load(text(content), yaml.CSafeLoader) == content
