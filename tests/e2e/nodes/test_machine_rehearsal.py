"""`fedjob run --as-site` in the real runtime image, under an unprivileged account with Podman or Docker."""

import json
import os
import signal
from dataclasses import dataclass

import pytest
import yaml

from fedjob.jobfile import default_image, validate
from fedjob.trust.policy.assignment import DEFAULT_HUB, DEFAULT_IMAGE, imagined
from harness.base_folders import write_base
from harness.machine import daemons, host
from harness.patience import wait_until
from harness.sources import ROOT

pytestmark = pytest.mark.nightly
with_both_engines = pytest.mark.parametrize("machine", ["Podman", "Docker"], indirect=True)
with_podman = pytest.mark.parametrize("machine", ["Podman"], indirect=True)

SCHEMA = {"fields": [{"name": "age", "type": "integer", "constraints": {"minimum": 18, "maximum": 90}}]}
SCRIPT = """import csv, os, pathlib, time
import numpy as np
import fedjob

data = pathlib.Path(os.environ["FEDJOB_DATA"])
ages = np.array([float(row["age"]) for row in csv.DictReader(open(data / "patients.csv"))])
fedjob.init({"w": np.zeros(3, np.float32)})
sites = fedjob.get_data_sites()
ages = ages[sites.index(fedjob.get_site_name()) :: len(sites)]
while fedjob.is_running():
    model = fedjob.receive()
    print("round", model.current_round, "rows", len(ages))
    while (data / f"hold-{model.current_round}").exists():
        time.sleep(0.1)
    w = model.params["w"] * float(os.environ.get("DECAY", 0.5)) + float(ages.std()) / 100
    fedjob.send(fedjob.FLModel(params={"w": w}, metrics={"loss": 1.0}, meta={"num_examples": len(ages)}))
"""
# Only outside a container does the account's home exist.
LEAVES_TRACE = "import os\nif os.path.isdir('{home}'):\n    open('{home}/trace', 'w').close()\n"
NET = "import numpy as np\ndef make():\n    return {'w': np.ones(3, np.float32)}\n"
RULE = (ROOT / "examples/workflows/mifa.py").read_text()
NOISE = {"differential": {"unit": "Site", "epsilon": 4, "delta": 1e-5, "clip": 1}}


@dataclass(frozen=True)
class Machine:
    """An account with an engine, the runtime image and mock rows."""

    host: host.Host
    engine: str

    def write_job(self, script=SCRIPT, sites="a", **spec):
        """Write a project, and return its job."""
        entries = [{"name": name, "data": "patients"} for name in sites]
        spec = {"workflow": {"rounds": 2}, "trainer": {"command": ["python", "train.py"]}, "sites": entries, **spec}
        job = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "trial"}, "spec": spec}
        self.host.write("my study/train.py", script)
        self.host.write("my study/job.yaml", yaml.safe_dump(job))
        return job

    def list_words(self, *options, as_site=True):
        """Return the command."""
        mode = ["--as-site", f"--engine={self.engine}"] if as_site else ["--runs=plain"]
        return ["fedjob", "run", "my study/job.yaml", "--data=patients=mock rows", *mode, *options]

    def run(self, *options, as_site=True, code=0):
        """Run the job, and return its messages."""
        said = self.host.run(*self.list_words(*options, as_site=as_site), code=code, seconds=400).stderr
        assert not self.list_containers()
        return said

    def list_containers(self):
        """Return the IDs of all containers, running or not."""
        return self.host.run(self.engine, "ps", "--all", "--quiet").stdout.split()

    def read_models(self, runs):
        """Return the final models below a folder."""
        found = sorted((self.host.home / runs).rglob("history.jsonl"))
        assert found
        return [path.with_name("model.safetensors").read_bytes() for path in found]

    def read_log(self, site):
        """Return a site's output in the first rehearsal."""
        return "".join(path.read_text() for path in self.host.home.glob(f"runs/trial-01/logs/{site}.log"))


@pytest.fixture(scope="module")
def machine(request, images):
    if why := host.lacking(request.param):
        pytest.skip(why)
    engine = request.param.lower()
    served = f"{daemons.REGISTRY}/runtime:1"
    with host.running("rehearsal", ["unshare", "--net"]) as made:
        made.run("ip", "link", "set", "lo", "up", root=True)
        daemons.start(made, request.param)
        daemons.serve_image(made, *images.archives_of("runtime"), served, request.param)
        made.run(engine, "pull", served, seconds=600)
        made.run(engine, "tag", served, DEFAULT_IMAGE)
        yield Machine(made, engine)


@pytest.fixture(autouse=True)
def _new_project(machine):
    machine.host.run("rm", "-rf", "my study", "mock rows", "runs", "plain", "trace")
    schema = machine.host.write("schema.json", json.dumps(SCHEMA))
    machine.host.write("mock rows/patients.csv", machine.host.run("fedjob", "data", "mock", schema).stdout)


@with_podman
def test_the_image_has_the_packages_that_submit_assumes(machine):
    packages = ", ".join(sorted(default_image.PACKAGES, reverse=True))  # setuptools fails after pip
    machine.write_job(f"import sys, {packages}\nassert sys.version_info[:2] == {default_image.PYTHON}\n{SCRIPT}")
    assert "warning" not in machine.run()


@with_podman
def test_a_missing_package_is_found(machine):
    machine.write_job(f"def score():\n    import sklearn\nscore()\n{SCRIPT}")
    said = machine.run(code=1)
    assert 'File "train.py", line 2' in said
    assert f"fedjob: the image {DEFAULT_IMAGE} lacks sklearn" in said


@with_both_engines
def test_a_download_is_found(machine):
    url = "http://127.0.0.1:8123/patients.csv"
    machine.host.start("python3", "-m", "http.server", "--bind=127.0.0.1", "--directory=mock rows", "8123", log="web")
    wait_until(lambda: machine.host.run("curl", "-sf", url, code=None).returncode == 0)
    machine.write_job(f"import urllib.request\nurllib.request.urlopen('{url}')\n{SCRIPT}")
    machine.run(as_site=False)
    assert "fedjob: a site has no network" in machine.run(code=1)


@with_podman
def test_a_file_that_is_not_sent_is_found(machine):
    machine.write_job(f"open('conf/codes.json')\n{SCRIPT}")
    machine.host.write("my study/conf/codes.json", "{}")
    said = machine.run(code=1)
    assert "fedjob: conf/codes.json is not sent to sites; unless it is data, add --include conf/codes.json" in said
    machine.run("--include", "conf/codes.json")


@with_both_engines
def test_the_base_model_has_only_the_files_that_a_site_gets(machine):
    base = write_base(machine.host.folder / "base")
    names = sorted(path.name for path in base.iterdir())
    for file in base.glob("*.safetensors"):  # as in the cache of Hugging Face
        file.chmod(0o644)
        file.symlink_to(file.rename(base.parent / file.name))
    (base / "README.md").touch()
    checks = f"""import os, pathlib
base = pathlib.Path(os.environ["FEDJOB_BASE_MODEL"])
assert sorted(os.listdir(base)) == {names}
assert all(file.read_bytes() and os.statvfs(file).f_flag & os.ST_RDONLY for file in base.glob("model*"))
"""
    machine.write_job(checks + SCRIPT, model={"base": {"path": str(base)}})
    machine.run()


@with_podman
def test_a_wrong_column_is_found(machine):
    machine.write_job(SCRIPT.replace('"age"', '"Age"'))
    assert "KeyError: 'Age'\nfedjob: if this is a column, the data has none of that name" in machine.run(code=1)


@with_podman
def test_a_complete_job_does_not_hide_a_failed_script(machine):
    machine.write_job(f"{SCRIPT}(data / 'cache').touch()\n")
    said = machine.run(code=1)
    assert "'/data/cache'\nfedjob: at a site, a script can write only to" in said
    assert "rehearsal failed: the job has completed, but the script has failed at a" in said


@with_both_engines
def test_a_masked_job_gives_the_bytes_of_a_plain_run_after_ctrl_c_and_a_kill(machine):
    machine.write_job(sites="abc", workflow={"rounds": 3}, privacy={"secureAggregation": "Masks"})
    machine.run(as_site=False)
    for number, ending, options in ((1, signal.SIGINT, []), (2, signal.SIGKILL, ["--resume"])):
        hold = machine.host.write(f"mock rows/hold-{number}", "")
        words = machine.list_words(*options)
        process = machine.host.start("env", "--default-signal=INT", *words, log="run")
        wait_until(lambda number=number: all(f"round {number}" in machine.read_log(site) for site in "abc"), 200)
        [runner] = machine.host.find_processes("bin/fedjob run")
        os.kill(runner, ending)
        code = process.wait()
        if ending == signal.SIGINT:
            assert (code, machine.list_containers()) == (130, [])
        wait_until(lambda: not machine.list_containers())
        hold.unlink()
    assert "began with --as-site" in machine.run("--runs=runs", "--resume", as_site=False, code=2)
    machine.run("--resume")
    assert machine.read_models("runs") == machine.read_models("plain")
    assert {path.lstat().st_uid for path in (machine.host.home / "runs").rglob("*")} == {host.UID}


@with_podman
def test_a_series_gives_the_bytes_of_a_plain_run(machine):
    machine.write_job()
    for as_site in (False, True):
        machine.run("--vary=trainer.env.DECAY=0.1,0.9", as_site=as_site)
    assert machine.read_models("runs") == machine.read_models("plain")
    assert len(set(machine.read_models("runs"))) == 2


@with_both_engines
def test_a_custom_workflow_and_the_initial_model_run_only_in_containers(machine):
    trace = LEAVES_TRACE.format(home=machine.host.home)
    workflow = {"type": "Custom", "file": "rule.py", "rounds": 2}
    machine.write_job(sites="ab", workflow=workflow, model={"initial": {"object": "net:make"}})
    machine.host.write("my study/rule.py", RULE + trace)
    machine.host.write("my study/net.py", NET + trace)
    machine.run()
    machine.run("--resume", "--set=workflow.rounds=3")
    assert not (machine.host.home / "trace").exists()
    machine.run("--set=workflow.rounds=3", as_site=False)
    assert (machine.host.home / "trace").exists()
    assert machine.read_models("runs") == machine.read_models("plain")


@with_podman
def test_an_exported_site_job_runs_with_noise_in_the_image_of_its_study(machine):
    trainer = {"files": {"train.py": SCRIPT, "net.py": NET}}
    privacy = {"secureAggregation": "Masks", **NOISE}
    job = machine.write_job(sites="abcde", trainer=trainer, privacy=privacy, model={"initial": {"object": "net:make"}})
    spec = imagined(validate(job), "d", "team-a", DEFAULT_HUB, DEFAULT_IMAGE).model_dump(mode="json", exclude_none=True)

    def export(digest):
        study = {"title": "Trial", "scope": {"maxJobs": 2, "pinnedImage": f"{DEFAULT_IMAGE}@{digest}"}}
        machine.host.write(
            "my study/job.yaml", yaml.safe_dump({**job, "kind": "SiteJob", "spec": spec | {"study": study}})
        )

    initial = "--set=model.initial.object=net:make"
    export(f"sha256:{'0' * 64}")
    assert f"cannot get the image {DEFAULT_IMAGE}@sha256:000" in machine.run(initial, code=2)
    export(machine.host.run("podman", "image", "inspect", "--format={{.Digest}}", DEFAULT_IMAGE).stdout.strip())
    assert "stand-ins for a, b " in machine.run(initial)
    assert "round 1 rows 200" in machine.read_log("d")
    assert "epsilon" in (machine.host.home / "runs/trial-01/status.json").read_text()
