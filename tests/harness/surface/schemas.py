"""Fields of job files and resources, and values of charts, from their JSON schemas."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import yaml

from .snapshot import BOUNDS, Entry

_FACTS = ("type", "enum", "pattern", "required", "default", *BOUNDS)


def job_file() -> Iterator[Entry]:
    """Yield the fields of a job file; those of the workflow for each of its types."""
    from fedjob.jobfile import json_schema

    schema = json_schema()
    return _walk("job file", schema, schema)


def resources(root: Path) -> Iterator[Entry]:
    """Yield the fields, short names and columns of the custom resources."""
    for path in sorted(root.glob("crds/*.yaml")):
        spec = yaml.load(path.read_bytes(), getattr(yaml, "CSafeLoader", yaml.SafeLoader))["spec"]
        for version in spec["versions"]:
            name = f"resource {spec['names']['kind']}/{version['name']}"
            yield from _walk(name, version["schema"]["openAPIV3Schema"], {})
            yield from ((f"{name} short name {short}", {}) for short in spec["names"].get("shortNames", ()))
            yield from ((f"{name} column {c['name']}", {}) for c in version.get("additionalPrinterColumns", ()))


def chart_values(root: Path) -> Iterator[Entry]:
    """Yield the values of the charts, with the defaults of values.yaml."""
    for path in sorted(root.glob("charts/*/values.schema.json")):
        schema, name = json.loads(path.read_bytes()), f"chart {path.parent.name}"
        defaults = dict(_leaves(name, yaml.safe_load(path.with_name("values.yaml").read_bytes())))
        for value, facts in _walk(name, schema, schema):
            yield value, facts | ({"default": defaults[value]} if value in defaults else {})


def _leaves(name: str, value: Any) -> Iterator[tuple[str, Any]]:
    if isinstance(value, dict):
        for key, child in value.items():
            yield from _leaves(f"{name}.{key}", child)
    else:
        yield name, value


def _walk(name: str, node: Mapping[str, Any], root: Mapping[str, Any]) -> Iterator[Entry]:
    node = _resolved(node, root)
    if name == "job file.spec.workflow":
        for variant in node.get("oneOf", [node]):
            workflow = _resolved(variant.get("allOf", [variant])[0], root)
            yield from _walk(f"{name}({workflow['properties']['type']['default']})", workflow, root)
        return
    facts = {fact: node[fact] for fact in _FACTS if fact in node}
    yield name, facts | ({"enum": [node["const"]]} if "const" in node else {})
    for key, child in node.get("properties", {}).items():
        yield from _walk(f"{name}.{key}", child, root)
    for key, step in (("items", "[]"), ("additionalProperties", ".*"), ("propertyNames", ".(key)")):
        if isinstance(node.get(key), dict):
            yield from _walk(name + step, node[key], root)


def _resolved(node: Mapping[str, Any], root: Mapping[str, Any]) -> Mapping[str, Any]:
    if "$ref" not in node:
        return node
    _, section, key = node["$ref"].split("/")
    return {**root[section][key], **{name: value for name, value in node.items() if name != "$ref"}}
