"""Codes of categories need no quotes, and keep their spelling."""

import numpy as np
import pytest

from fedjob.api import Regression
from fedjob.jobfile import JobFileError, loads, parse_override
from fedjob.jobfile.job_series import parse_axis
from fedjob.jobfile.load import to_yaml

JSON = """{"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "fit"},
"spec": {"trainer": {"command": ["fit"]}, "sites": [{"name": "a"}], "workflow": {"type": "Regression",
"options": {"family": "Logistic", "outcome": "y", "predictors": [{"name": "x", "categories": [CODES]}]}}}}"""
TOML = """\
apiVersion = "fedjob.dev/v1alpha1"
kind = "FederatedJob"
metadata.name = "fit"
spec.trainer.command = ["fit"]
spec.sites = [{name = "a"}]
spec.workflow.type = "Regression"
spec.workflow.options = {family = "Logistic", outcome = "y", predictors = [{name = "x", categories = [CODES]}]}
"""
FILES = {"job.yaml": JSON, "job.json": JSON, "job.toml": TOML}
EVERYWHERE = "0, -1, true, false, 1.5, 250.1, 250.10, 1e3"
IN_YAML = f"{EVERYWHERE}, no, Yes, 01, 010, 18_25, +1, 1:30"


def load(codes, source="job.yaml", overrides=()):
    return loads(FILES[source].replace("CODES", codes), source, overrides)


def list_codes(job):
    return ", ".join(job.spec.workflow.options.predictors[0].categories)


@pytest.mark.parametrize(
    ("source", "codes"), [("job.yaml", IN_YAML), ("job.json", EVERYWHERE), ("job.toml", EVERYWHERE)]
)
def test_a_code_is_its_text(source, codes):
    job = load(codes, source)
    assert list_codes(job) == codes
    assert loads(to_yaml(job)) == job


def test_the_command_line_keeps_codes_too():
    for override in (
        parse_override(f"workflow.options.predictors=[{{name: z, categories: [{IN_YAML}]}}]"),
        parse_axis(f"workflow.options.predictors.x.categories=[1, 2],[{IN_YAML}]")[1],
    ):
        assert list_codes(load("a, b", overrides=[override])) == IN_YAML


def test_features_and_groups_have_codes():
    options = "{features: [{name: x, categories: &codes [01, no]}], groupBy: {name: g, categories: *codes}}"
    override = parse_override(f"workflow={{type: Statistics, rounds: 1, options: {options}}}")
    assert load("a, b", overrides=[override]).spec.workflow.options.groups == ("01", "no")


def test_a_lost_spelling_is_an_error():
    with pytest.raises(JobFileError, match="TOML reads 18_25 as 1825"):
        load("1, 18_25", "job.toml")
    override = parse_override("workflow.options={confidence: &level 0.90, outcomeCategories: [1, *level]}")
    with pytest.raises(JobFileError, match="write out the codes"):
        load("a, b", overrides=[override])


def test_python_takes_numbers_and_booleans_and_every_dump_has_the_rounds():
    predictor = {"name": "x", "categories": [0, 1.5, True, np.int64(7), np.False_]}
    workflow = Regression(options={"family": "Linear", "outcome": "y", "predictors": [predictor]})
    assert workflow.options.predictors[0].categories == ("0", "1.5", "true", "7", "false")
    assert workflow.model_dump(exclude_unset=True, exclude_defaults=True)["rounds"] == 1
