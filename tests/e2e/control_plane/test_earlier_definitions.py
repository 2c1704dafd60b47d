"""A hub whose definitions are those of an earlier release."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

from e2e.conftest import install
from e2e.control_plane.operator.conftest import ROOT, SYSTEM, Kubelet, TheJob, allow_all, grant_rights
from fedjob.local.ports import reserve_port
from fedjob.telemetry import missing_sites
from fedjob.telemetry.site_record import SiteRecord
from fedjob_operator import names
from harness import releases
from harness.kubernetes.control_plane import ADMIN, OPERATOR, control_plane
from harness.kubernetes.kube import until
from harness.kubernetes.replica import begin


@pytest.mark.nightly
def test_a_job_with_masks_gets_no_assignment_without_them(tmp_path: Path) -> None:
    old = releases.unpack("20a10a60", tmp_path / "old")
    with control_plane(Path(os.environ["FEDJOB_CONTROL_PLANE"])) as plane:
        admin = plane.user(ADMIN)
        for path in sorted((ROOT / "crds").glob("*.yaml")):
            install(admin, yaml.safe_load((old / "crds" / path.name if path.stem == "sitejobs" else path).read_text()))
        grant_rights(admin, ROOT)
        allow_all(admin, "default")
        for site in "abc":
            admin.create(names.FEDERATED_SITE, SYSTEM, site, spec={"approved": True, "allowedNamespaces": ["default"]})
        spec = {
            "workflow": {"rounds": 1},
            "trainer": {"command": ["train"]},
            "sites": [{"name": name} for name in "abc"],
        }
        admin.create(names.FEDERATED_JOB, "default", "masked", spec={**spec, "privacy": {"secureAggregation": "Masks"}})
        options = ["--namespace", SYSTEM, "--identity", "a", "--runtime-image", "example/runtime:1"]
        operator = begin(options, plane.kubeconfig(OPERATOR), tmp_path / "log", reserve_port(), reserve_port())
        try:
            until("the field's name", lambda: "spec.privacy" in str(TheJob(admin, "default", "masked").status), 30)
            assert not admin.list(names.SITE_JOB)
            _counts_are_left_out(admin, spec)
        finally:
            operator.kill()


def _counts_are_left_out(admin: Any, spec: dict[str, Any]) -> None:
    """A script's end reaches a status that has no field for its record."""
    admin.delete(names.FEDERATED_JOB, "default", "masked")
    kubelet = Kubelet(admin, "default")
    until("its server to go", lambda: not kubelet.live(names.SERVER))
    admin.create(names.FEDERATED_JOB, "default", "plain", spec=spec)
    kubelet.run(names.SERVER, 1)
    kubelet.end(kubelet.run(names.CLIENT, 3)[0], 0, SiteRecord(1, 2, 3).line())
    until("the script's end", lambda: "Succeeded" in str([raw["status"] for raw in admin.list(names.SITE_JOB)]))


def _a_quorum_starts_the_job(admin, spec):
    def find_request(site):
        for raw in admin.list(names.SITE_JOB, "default"):
            asks = re.search(r"digest: (\w{64})", str(raw.get("status")))
            if asks and raw["metadata"]["name"].startswith(f"fj-asked-{site}-"):
                return raw["metadata"]["name"], asks[1]
        return None

    def approve(site):
        name, digest = until(f"site {site} to ask", lambda: find_request(site))
        admin.patch(names.SITE_JOB, "default", name, {"spec": {"approval": {"decision": "Approved", "digest": digest}}})

    [rule] = admin.get(names.SITE_POLICY, "default", "default")["spec"]["rules"]
    admin.patch(names.SITE_POLICY, "default", "default", {"spec": {"rules": [rule | {"approval": "Manual"}]}})
    admin.create(names.FEDERATED_JOB, "default", "asked", spec=spec)
    job = TheJob(admin, "default", "asked")
    approve("a")
    approve("b")
    until("the job to start", lambda: job.condition("Admitted")[0] == "True")
    assert find_request("c"), "the third site has not decided"


@pytest.mark.nightly
def test_a_job_that_lacks_a_site_completes_with_the_definitions_of_0_4(tmp_path):
    old = releases.unpack(releases.V0_4, tmp_path / "old")
    with control_plane(Path(os.environ["FEDJOB_CONTROL_PLANE"])) as plane:
        admin = plane.user(ADMIN)
        for path in sorted((old / "crds").glob("*.yaml")):
            install(admin, yaml.safe_load(path.read_text()))
        grant_rights(admin, old)
        allow_all(admin, "default")
        for site in "abc":
            admin.create(names.FEDERATED_SITE, SYSTEM, site, spec={"approved": True, "allowedNamespaces": ["default"]})
        sites = [{"name": "a"}, {"name": "b"}, {"name": "c", "data": "unknown"}]
        spec = {"workflow": {"rounds": 1}, "trainer": {"command": ["train"]}, "sites": sites}
        admin.create(names.FEDERATED_JOB, "default", "digits", spec=spec)
        options = ["--namespace", SYSTEM, "--identity", "a", "--runtime-image", "example/runtime:1"]
        operator = begin(options, plane.kubeconfig(OPERATOR), tmp_path / "log", reserve_port(), reserve_port())
        try:
            job, kubelet = TheJob(admin, "default", "digits"), Kubelet(admin, "default")
            [server] = kubelet.run(names.SERVER, 1)
            for pod in (*kubelet.run(names.CLIENT, 2), server):
                kubelet.end(pod, 0)
            until("the result", lambda: job.status["state"] == "Complete")
            assert [site.name for site in missing_sites.find_in_resource(job.raw)] == ["c"]
            assert "siteSummary" in job.status
            _a_quorum_starts_the_job(admin, spec | {"sites": [{"name": site} for site in "abc"]})
            assert "not declared in schema" not in operator.log.read_text()
        finally:
            operator.kill()


@pytest.mark.nightly
@pytest.mark.parametrize("release", ["20a10a60", "b3ed821"])
def test_resume_says_that_the_definitions_are_too_old(tmp_path: Path, release: str) -> None:
    old = releases.unpack(release, tmp_path / "old")
    spec = {"workflow": {"rounds": 2}, "trainer": {"command": ["train"], "image": "x"}, "sites": [{"name": "a"}]}
    document = {"apiVersion": names.API_VERSION, "kind": "FederatedJob", "metadata": {"name": "digits"}, "spec": spec}
    (tmp_path / "job.yaml").write_text(yaml.safe_dump(document))
    now = "2030-01-01T00:00:00Z"
    failed = {"type": "Failed", "status": "True", "reason": "QuorumNotMet", "message": "", "lastTransitionTime": now}
    status = {"attempt": 1, "observedGeneration": 1, "startTime": now, "completionTime": now, "conditions": [failed]}
    with control_plane(Path(os.environ["FEDJOB_CONTROL_PLANE"])) as plane:
        admin = plane.user(ADMIN)
        install(admin, yaml.safe_load((old / "crds" / "federatedjobs.yaml").read_text()))
        admin.create(names.FEDERATED_JOB, "default", "digits", spec=spec)
        admin.patch(names.FEDERATED_JOB, "default", "digits", {"status": status}, "/status")
        for words in (["resume", "digits"], ["submit", "job.yaml", "--resume"]):
            place = ["--kubeconfig", str(plane.kubeconfig(ADMIN)), "-n", "default"]
            command = [sys.executable, "-m", "fedjob.cli.main", *words, *place]
            done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=60)
            assert (done.returncode, done.stdout) == (3, "")
            assert "CustomResourceDefinitions are too old to continue a failed job" in done.stderr
