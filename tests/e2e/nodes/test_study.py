"""The guide to a long study, by its own commands, on two clusters that were installed from a release."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
import time
from dataclasses import dataclass, field
from pathlib import Path

import numpy as np
import pytest
import yaml
from safetensors.numpy import save_file

from fedjob.transport.objects.tensor_file import file_digest
from fedjob_operator.names import JOB_LABEL, SITE_JOB, VOLUME_CLAIM
from harness.kubernetes import pages
from harness.kubernetes.cluster import released
from harness.kubernetes.cluster.images import Images
from harness.kubernetes.cluster.job_fixture import TEAM, Submitted
from harness.kubernetes.cluster.remote_site import NAMESPACE
from harness.kubernetes.kube import until
from harness.sampling import IS_FULL

from .conftest import NAME

GUIDE = "guides/data-scientist/resume-jobs.md"
MIB = 2100 if IS_FULL else 64  # of the model, in one tensor; the full size needs 35 GB of disk
ROUNDS, FAILS_IN = 3, 2  # counted from 1
SECONDS = 900
BUG = f"""
        if site == "hospital-north" and model.current_round == {FAILS_IN - 1} and not (output / "crashed").exists():
            (output / "crashed").touch()
            raise ValueError("scan 17 has no label")
"""
SCRIPT = """
import os
from pathlib import Path

import numpy as np

import fedjob

with fedjob.init():
    site, output = fedjob.get_site_name(), Path(os.environ["FEDJOB_OUTPUT"])
    while fedjob.is_running():
        model = fedjob.receive()
        print("training round", model.current_round + 1, "at", site, flush=True)
# BUG
        model.params["w"] *= np.float32(1 + ord(site[-1]) / 1000)
        model.params["w"] += np.float32(model.current_round / 7)
        if fedjob.is_train():
            (output / "last-round.txt").write_text(str(model.current_round + 1))
        fedjob.send(fedjob.FLModel(params=model.params, meta={"num_examples": len(site)}))
        del model
"""


@dataclass
class Study:
    """The people of the guide. seconds: what each section took."""

    made: released.Released
    seconds: dict[str, float] = field(default_factory=dict)

    def follow(self, heading, *, at_hospital=False):
        """Paste the commands of a section. Return their output and errors."""
        site, began = self.made.site, time.monotonic()
        [commands] = pages.blocks_under(GUIDE, heading)
        said = site.paste(site.cluster if at_hospital else site.hub, self.made.home, f"exec 2>&1\n{commands}", SECONDS)
        self.seconds[heading] = round(time.monotonic() - began, 1)
        print(f"## {heading}\n{said}")  # noqa: T201 - shown when the test fails
        return said

    def failed(self, name):
        """Wait until a job has failed."""
        job = Submitted(self.made.site.hub, name)
        until(f"{name} to fail", lambda: "True" in (job.condition("Failed")[0], job.condition("Complete")[0]), SECONDS)
        assert "scan 17 has no label" in job.condition("Failed")[2], job.story()
        return job

    def taken(self, name):
        """Return the digest of a downloaded model, and free its space."""
        found = file_digest(path := self.made.home / name)
        path.unlink()
        return found


def write_job(folder, *, joined=False, bug=False, rounds=ROUNDS):
    [text] = pages.blocks_under(GUIDE, "Start from a pretrained model", "yaml")
    [more] = pages.blocks_under(GUIDE, "Add a site and resume", "yaml")
    job = yaml.safe_load(text)
    job["spec"] |= yaml.safe_load(more)["spec"] if joined else {}
    job["spec"]["workflow"]["rounds"] = rounds
    job["spec"]["model"]["exchange"] = {"losslessDeltas": "Never"}  # the test counts bytes
    job["spec"]["failurePolicy"] = {"siteRestarts": 0, "onQuorumLost": "Fail"}
    (folder / "job.yaml").write_text(yaml.safe_dump(job))
    (folder / "train.py").write_text(SCRIPT.replace("# BUG", BUG if bug else ""))


def undisturbed(folder):
    """Return the digests of the checkpoint and of both jobs' models, from local runs that never fail."""

    def run(*options):
        command = [sys.executable, "-m", "fedjob.cli.main", "run", "job.yaml", *options]
        subprocess.run(command, cwd=folder, check=True)
        [model] = {path.resolve() for path in folder.glob("runs/*/model.safetensors")}
        return model

    write_job(folder, rounds=FAILS_IN - 1)
    checkpoint = file_digest(run())
    write_job(folder, joined=True)
    first = run("--resume").rename(folder / "first.safetensors")
    shutil.rmtree(folder / "runs")
    found = checkpoint, file_digest(first), file_digest(run("--set", f"model.initial.path={first}"))
    shutil.rmtree(folder / "runs")
    first.unlink()
    return found


def register(made):
    """Add two hospitals in the hub's cluster, from the released chart."""
    images = [{"repository": made.here("registry.example.com/fedjob/*")}]
    rule = {"name": "all", "images": images, "inlineCode": "Allow", "approval": "Automatic"}
    for name in ("hospital-a", "hospital-b"):
        (made.home / "near.yaml").write_text(yaml.safe_dump({"site": {"name": name}, "policy": {"rules": [rule]}}))
        commands = f"helm install site ./fedjob-site -n {name} --create-namespace -f near.yaml"
        made.site.paste(made.site.hub, made.home, commands)
        spec = {"approved": True, "local": {"namespace": name}, "allowedNamespaces": [TEAM]}
        metadata = {"name": name, "namespace": "fedjob-system"}
        site = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedSite", "metadata": metadata, "spec": spec}
        made.site.hub.apply(site)


def cut_upload(made):
    """Kill `fedjob submit` once a third of the file has arrived. Return the bytes on the volume."""
    hub = made.site.hub

    def arrived():
        claims = hub.admin.list(VOLUME_CLAIM, TEAM, f"{JOB_LABEL}=scans")
        volume = hub.volume(TEAM, claims[0]["metadata"]["name"]) if claims else None
        return sum(path.stat().st_size for path in volume.rglob("*") if path.is_file()) if volume else 0

    command = [sys.executable, "-m", "fedjob.cli.main", "submit", "job.yaml", "--kubeconfig", str(hub.kubeconfig)]
    with subprocess.Popen(command, cwd=made.home) as submit:
        while arrived() < (MIB << 20) // 3:
            assert submit.poll() is None
            time.sleep(0.05)
        submit.kill()
    return arrived()


@pytest.mark.nightly
@pytest.mark.timeout(5400)
def test_a_study_outlives_its_first_job(binaries: Path, images: Images, tmp_path: Path) -> None:
    (local := tmp_path / "local").mkdir()
    start = local / "pretrained.safetensors"
    save_file({"w": np.random.default_rng(0).random(MIB << 18, np.float32)}, start)
    checkpoint, first, second = undisturbed(local)
    with released.installed(NAME, binaries, images, tmp_path) as made:
        study, home, far = Study(made), made.home, made.site.cluster
        shutil.rmtree(home / "cli")  # the installed command; submit would take it for the job's code
        register(made)
        (home / "study.yaml").write_text(*pages.blocks_under(GUIDE, "Prepare the hospital", "yaml"))
        study.follow("Prepare the hospital", at_hospital=True)
        start = start.rename(home / start.name)
        write_job(home, bug=True)
        assert 0 < cut_upload(made) < start.stat().st_size
        assert not Submitted(made.site.hub, "scans").pods("client")
        assert "resum" in study.follow("Start from a pretrained model")
        start.unlink()

        job = study.failed("scans")
        said = study.follow("Read a remote site's log")
        assert f"training round {FAILS_IN} at hospital-north" in said
        study.follow("Save the model of a failed job")
        assert study.taken("checkpoint.safetensors") == checkpoint

        write_job(home, joined=True)
        study.follow("Add a site and resume")
        assert study.taken("scans.safetensors") == first
        *rounds, evaluation = (len(record.contributors) for record in job.records())
        assert rounds == [2] * (FAILS_IN - 1) + [3] * (ROUNDS - FAILS_IN + 1)
        assert evaluation == 3

        study.follow("Find the model at the hospital", at_hospital=True)
        assert study.taken("results/model.safetensors") == first
        assert (home / "results/script/last-round.txt").read_text() == str(ROUNDS)
        [assigned] = far.admin.list(SITE_JOB, NAMESPACE)
        told = assigned["status"]["progress"]
        assert (told["rounds"], assigned["status"]["outputs"]["modelDigest"]) == (ROUNDS, first)
        downloads = ROUNDS + 3  # with the failed round, the final evaluation and the delivered model
        assert [told[each] // (MIB << 20) for each in ("bytesSent", "bytesReceived")] == [ROUNDS, downloads]

        write_job(home, joined=True, bug=True)
        study.follow("Start the next job from this one")
        study.failed("scans-2")
        made.site.paste(made.site.hub, home, f"fedjob cancel scans -n {TEAM} --yes")  # the next job has its own copy
        study.follow("Resume without a change")
        assert study.taken("scans-2.safetensors") == second
        print(json.dumps(study.seconds, indent=1))  # noqa: T201 - with pytest -s
