"""The status fields that the operator omits for the CRDs of an earlier release."""

import pytest
import yaml

from fedjob_operator.engine.optional_status import omit_undeclared
from harness import releases


def describe_error(path):
    return f"failed to create typed patch object (default/digits): .status.{path}: field not declared in schema"


def list_status_paths(source, plural):
    def walk(schema, prefix):
        for name, field in schema.get("items", schema).get("properties", {}).items():
            yield prefix + name
            yield from walk(field, f"{prefix}{name}.")

    [version] = yaml.safe_load((source / "crds" / f"{plural}.yaml").read_text())["spec"]["versions"]
    return set(walk(version["schema"]["openAPIV3Schema"]["properties"]["status"], ""))


@pytest.mark.parametrize("plural", ["federatedjobs", "sitejobs"])
def test_every_field_that_0_4_lacks_is_optional(plural, tmp_path):
    released = list_status_paths(releases.unpack(releases.V0_4, tmp_path), plural)
    assert "conditions.reason" in released
    for path in list_status_paths(releases.ROOT, plural) - released:
        status = "value"
        for name in reversed(path.split(".")):
            status = {name: status}
        assert omit_undeclared(status, describe_error(path)) != status, path


def test_only_the_undeclared_fields_are_omitted():
    status = {"attempt": 1, "siteSummary": {"ready": "2/3", "missing": "c"}, "decidedBy": {"rule": "all", "by": "it"}}
    error = f"errors:\n  {describe_error('siteSummary.missing')}\n  {describe_error('decidedBy.by')}"
    assert omit_undeclared(status, error) == {"attempt": 1, "siteSummary": {"ready": "2/3"}}


def test_a_field_that_decisions_depend_on_is_kept():
    assert omit_undeclared({"attempt": 2}, describe_error("attempt")) == {"attempt": 2}
