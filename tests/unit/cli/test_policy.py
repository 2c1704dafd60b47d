"""`fedjob policy check`, the files that it reads, and what `fedjob run --policy` refuses before it starts."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
import yaml
from typer.testing import CliRunner

import fedjob
from fedjob.api import PolicySpec, SiteJobSpec
from fedjob.api.config import read_site
from fedjob.api.limits import MATRIX_SITES
from fedjob.cli.commands import app
from fedjob.errors import ConfigError
from fedjob.jobfile import JobFileError, loads
from fedjob.jobfile.resources import load_policy
from fedjob.local.policy_files import for_run
from fedjob.local.processes import prepared
from fedjob.local.run import Run
from fedjob.trust.policy.approval import assignment_digest
from fedjob.trust.policy.assignment import DEFAULT_HUB, imagined
from fedjob_operator.controllers.federatedjob.manifests.server import ServerContext
from fedjob_operator.controllers.federatedjob.manifests.site_job import site_job
from fedjob_operator.settings import Settings
from harness.policies import RULE, SPEC, checking

JOB = """apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: digits}
spec:
  workflow: {rounds: 10}
  trainer: {image: "reg.example/digits:1", command: [python, train.py]}
  sites: [{name: a, data: ct}, {name: b}]
"""
POLICY: dict[str, Any] = {"rules": [checking("job.name != 'é'")], "data": [{"name": "ct", "claim": "ct"}]}
HEAD = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "SitePolicy", "metadata": {"name": "default", "uid": "u"}}
RESOURCE = yaml.safe_dump({**HEAD, "spec": POLICY, "status": {"activeJobs": 1}}, allow_unicode=True)


@pytest.fixture(autouse=True)
def _folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("job.yaml").write_text(JOB)


def checked(policy: dict[str, Any], *options: str, job: str = "job.yaml") -> tuple[int, str, str]:
    """Return exit code, stdout and stderr of the command."""
    Path("site.yaml").write_text(json.dumps({**POLICY, **policy}))
    done = CliRunner().invoke(app, ["policy", "check", job, "--policy", "site.yaml", *options], catch_exceptions=False)
    return done.exit_code, done.stdout, done.stderr


def test_each_limit_rule_and_check_is_explained() -> None:
    other = checking("true", name="other", **{"from": {"namespaces": ["pharma"]}})
    rules = [other, checking("true", "job.workflow.rounds < 5", "job.workflow.quorum > 1"), {**RULE, "name": "last"}]
    limits = {"exchange": {"maxRounds": 10, "minSites": 3}}
    code, out, _ = checked({"rules": [*rules, {**RULE, "name": "never"}], "limits": limits}, "-n", "team-a")
    small = "sites: the job has 2, expected an aggregate of at least 3 sites (limits.exchange.minSites)"
    assert code == 1
    assert [" ".join(line.split()) for line in out.splitlines()] == [
        "hub fedjob.local", "namespace team-a", "submitter -", "image reg.example/digits:1", "files -", "",
        "a, b: Refused",
        "passed limits.exchange.maxRounds: 10",
        "failed limits.exchange.minSites: 3", small,
        "failed rule other", "namespace team-a is not allowed (from.namespaces); allowed: pharma",
        "skipped checks[0]: true",
        "failed rule trial",
        "passed checks[0]: true",
        "failed checks[1]: job.workflow.rounds < 5", "not this job",
        "error checks[2]: job.workflow.quorum > 1", "no such key: quorum; test optional fields with has()",
        "passed rule last",
        "skipped rule never",
        f"the hub is told: {small}",
    ]  # fmt: skip


def test_pins_and_what_no_limit_names_are_explained_too() -> None:
    pins = {"keys": [{"site": "b", "fingerprint": "sha256:" + "0" * 64}]}
    assert "skipped peers.keys: b" in " ".join(checked({"peers": pins})[1].split())
    code, out, _ = checked({}, "--set", "workflow={type: Swarm, rounds: 1, options: {peers: Direct}}")
    assert (code, "failed other settings" in " ".join(out.split())) == (1, True)


def test_the_exit_code_is_that_of_the_least_willing_site() -> None:
    assert checked({})[0] == checked({"data": []}, "--site", "b")[0] == 0
    assert checked({"data": []})[0] == checked({"suspend": True})[0] == checked({}, "--set", "trainer.image=x")[0] == 1
    code, out, _ = checked({"rules": [{**RULE, "approval": "Manual"}]}, "-o", "json")
    told = [(each["site"], each["reason"], each["message"]) for each in json.loads(out)["sites"]]
    assert (code, told) == (3, [(site, "NeedsApproval", "rule trial requires approval") for site in "ab"])


@pytest.mark.parametrize(
    ("policy", "options", "says"),
    [
        ({"rules": [RULE, checking("jb", name="unused")]}, [], "site.yaml: rules[1].checks[0].expression: unknown var"),
        ({}, ["--site", "c"], "--site c: not a site of this job, expected one of a, b"),
        ({}, ["-n", "Team A"], "--namespace Team A: not a valid name"),
        ({}, ["--files", "*.py"], "--files *.py: matches no file"),
    ],
)
def test_invalid_input_is_no_decision(policy: dict[str, Any], options: list[str], says: str) -> None:
    code, out, err = checked(policy, *options)
    assert (code, out, err[: len(says)]) == (2, "", says)


@pytest.mark.parametrize(
    ("settings", "says"),
    [
        (["privacy.peerEncryption=Required"], "the server of FedAvg reads what each site sends; use Swarm"),
        (["privacy.metrics=Withhold", "workflow.type=CrossSiteEvaluation"], "whose result is what the sites measure"),
        (["workflow={type: PeerCrossSiteEvaluation, rounds: 0, clientsPerRound: 1}"], "none of stopWhen"),
        (["workflow.type=PeerCrossSiteEvaluation", f"sites={[{'name': f's{n}'} for n in range(MATRIX_SITES.value + 1)]}"], "another workflow"),
        (["metadata.namespace=other"], "other conflicts with -n team-a"),
    ],
)  # fmt: skip
def test_a_job_that_contradicts_itself_is_no_decision(settings: list[str], says: str) -> None:
    code, _, err = checked({}, "-n", "team-a", *(f"--set={each}" for each in settings))
    assert (code, says in " ".join(err.split())) == (2, True), err


@pytest.mark.parametrize("further", ["job.yaml", "a=job.yaml"])
def test_a_second_policy_does_not_replace_the_first(further: str) -> None:
    code, _, said = checked({}, "--policy", further)
    assert (code, "expected one FILE" in said) == (2, True)


def test_a_run_from_python_takes_policies_too() -> None:
    Path("closed.yaml").write_text("rules: []")
    for policy in ("closed.yaml", {"a": Path("closed.yaml")}):
        with pytest.raises(ConfigError, match=r"closed.yaml refuses the job at a"):
            fedjob.run("job.yaml", policy=policy)


def test_a_job_is_judged_as_submit_and_the_hub_would_send_it() -> None:
    Path("job.yaml").write_text(JOB.replace('image: "reg.example/digits:1", ', ""))
    strict = {"rules": [{**RULE, "inlineCode": "Deny", "commands": [["python", "train.py"]]}]}
    code, _, err = checked(strict, "--default-image", "reg.example/digits:2")
    assert (code, "judging the file as it is" in err) == (0, True)
    Path("train.py").touch()
    code, out, _ = checked(strict, "--default-image", "reg.example/digits:2")
    assert (code, "code in the job (trainer.files) is not allowed" in out) == (1, True)
    job, settings = loads(JOB), Settings(namespace="hub", runtime_image="i", identity="test")
    written = site_job(ServerContext(job, "unknown", 1, settings, 1), "a", "site-a", forgiven=0, suspend=False)["spec"]
    made = imagined(job, "a", "default", DEFAULT_HUB, "i")
    assert made == SiteJobSpec.model_validate({**written, "server": made.server})


def test_a_site_job_is_judged_with_its_approval() -> None:
    digest, manual = assignment_digest(SiteJobSpec.model_validate(SPEC)), {"rules": [{**RULE, "approval": "Manual"}]}
    for approval, code, says in ((None, 3, digest), ("Approved", 0, "a: Accepted"), ("Denied", 1, "a: Denied")):
        spec = {**SPEC, "approval": approval and {"decision": approval, "digest": digest}}
        Path("asked.yaml").write_text(yaml.safe_dump({**HEAD, "kind": "SiteJob", "spec": spec, "status": {}}))
        found, out, _ = checked(manual, job="asked.yaml")
        assert (found, says in out) == (code, True)
    assert checked(manual, "-n", "other", job="asked.yaml")[0] == 2


@pytest.mark.parametrize(
    "text",
    [
        RESOURCE,
        "\ufeff" + RESOURCE.replace("\n", "\r\n"),
        f"---\n# Source: site.yaml\nkind: Role\n--- # next\n{RESOURCE}---\n",
        yaml.safe_dump({"kind": "List", "items": [yaml.safe_load(RESOURCE)]}),
        yaml.safe_dump({"policy": {"rules": POLICY["rules"], "limits": None}, "data": POLICY["data"], "caBundle": {}}),
        json.dumps(POLICY),
    ],
    ids=["kubectl", "windows", "helm template", "list", "values", "spec"],
)
def test_a_policy_is_read_in_the_forms_that_people_keep(text: str) -> None:
    Path("site.yaml").write_bytes(text.encode())
    of_the_chart = {"storage": {}} if "policy:" in text else {}
    assert load_policy(Path("site.yaml")) == PolicySpec.model_validate(POLICY | of_the_chart)


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("", 'found "nothing", expected one SitePolicy'),
        (JOB, 'found "FederatedJob", expected one SitePolicy'),
        (f"{RESOURCE}---\n{RESOURCE}", "kind: found a second SitePolicy"),
        (f"{RESOURCE}---\nlimits: {{}}", "limits: found in a further document without a kind"),
        (RESOURCE.replace("name: default", "name: mine"), 'metadata.name: got "mine", expected default'),
        (RESOURCE + "limits: {}", "limits: unknown field; the fields of a policy go under spec"),
        ("policy: {}\nlimits: {}", "site.yaml:2: limits: unknown value; it goes under policy"),
        ("kind: A\n---\npolicy:\n  limits: {exchange: {minsite: 3}}", ":4: policy.limits.exchange.minsite: unknown fi"),
        ("policy: {}\ndata: [{name: ct}]", "site.yaml:2: data[0].claim: missing"),
        (RESOURCE.replace("v1alpha1", "v2"), "expected fedjob.dev/v1alpha1"),
        ("---\n" * 300 + RESOURCE, "more than 256 documents"),
        (json.dumps({**POLICY, "audit": {"claim": "ct"}}), "a claim that is not in data"),
        (json.dumps({"rules": [{**RULE, "from": {"issuers": ["staff"]}}]}), "an entry of spec.issuers"),
        ("policy: false", "policy: got false, expected a mapping"),
    ],
    ids=lambda value: value[:20],
)
def test_a_wrong_policy_file_names_the_line_and_the_field(text: str, says: str) -> None:
    Path("site.yaml").write_text(text)
    with pytest.raises(JobFileError) as raised:
        load_policy(Path("site.yaml"))
    assert says in str(raised.value)


def test_a_local_run_gives_each_site_its_policy_and_names_what_it_cannot_apply(capsys: Any) -> None:
    origin = {"from": {"hubs": ["x"], "namespaces": ["x"], "submitters": ["x"]}}
    rule = checking("submitter.name == 'x'", approval="Manual", workflows=["Swarm"], **origin)
    pins = {"keys": [{"site": "b", "fingerprint": "sha256:" + "0" * 64}]}
    own = {"peers": pins, "pods": {"stateClaim": "s"}, "limits": {"exchange": {"losslessDeltas": "Forbid"}}}
    Path("own.yaml").write_text(json.dumps({**POLICY, "rules": [rule], **own}))
    Path("rest.yaml").write_text(json.dumps({"rules": [{**RULE, "workflows": ["Swarm"]}]}))
    job = loads(JOB.replace("{rounds", "{type: Swarm, rounds").replace('image: "reg.example/digits:1", ', ""))
    found = for_run(["a=own.yaml", "rest.yaml"], job)
    with prepared(Run(job, Path("runs/01").resolve(), Path.cwd(), {"ct": Path()}, policies=found), resume=False) as run:
        configs = [read_site(str(run.keys / f"{site}.json")) for site in "ab"]
    assert [config.forbid_deltas for config in configs] == [True, False]
    assert all(config.require_encryption for config in configs)
    assert configs[0].peer_keys == ()
    said = capsys.readouterr().err
    assert all(part in said for part in ("images", "from.hubs", "read submitter", "manual approval", "peers.keys"))
    assert all(part in said for part in ("from.namespaces", "from.submitters", "pods"))
    for options, says in (
        (["rest.yaml"], "rest.yaml refuses the job at a: spec.data of the SitePolicy has no entry ct"),
        (["c=own.yaml"], "the job has no site c"),
        (["a="], "expected FILE or SITE=FILE"),
        (["own.yaml", "rest.yaml"], "all sites have own.yaml already"),
    ):
        with pytest.raises(ConfigError, match=says):
            for_run(options, job)


def test_a_budget_is_judged_as_unspent_and_both_commands_say_so(capsys: pytest.CaptureFixture[str]) -> None:
    noise = "  model: {initial: {object: 'a:b'}}\n  privacy: {differential: {unit: Site, epsilon: 3}}\n"
    Path("job.yaml").write_text(JOB + noise)
    data, rules = [{"name": "ct", "claim": "ct", "budget": "patients"}], [{**RULE, "approval": "Manual"}]
    policy = {"pods": {"stateClaim": "state"}, "data": data, "rules": rules}
    for epsilon, code, result in ((2, 1, "failed"), (8, 3, "passed")):
        found, out, _ = checked({**policy, "budgets": [{"name": "patients", "epsilon": epsilon}]})
        assert found == code
        assert f"{result}   budget patients: ε {epsilon} at δ 1e-05" in out
        assert "the job costs ε 3; what is already spent is not counted" in out
    for_run(["site.yaml"], loads(JOB + noise))
    assert "as if nothing were spent, and is not charged" in capsys.readouterr().err
    with pytest.raises(ConfigError, match=r"at a: privacy\.differential: is required"):
        for_run(["site.yaml"], loads(JOB))
