"""Masks, noise and trees work between the last release and today's code, in the jobs that the release began."""

import json
import shutil
from functools import cache

import pytest
import yaml

from harness import releases

pytestmark = pytest.mark.integration

SERVERS = ["today", "release"]
# The sites whose version is not the server's. With one of them, the masks of both versions must cancel.
OTHER_SITES = ["a", pytest.param("abc", marks=pytest.mark.nightly)]


@pytest.fixture(scope="module")
def run_mixed(tmp_path_factory):
    """Return a function that runs a job file with some sites at the other version, and returns the run's folder."""
    sources = {"today": releases.ROOT, "release": releases.unpack(releases.LATEST, tmp_path_factory.mktemp("release"))}

    @cache
    def run(job_file, server, other_sites):
        [other] = set(sources) - {server}
        folder = shutil.copytree(releases.JOBS, tmp_path_factory.mktemp("mixed"), dirs_exist_ok=True)
        job = yaml.safe_load((folder / job_file).read_text())
        runtimes = {}
        for site in job["spec"]["sites"]:
            version = other if site["name"] in other_sites else server
            runtimes[site["name"]] = str(sources[version] / "runtime")
            site["env"] = [{"name": "PYTHONPATH", "value": runtimes[site["name"]]}]
        (folder / "job.json").write_text(json.dumps(job))
        if server == "today":
            releases.begin(sources["release"], folder, "job.json")
        releases.fedjob(sources[server], folder, "run", "job.json", *(["--resume"] if server == "today" else []))
        for site, runtime in runtimes.items():
            assert runtime in (folder / releases.RUN / "logs" / f"{site}.log").read_text()
        return folder / releases.RUN

    return run


@pytest.mark.rotate(6)
@pytest.mark.sample(1)
@pytest.mark.parametrize("other_sites", OTHER_SITES)
@pytest.mark.parametrize("server", SERVERS)
@pytest.mark.parametrize(
    "job_file", ["masked.yaml", "masked-trees.yaml", pytest.param("trees.yaml", marks=pytest.mark.nightly)]
)
def test_the_model_does_not_depend_on_the_version_of_the_sites(job_file, server, other_sites, run_mixed):
    mixed = run_mixed(job_file, server, other_sites)
    uniform = run_mixed(job_file, server, "")
    assert (mixed / "model.safetensors").read_bytes() == (uniform / "model.safetensors").read_bytes()


@pytest.mark.nightly
@pytest.mark.parametrize("job_file", ["regression.yaml", "statistics.yaml"])
def test_a_server_that_lacks_disclosure_checks_is_rejected(job_file, run_mixed):
    with pytest.raises(AssertionError, match=r"the job's server has fedjob 0\.5.* upgrade the server, and start a new"):
        run_mixed(job_file, "release", "a")


@pytest.mark.nightly
@pytest.mark.parametrize("job_file", ["regression.yaml", "statistics.yaml"])
def test_a_site_that_lacks_disclosure_checks_is_rejected(job_file, run_mixed):
    with pytest.raises(AssertionError, match="UnsupportedVersion"):
        run_mixed(job_file, "today", "a")


@pytest.mark.nightly
@pytest.mark.rotate(2)
@pytest.mark.parametrize("other_sites", OTHER_SITES)
@pytest.mark.parametrize("server", SERVERS)
def test_sites_of_both_versions_add_the_noise_that_the_server_reports(server, other_sites, run_mixed):
    run = run_mixed("private.yaml", server, other_sites)
    reported = json.loads((run / "status.json").read_text())["privacy"]["sites"]
    for site in "ab":
        assert releases.read_spending(run, site)["mechanisms"] == [[reported[site]["multiplier"], 1, 4]]
        assert 2.99 < reported[site]["epsilon"] <= 3
