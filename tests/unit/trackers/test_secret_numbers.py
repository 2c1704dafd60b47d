"""A tracker gets the numbers that are hyperparameters, and none that may be a PIN or an ID."""

import pytest

from fedjob import jobfile
from fedjob.jobfile.job_series import SeriesOptions, plan_series
from fedjob.results.trackers.parameters import HIDDEN, parameters
from fedjob.results.trackers.points import JOB

pytestmark = pytest.mark.security
TEXT = """
apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: study}
spec:
  workflow: {rounds: 1}
  trainer: {command: [python, t.py], env: [{name: NAME, value: "VALUE"}]}
  model: {initial: {object: "net2:Net(NAME=VALUE)"}}
  sites: [{name: a}]
"""


def publish(name, value):
    found = parameters(jobfile.loads(TEXT.replace("NAME", name).replace("VALUE", value), "job.yaml"))[JOB]
    return found[f"trainer.env.{name}"], found["model.initial.object"]


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("DB", "4711"),
        ("DOOR", "4710"),
        ("KENNWORT", "482913"),
        ("pinNumber", "1234"),
        ("CARD_NUM", "9184"),
        ("PIN", "7"),
    ],
)
def test_a_number_that_may_be_a_pin_is_hidden(name, value):
    assert publish(name, value) == (HIDDEN, f"net2:Net({name}={HIDDEN})")


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("LR", "3e-4"),
        ("MU", "0.00125"),
        ("D", "768"),
        ("D", "4096"),
        ("T", "1500"),
        ("vocabSize", "50257"),
        ("SEED", "1337"),
    ],
)
def test_a_hyperparameter_is_shown(name, value):
    assert publish(name, value) == (value, f"net2:Net({name}={value})")


def test_a_series_does_not_list_a_password_that_it_varies():
    series = plan_series(
        TEXT.replace("=VALUE", "=1"), "job.yaml", [], SeriesOptions(["trainer.env.DB_PASS=first,second"])
    )
    assert {parameters(member.job)[JOB]["trainer.env.DB_PASS"] for member in series.members} == {HIDDEN}
