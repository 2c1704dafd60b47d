"""The δ of a job follows the size of its largest site, and stays as it is once the job has started."""

import pytest

from fedjob.jobfile import JobFileError, defaults, delta, validate
from fedjob.privacy.differential_privacy.settings import noise_of
from fedjob.trust.policy.assignment import imagined, requested
from fedjob_operator.controllers.federatedjob import decide


def document(*examples, accept=None, **differential):
    spec = {
        "workflow": {"rounds": 1},
        "trainer": {"command": ["python", "train.py"]},
        "sites": [{"name": f"s{at}", "examples": count} for at, count in enumerate(examples)],
        "model": {"initial": {"object": "net:Net"}},
        "privacy": {"differential": {"unit": "Record", "epsilon": 2, **differential}},
        "accept": accept,
    }
    metadata = {"name": "job", "namespace": "team"}
    return {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": metadata, "spec": spec}


def delta_of(job):
    return job.spec.privacy.differential.delta


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        (document(100, 10_000), 1e-5),
        (document(100, 2_000_000), 5e-8),
        (document(2_000_000, unit="Site"), 1e-5),
        (document(50_000, delta=1e-5), 1e-5),
    ],
)
def test_the_default_follows_the_largest_site(given, expected):
    assert delta_of(validate(given)) == expected


def test_a_small_site_gets_the_jobs_delta_in_its_assignment():
    job = validate(document(100, 2_000_000))
    assert requested(job.spec, "s0", "image")["privacy"]["differential"]["delta"] == 5e-8
    assignment = imagined(job, "s0", "team", "hub", "image")
    assert noise_of(assignment.privacy, 1, assignment.examples).delta == 5e-8


def test_a_delta_that_allows_publishing_a_record_must_be_accepted():
    with pytest.raises(JobFileError, match=r"delta: DeltaTooLarge: .*\{reason: DeltaTooLarge, site: s1\}"):
        validate(document(99_999, 100_000, delta=1e-5))
    validate(document(99_999, 100_000, delta=1e-5, accept=[{"reason": "DeltaTooLarge", "site": "s1"}]))


@pytest.mark.parametrize("stored", [{}, {"delta": 1e-5}])
def test_a_job_of_an_earlier_release_keeps_its_delta(stored):
    job = validate(document(2_000_000, **stored), defaults_version=defaults.UNRECORDED)
    assert delta_of(job) == 1e-5
    assert delta.find_large_deltas(job.spec)


def test_a_started_job_keeps_its_delta_when_the_largest_site_leaves():
    assert delta_of(delta.keep_earlier(validate(document(100)), validate(document(100, 2_000_000)))) == 5e-8
    status = {"startTime": "", "defaultsVersion": "0.6", "progress": {"privacy": {"delta": "5e-08"}}}
    assert delta_of(decide.read({**document(100), "status": status})) == 5e-8
    with pytest.raises(JobFileError, match="DeltaTooLarge"):
        decide.read({**document(100, 20_000_000), "status": status})
