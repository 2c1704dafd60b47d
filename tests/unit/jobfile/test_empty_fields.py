"""A privacy setting without a value never goes unmentioned."""

import pytest
import yaml

import fedjob
from fedjob.errors import ConfigError
from fedjob.jobfile import JobFileError, loads, parse_override, to_yaml

JOB = """apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: j}
spec:
  workflow: {rounds: 1}
  trainer: {command: [python, train.py]}
  sites: [{name: a}, {name: b}, {name: c}]
"""
MASKED = JOB + "  privacy:\n    secureAggregation: Masks\n"
TOML = """apiVersion = "fedjob.dev/v1alpha1"
kind = "FederatedJob"
metadata.name = "j"
[spec]
workflow.rounds = 1
trainer.command = ["python", "train.py"]
sites = [{name = "a"}]
[spec.privacy]
"""


def load(text, *settings, source="job.yaml"):
    return loads(text, source, [parse_override(each) for each in settings])


@pytest.mark.parametrize(
    ("text", "settings", "error"),
    [
        (MASKED + "    differential:\n      # epsilon: 3\n", (), "job.yaml:10: spec.privacy.differential: got nothing"),
        (MASKED, ("privacy.differential=",), "--set: spec.privacy.differential: got nothing"),
        (MASKED, ("privacy=",), "--set: spec.privacy: got nothing"),
    ],
)
def test_a_blank_protection_is_rejected(text, settings, error):
    with pytest.raises(JobFileError, match=error):
        load(text, *settings)


@pytest.mark.parametrize(
    ("text", "settings", "warning"),
    [
        (MASKED + "    differential: null\n", (), "job.yaml:10: spec.privacy.differential: has no value"),
        (MASKED + "    metrics:\n", (), "job.yaml:10: spec.privacy.metrics: has no value"),
        (MASKED + "  model:\n    initial:\n", (), "job.yaml:11: spec.model.initial: has no value"),
        (MASKED, ("privacy.colludingSites=",), "--set: spec.privacy.colludingSites: has no value"),
        (JOB, ("privacy={differential: }",), "spec.privacy.differential: has no value"),
        (TOML, (), "spec.privacy: is empty"),
    ],
)
def test_other_empty_fields_get_a_warning(caplog, text, settings, warning):
    load(text, *settings, source="job.toml" if text is TOML else "job.yaml")
    (message,) = caplog.messages
    assert warning in message


def test_a_deliberate_reset_and_a_stored_job_get_none(caplog):
    assert not load(MASKED, "privacy.secureAggregation=null").spec.privacy.masks
    load(to_yaml(load(MASKED + "  model: {initial: null}\n")))
    assert caplog.messages == []


def test_a_dict_gets_the_warning_too(caplog, tmp_path):
    job = yaml.safe_load(MASKED + "    differential:\n")
    with pytest.raises(ConfigError, match="no run"):
        fedjob.run(job, runs=tmp_path, resume=True)
    assert "spec.privacy.differential: has no value" in caplog.text
