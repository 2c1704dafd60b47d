"""The pod under the policy of the guide to confidential computing. It has never run on such hardware."""

from __future__ import annotations

from pathlib import Path

import yaml

from fedjob.api import PolicySpec, SiteJobSpec
from fedjob.trust.policy.decision import decide
from fedjob_operator import names
from fedjob_operator.controllers.common.manifests.meta import Owner
from fedjob_operator.controllers.sitejob.manifests import client
from fedjob_operator.resources.observed import moment
from fedjob_operator.settings import Settings
from harness.kubernetes import pages

GUIDE = "guides/site-admin/kubernetes.md"
GOLDEN = Path(__file__).with_name("confidential-pod.yaml")
SPEC = {
    "trustDomain": "hub.example", "job": {"name": "digits", "namespace": "team-a", "uid": "u", "attempt": 1},
    "site": "hospital-a", "sites": ["hospital-a"], "server": {"address": "hub.example:443", "name": "server"},
    "workflow": {"rounds": 3}, "restarts": {"allowed": 3}, "data": "scans",
    "trainer": {"image": "registry.example/digits:1", "command": ["python", "/app/train.py"]},
}  # fmt: skip


def policy() -> PolicySpec:
    [values] = pages.blocks_under(GUIDE, "Confidential VMs", "yaml")
    return PolicySpec.model_validate(
        {**yaml.safe_load(values)["policy"], "data": [{"name": "scans", "claim": "scans"}]}
    )


def pod() -> object:
    owner, settings = Owner(names.SITE_JOB, "hospital-a", "fj-digits", "s"), Settings("hospital-a", "", "site")
    at = client.ClientContext(owner, SiteJobSpec.model_validate(SPEC), settings, policy(), policy().data[0])
    template = client.job(at, 1).manifest["spec"]["template"]
    del template["spec"]["containers"][0]["env"]
    del template["spec"]["containers"][0]["command"][:8]  # the init process, and fedjob.training.launch
    return {"apiVersion": "v1", "kind": "Pod", **template}


def test_the_guides_policy_yields_the_golden_pod() -> None:
    """If the pod gets another volume, the guide's table of what stays outside may need a row."""
    assert pod() == yaml.safe_load(GOLDEN.read_text(encoding="utf-8"))


def test_a_job_cannot_leave_the_confidential_runtime() -> None:
    spec = SiteJobSpec.model_validate({**SPEC, "scheduling": {"runtimeClassName": "runc"}})
    verdict = decide(policy(), spec, moment("2030-01-01T00:00:00Z")).verdict
    assert (verdict.reason, "pods.runtimeClassName" in verdict.message) == ("Refused", True)
