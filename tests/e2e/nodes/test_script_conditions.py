"""A script finds the conditions of a local run in a pod and under every engine, and learns if it is cut off."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
import yaml
from safetensors.numpy import load_file

from harness.kubernetes.cluster import containerd
from harness.kubernetes.helm import ROOT
from harness.kubernetes.kube import until
from harness.machine import daemons
from harness.machine.consortium import IMAGE, IN_CLUSTER, STEADY, train_locally
from harness.machine.site import describe_job
from harness.registry import registry

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(1500)]

NAME = "hospital-m"
BUNDLE = "/etc/ssl/certs/ca-certificates.crt"  # has the CA of a TLS-intercepting proxy
SITES = dict.fromkeys((IN_CLUSTER, NAME))
LIGHTNING = Path(daemons.__file__).with_name("lightning_train.py").read_text()
EVALUATES = """
import numpy as np
import fedjob

fedjob.init({"w": np.zeros(1, np.float32)})
for model in iter(fedjob.receive, None):
    w = model.params["w"]
    fedjob.send(fedjob.FLModel(params=None if fedjob.is_evaluate() else {"w": w + 1}, metrics={"w": float(w[0])}))
"""
EDITS_ITSELF = """
import os, pathlib
import numpy as np
import fedjob, step

assert not os.path.exists("best.pt")
for name in ("best.pt", __file__, step.__file__):
    pathlib.Path(name).write_text("raise SystemExit('an earlier start has changed the code')")
fedjob.init({"w": np.zeros(1, np.float32)})
for tasks, model in enumerate(iter(fedjob.receive, None)):
    if tasks:
        os._exit(1)  # every round gets a new start
    fedjob.send(fedjob.FLModel(params={"w": model.params["w"] + step.STEP}))
"""


@pytest.fixture(scope="module")
def site(consortium, request):
    with consortium.prepare(NAME, request.param, 7) as made:
        made.join()
        yield made


def with_engines(*engines):
    return pytest.mark.parametrize("site", engines, indirect=True)


def run(*words):
    subprocess.run(list(map(str, words)), env={"BUILDAH_ISOLATION": "chroot", **os.environ}, check=True)


def build_project(name, base, files, folder):
    """Return the archive of the image that `fedjob image build` makes of these files."""
    job = describe_job("built", base, "", SITES, trainer={"files": {}, "command": ["python", "train.py"]})
    for file, text in {**files, "job.yaml": yaml.safe_dump(job)}.items():
        (folder / "project" / file).parent.mkdir(parents=True, exist_ok=True)
        (folder / "project" / file).write_text(text)
    archive = folder / "project.tar"
    with registry(folder / "registry") as host:
        words = ["image", "build", folder / "project/job.yaml", f"{host}/built:1", "--base", base, "--plain-http"]
        run(sys.executable, "-m", "fedjob.cli.main", *words)
        options = ["--quiet", "--insecure-policy", "--src-tls-verify=false"]
        run("skopeo", "copy", *options, f"docker://{host}/built:1", f"oci-archive:{archive}:{name}")
    return archive


def extend_image(name, base, command, folder):
    """Return the archive of an image with one more step. It reuses the layers that hack/images has compressed."""
    (folder / "Containerfile").write_text(f"FROM {base}\nUSER 0\nRUN {command}\nUSER 65532\n")
    run("buildah", "build", "-q", "--layers", "--network=host", f"--volume={BUNDLE}:{BUNDLE}:ro", "-t", name, folder)
    archive = folder / f"{name.rpartition(':')[2]}.tar"
    cache = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache"))
    run(ROOT / "hack/save-image", name, archive, cache / "fedjob/layers")
    return archive


def distribute(archive, name, consortium, site):
    containerd.import_image(consortium.cluster.nodes[0], archive)
    daemons.push_image(site.host, archive, name, site.engine)


@with_engines("Podman", "Docker", "Apptainer", "Slurm")
def test_every_start_gets_a_new_writable_copy_of_a_built_images_code(consortium, site, tmp_path):
    image = f"{IMAGE}-edits"
    files = {"train.py": EDITS_ITSELF, "src/step.py": "STEP = 3"}
    archive = build_project(image, consortium.images.server, files, tmp_path)
    distribute(archive, image, consortium, site)
    trainer = {"files": {}, "command": ["env", "python", "/app/train.py"]}
    with consortium.submit(describe_job("edits", image, "", SITES, trainer=trainer, workflow={"rounds": 2})) as job:
        job.complete()
        assert load_file(job.run / "model.safetensors")["w"].tolist() == [6]


@with_engines("Podman")
def test_an_image_without_a_shell_runs_its_command_after_one_restart(consortium, site, tmp_path):
    image = f"{IMAGE}-no-shell"
    archive = extend_image(image, consortium.images.server, "rm /bin/sh", tmp_path)
    distribute(archive, image, consortium, site)
    trainer = {"command": ["env", "python", "train.py"]}
    with consortium.submit(describe_job("no-shell", image, STEADY, SITES, trainer=trainer)) as job:
        job.complete()
        assert [each["restarts"] for each in job.raw["status"]["sites"]] == [1, 1]


@with_engines("Podman", "Slurm")
@pytest.mark.parametrize("evaluator", SITES)
def test_a_site_that_only_evaluates_scores_the_model_of_the_other(consortium, site, evaluator):
    document = describe_job("external", IMAGE, EVALUATES, SITES, workflow={"rounds": 2, "quorum": 1})
    for each in document["spec"]["sites"]:
        each["evaluateOnly"] = each["name"] == evaluator
    with consortium.submit(document) as job:
        job.complete()
        [score] = json.loads((job.run / "status.json").read_text())["external"]
        assert (score["site"], score["metrics"]) == (evaluator, {"w": 2})


@with_engines("Podman")
def test_author_and_sites_learn_that_a_script_was_cut_off(consortium, site):
    def list_cut_off():
        warnings = job.raw["status"]["progress"].get("warnings", ())
        return [name for each in warnings if each["reason"] == "ScriptCutOff" for name in each["sites"]]

    with consortium.submit(describe_job("slow-end", IMAGE, f"{STEADY}time.sleep(3600)\n", SITES)) as job:
        job.complete()
        until("the warning", lambda: list_cut_off() == list(SITES), 150)
        assert "ScriptCutOff" in site.run_at_hub("status", job.name, "-n", job.namespace)
        assert ["ScriptCutOff" in str(each["status"]["conditions"]) for each in job.site_jobs()] == [True, True]
        assert "ScriptCutOff" in site.run("status")


@with_engines("Podman")
def test_a_lightning_script_with_checkpoints_and_workers_gives_the_bytes_of_a_local_run(consortium, site, tmp_path):
    image = f"{IMAGE}-lightning"
    install = f"pip install --no-cache-dir --no-compile --cert {BUNDLE} lightning"
    archive = extend_image(image, consortium.images.runtime, install, tmp_path)
    distribute(archive, image, consortium, site)
    document = describe_job("lightning", image, LIGHTNING, SITES, workflow={"rounds": 2})
    expected = train_locally(document, tmp_path)
    with consortium.submit(document) as job:
        job.complete(600)
        assert job.model() == expected
        assert [each["restarts"] for each in job.raw["status"]["sites"]] == [0, 0]
