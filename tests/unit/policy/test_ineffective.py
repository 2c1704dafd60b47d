"""Settings of a policy that protect nothing are named by `fedjob policy check` and in the policy's status."""

import itertools
import json
import random
import re
from pathlib import Path

import pytest
import yaml
from typer.testing import CliRunner

from fedjob.api import PolicySpec
from fedjob.cli.commands import app
from fedjob.trust.policy import ineffective
from fedjob_operator.controllers.sitepolicy.status import policy_status
from fedjob_operator.resources.ledger import Ledger
from harness.policies import NOW, RULE, SPEC, TRAINER, checking, decided

pytestmark = pytest.mark.security

ROOT = Path(__file__).parents[3]
MANUAL = {**RULE, "name": "manual", "approval": "Manual"}
BUDGETED = {
    "pods": {"stateClaim": "state"},
    "budgets": [{"name": "patients", "epsilon": 3}],
    "data": [{"name": "ct", "claim": "ct"}],
    "rules": [MANUAL],
}
MASKS = {"secureAggregation": "Masks"}
NOISE = {"differential": {"unit": "Site", "epsilon": 2}}
INITIAL = {"initial": {"object": "net:Net"}}


@pytest.fixture
def check(tmp_path, monkeypatch):
    """Return the result of `fedjob policy check` for the text of a policy, and a job with these fields."""
    monkeypatch.chdir(tmp_path)

    def run(policy, **fields):
        sites = [{"name": name, "data": "ct"} for name in "abc"]
        spec = {"workflow": {"rounds": 10}, "trainer": TRAINER, "sites": sites, **fields}
        job = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "j"}, "spec": spec}
        Path("job.json").write_text(json.dumps(job))
        Path("site.yaml").write_text(policy if isinstance(policy, str) else json.dumps(policy))
        return CliRunner().invoke(app, ["policy", "check", "job.json", "--policy", "site.yaml"], catch_exceptions=False)

    return run


def named(**policy):
    return list(ineffective.settings(PolicySpec.model_validate(policy)))


def status_of(spec, **metadata):
    metadata = {"name": "default", "namespace": "a", "uid": "u", "generation": 1, "resourceVersion": "1", **metadata}
    return policy_status({"metadata": metadata, "spec": spec}, [], None, None, NOW, Ledger())


def no_effect(status):
    return [each["message"] for each in status.get("conditions", ()) if each["reason"] == "NoEffect"]


def test_a_budget_that_covers_no_data_is_not_shown_as_in_force(check):
    done = check(BUDGETED)
    assert "warning: site.yaml: budgets[0]: patients covers no data" in done.stderr
    assert re.search(r"skipped +budget patients\n +it does not cover data ct", done.stdout)
    status = status_of(BUDGETED)
    assert status["budgetSummary"] == "patients covers no data"
    assert no_effect(status)[0].startswith("spec.budgets[0]: patients covers no data")

    covered = {**BUDGETED, "data": [{"name": "ct", "claim": "ct", "budget": "patients"}]}
    assert check(covered, privacy=NOISE, model=INITIAL).stderr == ""
    assert (status_of(covered)["budgetSummary"], no_effect(status_of(covered))) == ("ε 0/3", [])


def test_a_budget_beside_the_policy_is_rejected_as_helm_rejects_it(check):
    done = check({"policy": {"rules": [RULE]}, "budgets": BUDGETED["budgets"]})
    assert (done.exit_code, "budgets: unknown value; it goes under policy" in done.stderr) == (2, True)


def test_fields_without_a_value_are_named_with_their_line(check):
    text = f"rbac: {{grant: null}}\ndata: [{{name: ct, claim: ct, budget: }}]\npolicy:\n  rules: [{json.dumps(RULE)}]\n"
    done = check(text + "  limits:\n    exchange:\n      # secureAggregation: Required\n")
    assert done.exit_code == 0
    assert re.findall(r"site.yaml:(\d): (\S+): has no value", done.stderr) == [
        ("2", "data[0].budget"),
        ("6", "policy.limits.exchange"),
    ]


def test_the_status_names_what_the_api_server_has_dropped():
    applied = {"metadata": {"creationTimestamp": None}, "spec": {"rules": [{**RULE, "from": {"issuers": None}}]}}
    annotation = "kubectl.kubernetes.io/last-applied-configuration"
    (message,) = no_effect(status_of({"rules": [RULE]}, annotations={annotation: json.dumps(applied)}))
    assert message.startswith("spec.rules[0].from.issuers: had no value")
    assert no_effect(status_of({"rules": [RULE]}, annotations={annotation: "[" * 100_000 + "null"})) == []


def test_a_limit_that_does_not_apply_to_the_job_has_not_passed(check):
    policy = {"rules": [RULE], "data": BUDGETED["data"], "limits": {"exchange": {"peerEncryption": "Required"}}}
    assert re.search("skipped +limits.exchange.peerEncryption", check(policy).stdout)
    assert re.search("passed +limits.exchange.peerEncryption", check(policy, privacy=MASKS).stdout)


def test_a_site_that_requires_masks_is_told_that_an_offered_model_has_none(check):
    policy = {**BUDGETED, "budgets": [], "limits": {"exchange": {"secureAggregation": "Required"}}}
    assert "offers in fedjob.init leaves unmasked" in check(policy, privacy=MASKS).stderr
    assert check(policy, privacy=MASKS, model=INITIAL).stderr == ""


def test_rules_whose_demands_another_rule_makes_void():
    strict = checking("job.workflow.rounds < 5", name="strict")
    assert "manual never applies" in named(rules=[RULE, MANUAL])[0]
    assert "the conditions of strict reject no job" in named(rules=[strict, RULE])[0]
    assert "no entry of data is named ct" in named(rules=[{**RULE, "data": ["ct"]}])[0]
    assert named(rules=[strict, MANUAL]) == []  # all other jobs need approval
    assert named(rules=[{**RULE, "validUntil": "2031-01-01T00:00:00Z"}, MANUAL]) == []


def test_a_rule_that_is_said_never_to_apply_decides_no_job():
    draw, digest = random.Random(0), "sha256:" + "0" * 64
    choices = {
        "from": [{}, {"namespaces": ["team-a"]}, {"namespaces": ["team-a", "team-b"]}],
        "images": [
            [{"repository": "reg.example/*"}],
            [{"repository": "reg.example/digits"}],
            [{"repository": "reg.example/digits", "digests": [digest]}],
        ],
        "inlineCode": ["Allow", "Deny"],
        "commands": [None, [TRAINER["command"]]],
        "workflows": [None, ["FedAvg", "Cyclic"]],
    }
    images = ["reg.example/digits:1", f"reg.example/digits@{digest}", "reg.example/other:1"]
    jobs = [
        {
            "job": {**SPEC["job"], "namespace": namespace},
            "trainer": {"image": image, "command": command, "files": files},
            "workflow": {"type": workflow, "rounds": 1},
        }
        for namespace, image, command, files, workflow in itertools.product(
            ["team-a", "team-b", "team-c"],
            images,
            [TRAINER["command"], ["sh"]],
            [{}, {"a.py": ""}],
            ["FedProx", "Cyclic"],
        )
    ]
    shadowed = 0
    for _ in range(100):
        rules = [{"name": name, **{key: draw.choice(each) for key, each in choices.items()}} for name in "ab"]
        if named(rules=rules):
            shadowed += 1
            assert all(
                rule is None or rule.name == "a" for job in jobs for rule in [decided({"rules": rules}, **job).rule]
            )
    assert shadowed >= 5


def strictest_limits():
    page = (ROOT / "docs/privacy/outbound-data.md").read_text()
    block = page.partition("## Set the strictest limits")[2].partition("```yaml\n")[2].partition("```")[0]
    return yaml.safe_load(block)


@pytest.mark.parametrize(
    ("privacy", "rejected_for"),
    [
        ({"metrics": "Withhold"}, "privacy.secureAggregation"),
        (NOISE, "privacy.secureAggregation"),
        (MASKS, "privacy.differential: is required"),
        (MASKS | NOISE, ""),
    ],
)
def test_the_strictest_limits_accept_only_jobs_with_masks_and_noise(check, privacy, rejected_for):
    trainer = {"image": "registry.example/study/train:1", "command": ["python", "/app/train.py"]}
    model = {**INITIAL, "exchange": {"params": "Diff", "filters": [{"clip": 10}]}}
    done = check(strictest_limits(), trainer=trainer, model=model, privacy=privacy)
    assert (done.exit_code, done.stderr) == (1 if rejected_for else 3, "")  # 3: a person must approve it
    assert rejected_for in done.stdout
