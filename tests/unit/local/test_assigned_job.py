"""The job that a site derives from its assignment, and the pods of its rehearsal."""

from itertools import chain

import pytest

from fedjob.api import PolicySpec
from fedjob.errors import ConfigError
from fedjob.jobfile import parse_override, validate
from fedjob.jobfile.job_folder import is_job_file
from fedjob.jobfile.job_series import load_jobs
from fedjob.local.assigned_job import derive_job
from fedjob_site.rehearsal import pods
from harness.sources import ROOT

CUSTOM = {"type": "Custom", "file": "train.py", "rounds": 1}


def assign(count=6, own=None, **spec):
    sites = [{"name": f"s{number}"} for number in range(count - 1)] + [{"name": "own", **(own or {})}]
    spec = {"workflow": {"rounds": 1}, "trainer": {"files": {"train.py": ""}}, "sites": sites, **spec}
    job = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "j"}, "spec": spec}
    return pods.assign(validate(job), "own", "uid", 1)


@pytest.mark.parametrize(
    ("fields", "least", "count"),
    [
        ({"workflow": {"rounds": 1, "quorum": 3, "clientsPerRound": 4}}, 1, 1),
        ({"privacy": {"secureAggregation": "Masks"}}, 1, 3),
        ({"own": {"evaluateOnly": True}}, 1, 2),
        ({"workflow": CUSTOM}, 1, 6),
        ({}, 4, 4),
    ],
)
def test_it_has_the_fewest_sites_that_job_and_policy_allow(fields, least, count):
    policy = PolicySpec.model_validate({"limits": {"exchange": {"minSites": least}}})
    sites = derive_job(assign(**fields), [], [policy]).spec.sites
    assert (sites[0].name, len(sites)) == ("own", count)


def test_a_hub_chooses_neither_many_containers_nor_a_file_of_the_machine():
    with pytest.raises(ConfigError, match="at most 16"):
        derive_job(assign(17, workflow=CUSTOM), [], [])
    with pytest.raises(ConfigError, match=r"is not in spec\.trainer\.files"):
        derive_job(assign(workflow=CUSTOM, trainer={"command": ["train"]}), [], [])


def test_noise_asks_for_the_initial_model():
    noise = {"differential": {"unit": "Site", "epsilon": 3, "clip": 1}}
    spec = assign(privacy=noise, model={"initial": {"object": "train:net"}})
    with pytest.raises(ConfigError, match=r"--set model\.initial\.object="):
        derive_job(spec, [parse_override("workflow.rounds=1")], [])


@pytest.mark.parametrize("own", [{}, {"evaluateOnly": True}])
def test_an_evaluation_needs_its_model_and_no_other_site(own):
    spec = assign(own=own, workflow={"rounds": 0}, model={"initial": {"fromJob": "earlier"}})
    with pytest.raises(ConfigError, match=r"--set model\.initial\.path="):
        derive_job(spec, [], [])
    assert len(derive_job(spec, [parse_override("model.initial.object=train:net")], []).spec.sites) == 1


@pytest.mark.integration
def test_each_example_keeps_its_assignment_and_has_a_pod():
    paths = filter(is_job_file, (ROOT / "examples").glob("*/*.yaml"))
    for job in chain.from_iterable(map(load_jobs, paths)):
        site = job.spec.sites[-1].name
        spec = pods.assign(job, site, "uid", 1)
        files = {getattr(spec.workflow, "file", "train.py"): ""}
        spec = spec.model_copy(update={"trainer": spec.trainer.model_copy(update={"files": files})})
        initial = [parse_override("model.initial.object=net:Net")] if job.spec.model.initial else []
        base = [parse_override("model.base.path=copy")] if spec.base else []
        again = pods.assign(derive_job(spec, initial + base, []), site, "uid", 1)
        for field in ("trainer", "privacy", "exchange", "base", "data", "examples"):
            assert getattr(again, field) == getattr(spec, field), job.metadata.name
        assert (
            pods.describe_client(again, pods.adapt_policy(None), {}, "out").spec.container.image == spec.trainer.image
        )
