"""Resources in the forms that earlier releases stored: `floor`, short approvals and the defaults of started jobs."""

from __future__ import annotations

import base64
import gzip
import hashlib
import json
import re
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from fedjob.api import PolicySpec, SiteJobSpec
from fedjob.api.v1alpha1.policy import Rule
from fedjob.api.v1alpha1.workflows.fedavg import FedAvgOptions
from fedjob.trust.approvals import history
from fedjob.trust.approvals.stored import StoredJob
from fedjob.trust.policy import approval, limits
from fedjob_operator import names
from fedjob_operator.ca import pki
from fedjob_operator.crds.generate import definitions
from fedjob_operator.kube.certificate_secret import UnknownFormatError
from fedjob_operator.options import read
from fedjob_operator.resources import legacy
from fedjob_operator.resources.trust import Trust
from fedjob_operator.site_link import registration

ASSIGNMENT = SiteJobSpec.model_validate({
    "trustDomain": "hub.example", "site": "a", "sites": ["a"], "server": {"address": "server:8443", "name": "server"},
    "job": {"name": "digits", "namespace": "team-a", "uid": "u", "attempt": 1},
    "workflow": {"rounds": 10}, "restarts": {"allowed": 3},
    "trainer": {"image": "i", "command": ["python"], "resources": {"limits": {"memory": "2Gi"}}},
})  # fmt: skip
GPU = {"key": "gpu", "operator": "Exists"}


def objections(first: Any, second: Any, scheduling: Any = None) -> list[bool]:
    """Return whether an assignment is refused, with either section as `limits` and the other as `floor`."""
    assignment = SiteJobSpec.model_validate({**ASSIGNMENT.model_dump(), "scheduling": scheduling or {}})
    policies = ({"limits": first, "floor": second}, {"limits": second, "floor": first})
    return [bool(list(limits.objections(PolicySpec.model_validate(each), assignment))) for each in policies]


@pytest.mark.security
@pytest.mark.parametrize(
    ("strict", "lax"),
    [
        ({"exchange": {"maxRounds": 9}}, {"exchange": {"maxRounds": 10}}),
        ({"pod": {"maxPerJob": {"memory": "1Gi"}}}, {"pod": {"maxPerJob": {"memory": "2048Mi"}}}),
        ({"pod": {"maxPerJob": {"cpu": "1"}}}, {"pod": {"maxPerJob": {"memory": "4Gi"}}}),
        ({"exchange": {"maxNorm": 1.0}}, {"exchange": {"maxRounds": 10}}),
    ],
)
def test_the_stricter_of_floor_and_limits_applies(strict: Any, lax: Any) -> None:
    assert objections(strict, lax) == objections(strict, {}) == [True, True]
    assert objections(lax, lax) == objections(lax, {}) == [False, False]


@pytest.mark.security
@pytest.mark.parametrize(
    ("field", "entry", "other", "scheduling"),
    [
        ("queueNames", "q", "r", {"queueName": "q"}),
        ("priorityClassNames", "p", "r", {"priorityClassName": "p"}),
        ("tolerations", GPU, {"key": "spot", "operator": "Exists"}, {"tolerations": [GPU]}),
    ],
)
def test_an_option_must_be_in_every_list_that_is_set(field: str, entry: Any, other: Any, scheduling: Any) -> None:
    listed = {"pod": {field: [entry]}}
    for allowing in ({}, {"pod": {}}, {"pod": {field: [other, entry]}}):
        assert objections(listed, allowing, scheduling) == [False, False]
    for refusing in ({"pod": {field: []}}, {"pod": {field: [other]}}):
        assert objections(listed, refusing, scheduling) == [True, True]
    assert objections({}, {}, scheduling) == [True, True]


@pytest.mark.security
@pytest.mark.parametrize(("hiding", "other"), [("floor", "limits"), ("limits", "floor")])
def test_a_log_stays_at_the_site_if_either_section_says_so(world: Any, hiding: str, other: str) -> None:
    key = world.submit()
    spec = world.objects[(names.SITE_POLICY.name, key.namespace, "default")]["spec"]
    sections = {hiding: {"exchange": {"lastWords": "ExitCode"}}, other: {"exchange": {"lastWords": "Full"}}}
    world.put(names.SITE_POLICY, key.namespace, "default", spec={**spec, **sections})
    world.up(key)
    world.end_pod(world.pods(names.CLIENT)[0], 7, "row 12 of the patients")
    world.settle()
    told = json.dumps([raw.get("status") for (kind, _, _), raw in world.objects.items() if kind != names.POD.name])
    assert "exit code 7" in told
    assert "patients" not in told


def approved_in_0_1(*, rounds: int = 10, generation: int = 4, accepted: str = "True", **spec: Any) -> dict[str, Any]:
    """Return a SiteJob whose status 0.1 wrote at generation 4, with a short approval of its present spec."""
    stored = ASSIGNMENT.model_dump(mode="json", exclude_defaults=True) | {
        "workflow": {"rounds": rounds},
        "exchange": {},
    }
    covered = {key: stored[key] for key in ("trustDomain", "site", "sites", "workflow", "exchange", "trainer")}
    covered["job"] = {"name": "digits", "namespace": "team-a", "uid": "u"}
    digest = hashlib.sha256(json.dumps(covered, sort_keys=True).encode()).hexdigest()[:16]
    return {
        "metadata": {"generation": generation},
        "spec": {**stored, "approval": {"decision": "Approved", "digest": digest}, **spec},
        "status": {"observedGeneration": 4, "conditions": [{"type": "Accepted", "status": accepted, "reason": "R"}]},
    }


def runs(site_job: dict[str, Any]) -> bool:
    spec = SiteJobSpec.model_validate(site_job["spec"])
    rule = Rule.model_validate({"name": "r", "images": [{"repository": "i"}]})
    kept = legacy.expand_short_approval(site_job, spec)
    return approval.word(rule, spec, kept).status == "True"


@pytest.mark.security
def test_a_short_approval_holds_only_for_the_spec_that_0_1_accepted() -> None:
    assert runs(approved_in_0_1(authorities="pem"))
    assert runs(approved_in_0_1(generation=5)), "the upgraded hub has rewritten it"
    assert not runs(approved_in_0_1(generation=5, authorities="pem")), "it was edited while no operator ran"
    assert not runs(approved_in_0_1(generation=6))
    assert not runs(approved_in_0_1(accepted="Unknown"))
    for later in ({"dataVersion": "v2"}, {"workflow": {"rounds": 10, "maxExamples": 5}}, {"workflow": {"rounds": 11}}):
        assert not runs(approved_in_0_1(generation=5, **later))
    judged_since = approved_in_0_1()
    judged_since["status"]["conditions"].append({"type": "Ready", "status": "True", "reason": "Running"})
    assert not runs(judged_since)


@pytest.mark.security
def test_another_assignment_with_a_fitting_short_digest_is_not_approved() -> None:
    """As after a collision, which takes a job's author about 2^32 hashes."""
    accepted, other = approved_in_0_1(), approved_in_0_1(rounds=11)
    for site_job in (accepted, other):
        site_job["status"]["approvedDigest"] = approval.assignment_digest(SiteJobSpec.model_validate(accepted["spec"]))
    assert (runs(accepted), runs(other)) == (True, False)


def store_status(world: Any, key: Any, **status: Any) -> None:
    world.put(names.FEDERATED_JOB, key.namespace, key.name, status=status)


def lost_seconds(world: Any, job: str) -> set[int]:
    specs = (raw["spec"] for (kind, _, _), raw in world.objects.items() if kind == names.SITE_JOB.name)
    return {spec["serverLostSeconds"] for spec in specs if spec["job"]["name"] == job}


STARTED = {"startTime": "2030-01-01T00:00:00Z"}
THREE = [{"name": name} for name in "abc"]


@pytest.mark.parametrize(
    ("status", "spec", "lost", "quorum", "start_when"),
    [
        (STARTED, {}, 600, 1, None),
        (STARTED, {"failurePolicy": {"serverLostSeconds": 7200}, "startWhen": "AllDecided"}, 7200, 1, "AllDecided"),
        ({**STARTED, "quorum": 2, "compatibilityVersion": "0.1"}, {}, 600, 2, None),
        ({**STARTED, "quorum": 2}, {}, 7200, 2, None),
        ({"quorum": 2, "compatibilityVersion": "0.1"}, {}, 7200, 2, "AllDecided"),
        ({"quorum": 2}, {}, 7200, 2, "AllDecided"),
    ],
)
def test_only_a_job_that_has_started_keeps_its_defaults(
    world: Any, status: Any, spec: Any, lost: int, quorum: int, start_when: str | None
) -> None:
    world.add_site("c")
    key = world.submit(sites=THREE, **spec)
    store_status(world, key, **status)
    world.up(key)
    assert lost_seconds(world, key.name) == {lost}
    assert (world.status(key)["quorum"], world.status(key).get("startWhen")) == (quorum, start_when)


def test_a_job_that_has_adopted_a_volume_keeps_the_defaults_of_its_record() -> None:
    job = {"spec": {}, "status": {"runningTime": "2030-01-01T00:00:00Z", "quorum": 1, "compatibilityVersion": "0.1"}}
    assert legacy.normalize_job(job) == {**job, "spec": {"failurePolicy": {"serverLostSeconds": 600}}}


@pytest.mark.parametrize(
    ("status", "reason"), [(STARTED, "Accepted"), ({"compatibilityVersion": "0.1"}, "CodeMissing")]
)
def test_a_job_that_0_1_started_may_have_its_script_in_the_runtime_image(world: Any, status: Any, reason: str) -> None:
    key = world.submit(trainer={"command": ["python", "train.py"]})
    store_status(world, key, **status)
    world.settle()
    assert world.condition(key, "Accepted")[1] == reason


@pytest.mark.parametrize(
    ("status", "evaluates", "goal"),
    [({}, True, "Minimize"), ({"startTime": "2030-01-01T00:00:00Z", "quorum": 2}, False, "Maximize")],
    ids=["new", "started by 0.5"],
)
def test_sites_are_assigned_the_defaults_that_a_job_started_with(
    world: Any, status: Any, evaluates: bool, goal: str
) -> None:
    key = world.submit(workflow={"type": "FedAvg", "rounds": 3, "stopWhen": {"metric": "loss", "value": 0.1}})
    store_status(world, key, **status)
    world.up(key)
    site_jobs = [raw for (kind, _, _), raw in world.objects.items() if kind == names.SITE_JOB.name]
    workflows = [SiteJobSpec.model_validate(raw["spec"]).workflow for raw in site_jobs]
    assert {(each.options.evaluate, each.stop_when.goal) for each in workflows} == {(evaluates, goal)}


@pytest.mark.security
def test_a_script_under_the_former_default_of_last_words_restarts_and_keeps_its_approval(world: Any) -> None:
    def set_policy(status: Any, **exchange: str) -> None:
        rule = {"name": "manual", "images": [{"repository": "fedjob-runtime"}], "inlineCode": "Allow"}
        spec = {"rules": [rule], "limits": {"exchange": exchange}}
        world.put(names.SITE_POLICY, key.namespace, "default", spec=spec, status=status)

    def withholding() -> list[bool]:
        maps = [raw for (kind, _, _), raw in world.objects.items() if kind == names.CONFIG_MAP.name]
        clients = [raw for raw in maps if raw["metadata"]["labels"][names.ROLE_LABEL] == names.CLIENT]
        return [json.loads(raw["data"][names.CONFIG_FILE]).get("withhold_words", False) for raw in clients]

    def uids(role: str) -> set[str]:
        return {job["metadata"]["uid"] for job in world.jobs(role)}

    key = world.submit(failurePolicy={"siteRestarts": 0})
    set_policy({}, lastWords="Full")  # which gives the Jobs that the implied value gave
    world.settle()
    world.approve_all()
    world.up(key)
    clients = uids(names.CLIENT)
    servers = uids(names.SERVER)
    assert withholding() == [False, False]

    set_policy({"conditions": [{"type": "LastWordsDefault", "status": "True", "reason": "Full"}]})
    world.settle()
    world.orphans_die()
    world.up(key)
    assert withholding() == [True, True]
    assert uids(names.CLIENT).isdisjoint(clients)
    assert uids(names.SERVER) == servers
    assert [(site["state"], site.get("restarts", 0)) for site in world.status(key)["sites"]] == [("Running", 0)] * 2


@pytest.mark.parametrize(("default", "level"), [("Full", "Full"), ("Location", "Location"), (None, "Location")])
def test_a_record_of_the_history_shows_the_default_that_applied_then(default: str | None, level: str) -> None:
    site_job = {
        "metadata": {"name": "j", "uid": "u", "generation": 1, "creationTimestamp": STARTED["startTime"]},
        "spec": ASSIGNMENT.model_dump(mode="json", exclude_none=True),
        "status": {
            "observedGeneration": 1,
            "conditions": [{"type": "Accepted", "status": "True", "reason": "Accepted"}],
        },
    }
    policy = {"metadata": {"generation": 1}, "spec": {}}
    if default is not None:
        policy["status"] = {"conditions": [{"type": "LastWordsDefault", "reason": default}]}
    data = gzip.compress(json.dumps({"format": 1, "siteJob": site_job, "policy": policy}).encode())
    record = history.describe_decision(StoredJob(site_job), datetime.now(UTC))
    _, stored = history.decode(record, {"binaryData": {history.DATA_KEY: base64.b64encode(data)}})
    assert stored.spec.choose_last_words(ASSIGNMENT.privacy) == level


def test_servers_use_the_runtime_image_without_their_own() -> None:
    assert read(["--runtime-image=runtime:1"])[0].server_image == "runtime:1"


@pytest.mark.integration
def test_the_rule_for_an_unchanged_workflow_names_every_field() -> None:
    schema = definitions()["federatedjobs.yaml"]["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
    fields = {*schema["properties"]["spec"]["properties"]["workflow"]["properties"]}
    fields |= {f"options.{field.alias}" for field in FedAvgOptions.model_fields.values()}
    rules = [each["rule"] for each in schema["x-kubernetes-validations"] if "maxExamples" in each["rule"]]
    compared = {name for rule in rules for name in re.findall(r"oldSelf\.spec\.\?workflow\.\?([\w.?]+)", rule)}
    compared = {name.replace("?", "") + "." for name in compared}
    assert {name for name in fields if not any(each.startswith(f"{name}.") for each in compared)} == set()


def test_the_secrets_of_ca_and_site_are_read_without_a_format_and_refused_with_a_later_one() -> None:
    authority = pki.create("hub.example", datetime.now(UTC), timedelta(days=1))
    known = registration.Registration("a", "hub:443", "hub.example", "code", Trust("", "bundle"))
    ca, site = pki.to_secret(authority, "n"), registration.to_secret(known, "n")
    for secret in (ca, site):
        assert secret["metadata"].pop("annotations") == {names.FORMAT_ANNOTATION: "1"}
    assert pki.from_secret(ca, "hub.example").trust == authority.trust
    assert registration.from_secret(site) == known
    for secret in (ca, site):
        secret["metadata"]["annotations"] = {names.FORMAT_ANNOTATION: "2"}
    with pytest.raises(pki.NoAuthorityError, match="has the format 2"):
        pki.from_secret(ca, "hub.example")
    with pytest.raises(UnknownFormatError, match="has the format 2"):
        registration.from_secret(site)
