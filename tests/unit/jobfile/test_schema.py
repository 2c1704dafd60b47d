"""The JSON schema and the reference of job files: complete and up to date."""

from pathlib import Path
from typing import Any

import yaml

from fedjob.api import FederatedJob
from fedjob.jobfile import json_schema
from fedjob.jobfile.reference import markdown
from fedjob.jobfile.schema import fields
from fedjob.jobfile.variants import ONLY_IN

FULL_DOCUMENT = yaml.safe_load((Path(__file__).parent / "full.yaml").read_text())

REFERENCE = Path(__file__).parents[3] / "docs" / "reference/job.md"


def test_the_reference_is_up_to_date() -> None:
    assert REFERENCE.read_text() == markdown(), "run: python -m fedjob.jobfile.reference > docs/reference/job.md"


def test_every_field_has_a_description() -> None:
    for path, node, _ in fields():
        assert node["description"].endswith("."), path


def bounded(node: dict[str, Any]) -> bool:
    """Return whether the size of a value is bounded."""
    match node.get("type"):
        case "string":
            return "maxLength" in node or "enum" in node or "const" in node
        case ["boolean", "number", "string"]:
            return "maxLength" in node
        case ["integer", "string"]:
            return "maxLength" in node and "minimum" in node
        case "integer":
            return "minimum" in node and "maximum" in node
        case "array":
            return "maxItems" in node and bounded(node["items"])
        case "object" if node["additionalProperties"] == {}:  # free-form: a rule bounds its bytes
            return "maxProperties" in node
        case "object" if "properties" not in node:
            return "maxProperties" in node and bounded(node["propertyNames"]) and bounded(node["additionalProperties"])
        case "object":
            return node["additionalProperties"] is False
        case kind:
            return kind in ("boolean", "number")


def test_every_field_is_bounded_and_no_mapping_takes_unknown_fields() -> None:
    assert [path for path, node, _ in fields() if not bounded(node)] == []


def test_names_are_in_camel_case_and_no_field_is_nullable() -> None:
    text = str(json_schema())
    assert "roundTimeoutSeconds" in text
    assert "round_timeout_seconds" not in text
    assert "'null'" not in text


def test_only_fields_without_a_sensible_default_are_required() -> None:
    found = [path for path, node, required in fields() if required and ONLY_IN not in node]
    assert [".".join(map(str, path)) for path in found if "options" not in path] == [
        "apiVersion",
        "kind",
        "metadata",
        "metadata.name",
        "spec",
        "spec.workflow",
        "spec.workflow.stopWhen.metric",
        "spec.trainer",
        "spec.trainer.env.[].name",
        "spec.trainer.env.[].valueFrom.secretKeyRef.name",
        "spec.trainer.env.[].valueFrom.secretKeyRef.key",
        "spec.trainer.env.[].valueFrom.configMapKeyRef.name",
        "spec.trainer.env.[].valueFrom.configMapKeyRef.key",
        "spec.sites",
        "spec.sites.[].name",
        "spec.sites.[].env.[].name",
        "spec.sites.[].env.[].valueFrom.secretKeyRef.name",
        "spec.sites.[].env.[].valueFrom.secretKeyRef.key",
        "spec.sites.[].env.[].valueFrom.configMapKeyRef.name",
        "spec.sites.[].env.[].valueFrom.configMapKeyRef.key",
        "spec.model.exchange.filters.[].clip",
        "spec.model.best.metric",
        "spec.model.operatingPoint.thresholds.[].name",
        "spec.model.operatingPoint.thresholds.[].threshold",
        "spec.inputs.[].fromJob",
        "spec.failurePolicy.rules.[].name",
        "spec.failurePolicy.rules.[].onExitCodes.values",
        "spec.failurePolicy.rules.[].action",
        "spec.privacy.differential.unit",
        "spec.privacy.differential.epsilon",
        "spec.privacy.differential.calibration.epsilon",
        "spec.privacy.differential.calibration.rounds",
        "spec.accept.[].reason",
        "spec.tracking.[].type",
        "spec.study.title",
        "spec.study.scope.maxJobs",
        "spec.study.scope.vary.[].field",
    ]


def test_the_full_document_sets_every_field() -> None:
    foreign = {path for path, node, _ in fields() if "FedAvg" not in node.get(ONLY_IN, ["FedAvg"])}
    known = {path for path, _, _ in fields() if not any(path[: len(other)] == other for other in foreign)}

    def paths(value: Any, path: tuple[str, ...] = ()) -> set[tuple[str, ...]]:
        found: set[tuple[str, ...]] = {path} & known
        if isinstance(value, dict):
            return found.union(*(paths(inner, (*path, name)) for name, inner in value.items()))
        return found.union(*(paths(inner, (*path, "[]")) for inner in value)) if isinstance(value, list) else found

    private = yaml.safe_load(Path(__file__).with_name("private.yaml").read_text(encoding="utf-8"))
    assert FederatedJob.model_validate(private).spec.privacy.masks
    other_points = {
        path for path in known if path[2:3] == ("operatingPoint",) and path[3:] not in ((), ("sensitivity",))
    }
    alternatives = {("spec", "model", "initial", "fromJob"), ("spec", "workflow", "options", "overlap"), *other_points}
    assert known - paths(FULL_DOCUMENT) - paths(private) == alternatives
