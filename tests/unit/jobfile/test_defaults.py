"""A new job gets today's defaults, and one that has started keeps its own."""

import pytest

from fedjob.api import FederatedJob
from fedjob.jobfile import JobFileError, defaults, validate
from fedjob.trust.policy.approval import assignment_digest
from fedjob.trust.policy.assignment import imagined

STOPS = {"stopWhen": {"metric": "loss", "patienceRounds": 1}}
WITHHOLDS = {"privacy": {"metrics": "Withhold"}}
NOISE = {"differential": {"unit": "Site", "epsilon": 3}}
INITIAL = {"initial": {"path": "start.safetensors"}}


def document(workflow=None, **spec):
    spec = {
        "workflow": {"rounds": 2, **(workflow or {})},
        "trainer": {"command": ["train"]},
        "sites": [{"name": "a"}, {"name": "b"}],
        **spec,
    }
    return {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "j"}, "spec": spec}


@pytest.mark.parametrize(
    ("given", "evaluates"),
    [
        (document(), True),
        (document({"options": {"evaluate": False}}), False),
        (document(**WITHHOLDS), False),
        (document(privacy=NOISE, model=INITIAL), False),
        (document(privacy={**NOISE, "metrics": "Send"}, model=INITIAL), True),
        (document({"type": "Swarm", "options": {"publish": False}}, **WITHHOLDS), True),
        (document({"type": "Alone", "options": {"crossSite": True}}), True),
        (document({"type": "CustomAggregator", "file": "mine.py"}), True),
        (document({"type": "Custom", "file": "mine.py"}), False),
    ],
)
def test_the_final_model_is_evaluated_wherever_metrics_may_leave(given, evaluates):
    assert validate(given).spec.workflow.options.evaluate is evaluates


@pytest.mark.parametrize(("kind", "options"), [("Swarm", {"publish": False}), ("Alone", {"crossSite": True})])
def test_an_evaluation_that_another_option_needs_cannot_be_turned_off(kind, options):
    with pytest.raises(JobFileError, match="evaluate"):
        validate(document({"type": kind, "options": {**options, "evaluate": False}}))


@pytest.mark.parametrize(
    ("status", "version"),
    [
        (None, defaults.CURRENT),
        ({"attempt": 1}, defaults.CURRENT),
        ({"startTime": "2027-01-01T00:00:00Z"}, "0.5"),
        ({"startTime": "2027-01-01T00:00:00Z", "defaultsVersion": "0.6"}, "0.6"),
    ],
)
def test_a_job_has_the_defaults_that_it_started_with(status, version):
    assert defaults.version_of(status) == version


def test_a_job_that_has_started_keeps_its_settings_and_approvals():
    def digest(job):
        return assignment_digest(imagined(job, "a", "team", "hub", "image"))

    as_stored = FederatedJob.model_validate(document(STOPS))
    new = validate(document(STOPS))
    assert defaults.fill(new, defaults.UNRECORDED) == as_stored
    assert digest(validate(document(STOPS), defaults_version=defaults.UNRECORDED)) == digest(as_stored) != digest(new)


def test_new_defaults_are_spelled_out_for_other_releases_but_not_for_the_author():
    job = validate(document(STOPS))
    assert job.model_dump(mode="json", exclude_unset=True) == document(STOPS)
    assert FederatedJob.model_validate(job.model_dump(mode="json", exclude_defaults=True)) == job
    assert FederatedJob.model_validate(defaults.write_out(job, document(STOPS))) == job
