"""The types of workflow in job files: errors, overrides, dumps, and the merged schema."""

from pathlib import Path
from typing import Any

import pytest

from fedjob.algorithms import WORKFLOWS
from fedjob.api import FederatedJob
from fedjob.api.v1alpha1.policy import DEFAULT_WORKFLOWS
from fedjob.jobfile import JobFileError, load, parse_override
from fedjob.jobfile.schema import WORKFLOW, allowed, find
from fedjob.jobfile.variants import ONLY_IN, VARIANTS, merged

CUSTOM = "type=Custom file=a.py"


def job(changes: str) -> FederatedJob:
    return load(Path(__file__).parent / "ten-lines.yaml", [parse_override(f"workflow.{c}") for c in changes.split()])


def test_the_tables_of_types_agree() -> None:
    assert (
        (find(WORKFLOW) or {})[VARIANTS].keys() == {*WORKFLOWS, "Custom", "CustomAggregator"} >= set(DEFAULT_WORKFLOWS)
    )


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ("type=fedbuf", r'type: got "fedbuf", expected FedAvg, .*; did you mean FedBuff\?$'),
        ("file=a.py", "file: belongs to Custom or CustomAggregator, but the type is FedAvg"),
        ("options.maxStaleness=1", "options.maxStaleness: belongs to FedBuff, but the type is FedAvg"),
        ("type=FedBuff options.maxStaleness=-1", "options.maxStaleness: got -1, expected an integer from "),
        ("type=Custom", "file: missing, expected a relative path"),
        ("type=Custom file=a", 'file: got "a", expected a name that ends with .py'),
        (f"{CUSTOM} options.weighting=Uniform", "options.weighting: .* go in spec.workflow.customOptions"),
        (f"{CUSTOM} customOptions=1", "customOptions: got 1, expected a mapping of at most 64 names to values"),
        pytest.param(f"{CUSTOM} customOptions.a={'x' * 16_384}", "customOptions: .* at most 16384 bytes", id="large"),
    ],
)
def test_an_error_names_the_field_as_it_is_written(changes: str, message: str) -> None:
    with pytest.raises(JobFileError, match=f" spec.workflow.{message}"):
        job(changes)


def test_an_empty_type_gets_no_suggestion() -> None:
    with pytest.raises(JobFileError, match=r" spec.workflow.type: got nothing, expected FedAvg, [^;]*$"):
        load(Path(__file__).parent / "ten-lines.yaml", [parse_override("workflow={rounds: 1, type: null}")])


def test_a_dump_without_defaults_has_every_type_but_the_default() -> None:
    assert job("rounds=1").spec.workflow.model_dump(exclude_defaults=True, exclude={"options"}) == {"rounds": 1}
    own = job(f"{CUSTOM} customOptions.rate=0.5")
    assert FederatedJob.model_validate_json(own.model_dump_json(exclude_defaults=True)) == own
    assert own.spec.workflow.model_dump()["customOptions"] == {"rate": 0.5}


def variant(name: str, **fields: Any) -> dict[str, Any]:
    return {"type": "object", "properties": {"type": {"type": "string", "const": name}, **fields}}


def test_a_merged_field_accepts_what_any_type_does_and_has_no_default_of_one() -> None:
    a = variant("A", x={"type": "number", "exclusiveMinimum": 0, "exclusiveMaximum": 9, "default": 1})
    b = variant("B", x={"type": "integer", "minimum": 1, "maximum": 9, "default": 1})
    x = merged([a, b, variant("C")])["properties"]["x"]
    assert (allowed(x), x[ONLY_IN], x.get("default")) == ("a number that is above 0 and at most 9", ["A", "B"], None)
    assert merged([a, b])["properties"]["x"]["default"] == 1
    with pytest.raises(ValueError, match="x has different types in A, C"):
        merged([a, variant("C", x={"type": "string"})])
