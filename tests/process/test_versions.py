"""Scripts and servers of the last release work with today's in the jobs that it began; older ones are rejected."""

import json
from functools import cache

import pytest

from fedjob import __version__
from fedjob.telemetry.records import HISTORY_FILE, read_history
from harness import releases
from harness.policies import RULE

pytestmark = pytest.mark.integration

SCRIPT = """
import sys, numpy as np, fedjob
print(fedjob.__file__)
weights = np.zeros(int(sys.argv[1]), np.float32)
fedjob.init({"w": weights, "tied": weights, "running_mean": np.zeros(3, np.float32)})
step = np.float32(ord(fedjob.get_site_name()) / 270)
while fedjob.is_running():
    model = fedjob.receive()
    fedjob.log("seen", float(model.params["w"][0]))
    fedjob.add_scores([0, 1], [2 * step, 2 * step + 0.01])
    weights = model.params["tied"] + step
    params = {"w": weights, "tied": weights, "running_mean": model.params["running_mean"] / 2 + step}
    assert fedjob.send(fedjob.FLModel(params=params, metrics={"score": 1.0}))
"""
# Name -> elements of a tensor, and what the job adds to its spec.
JOBS = {
    "rounded differences": (10, {"model": {"exchange": {"params": "Diff", "dtype": "BF16"}}}),
    "large model": (5 << 20, {}),
    "aggregators": (1 << 19, {"server": {"aggregators": 2, "summation": "InOrder"}}),
    "relayed swarm": (1 << 19, {"workflow": {"type": "Swarm", "rounds": 3, "options": {"peers": "Relay"}}}),
    "direct swarm": (1 << 19, {"workflow": {"type": "Swarm", "rounds": 3, "options": {"peers": "Direct"}}}),
}
WITHHOLDS_ERRORS = {"rules": [{**RULE, "env": ["PYTHONPATH"]}], "limits": {"exchange": {"lastWords": "ExitCode"}}}
NEEDED = f"has fedjob 0.4.0, but fedjob {__version__} needs 0.5 or later"


@pytest.fixture(scope="module")
def sources(tmp_path_factory):
    return {
        "today": releases.ROOT,
        "release": releases.unpack(releases.LATEST, tmp_path_factory.mktemp("release")),
        "unsupported": releases.unpack(releases.V0_4, tmp_path_factory.mktemp("unsupported")),
    }


@pytest.fixture(scope="module")
def run_job(sources, tmp_path_factory):
    """Return a function that runs a job with a version at its server and at each of three sites."""

    def run(server, versions, /, size=10, code=0, policy=None, is_new=False, **spec):
        folder = tmp_path_factory.mktemp("mixed")
        (folder / "train.py").write_text(SCRIPT)
        runtimes = {site: str(sources[version] / "runtime") for site, version in zip("abc", versions, strict=True)}
        sites = [
            {"name": site, "required": True, "env": [{"name": "PYTHONPATH", "value": runtime}]}
            for site, runtime in runtimes.items()
        ]
        trainer = {"command": ["python", "train.py", str(size)]}
        spec = {"workflow": {"rounds": 3}, "trainer": trainer, "sites": sites, **spec}
        job = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "mixed"}, "spec": spec}
        (folder / "job.json").write_text(json.dumps(job))
        options = []
        if policy:
            (folder / "policy.json").write_text(json.dumps(policy))
            options = ["--policy", "policy.json"]
        if server == "today" and not is_new:
            releases.begin(sources["release"], folder, "job.json")
            options.append("--resume")
        said = releases.fedjob(sources[server], folder, "run", "job.json", *options, code=code)
        [run_folder] = (folder / "runs").glob("mixed-*")
        for site, runtime in runtimes.items() if code == 0 else ():
            assert runtime in (run_folder / "logs" / f"{site}.log").read_text()
        return run_folder, " ".join(said.split())

    return run


@pytest.fixture(scope="module")
def read_model(run_job):
    """Return a function that runs one of `JOBS` once, and returns the bytes of its model."""

    @cache
    def read(name, server, versions):
        size, spec = JOBS[name]
        run, _ = run_job(server, versions, size, **spec)
        return (run / "model.safetensors").read_bytes()

    return read


@pytest.mark.nightly
@pytest.mark.parametrize(("server", "other"), [("today", "release"), ("release", "today")])
@pytest.mark.parametrize("name", JOBS)
def test_a_job_with_both_versions_makes_the_model_of_the_release(name, server, other, read_model):
    assert read_model(name, server, (other, other, server)) == read_model(name, "release", ("release",) * 3)


@pytest.mark.nightly
@pytest.mark.parametrize(("server", "other"), [("today", "release"), ("release", "today")])
@pytest.mark.parametrize("masks", ["Masks", "None"])
def test_scores_are_pooled_over_sites_of_both_versions(masks, server, other, run_job):
    run, _ = run_job(server, (other, other, server), privacy={"secureAggregation": masks})
    # Of the 9 pairs, one has the positive of the first site below the negative of the last.
    assert [record.metrics["auc"] for record in read_history(run / HISTORY_FILE)] == pytest.approx([8 / 9] * 3)


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    "spec", [{}, pytest.param({"server": {"aggregators": 2}}, marks=pytest.mark.nightly)], ids=["direct", "aggregators"]
)
@pytest.mark.parametrize(("client", "found"), [("release", "0.5.0"), ("unsupported", "0.4.0")])
def test_an_older_client_fails_a_new_job_with_both_versions_and_the_step(spec, client, found, run_job):
    run, said = run_job("today", (client, "today", "today"), code=1, policy=WITHHOLDS_ERRORS, is_new=True, **spec)
    why = (
        f"a: the training script has fedjob {found}, but fedjob {__version__} needs 0.6 or later; rebuild the training"
    )
    status = json.loads((run / "status.json").read_text())
    assert why in said
    assert why in status["message"]
    assert (status["reason"], status["warnings"]) == ("UnsupportedVersion", [])


def test_an_older_server_is_rejected_with_both_versions_and_the_step(run_job):
    run, said = run_job("unsupported", ("today",) * 3, code=1, policy=WITHHOLDS_ERRORS)
    why = f"UnsupportedVersion: the job's server {NEEDED}; upgrade the server"
    assert why in said
    assert why in json.loads((run / "status.json").read_text())["message"]
