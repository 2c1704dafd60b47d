"""Evaluation of site policies, field by field: rules and limits, each bound from both sides."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from fedjob.api import PolicySpec, SiteJobSpec
from fedjob.api.v1alpha1.policy import DataVolume
from fedjob.trust.policy.limits import objections
from fedjob_operator.controllers.common.conditions import State
from fedjob_operator.controllers.sitejob.policy import judge

NOW = datetime(2030, 1, 1, tzinfo=UTC)
TRAINER: dict[str, Any] = {
    "image": "reg.example/team/digits:1",
    "command": ["python", "train.py"],
    "nodes": 2,
    "resources": {"limits": {"cpu": "2", "memory": "4Gi", "nvidia.com/gpu": "1"}},
}
SPEC: dict[str, Any] = {
    "trustDomain": "hub.example",
    "job": {"name": "digits", "namespace": "team-a", "uid": "u", "attempt": 1},
    "site": "a",
    "sites": ["a"],
    "server": {"address": "server:8443", "name": "server"},
    "restarts": {"allowed": 3},
    "workflow": {"type": "FedAvg", "rounds": 10},
    "trainer": TRAINER,
}
RULE: dict[str, Any] = {
    "name": "trial",
    "images": [{"repository": "reg.example/team/digits"}],
    "inlineCode": "Allow",
    "approval": "Automatic",
}
NO_RULE = "the SitePolicy has no rule for namespace team-a of hub hub.example"
OTHER_IMAGE = {**RULE, "name": "other", "images": [{"repository": "elsewhere"}]}


def judged(policy: dict[str, Any], spec: dict[str, Any], now: datetime = NOW) -> tuple[State, DataVolume | None]:
    """Evaluate the spec of a SitePolicy for that of a SiteJob."""
    return judge(PolicySpec.model_validate(policy), SiteJobSpec.model_validate(spec), now)


def said(rules: list[dict[str, Any]], spec: dict[str, Any] | None = None, **policy: Any) -> tuple[str, str, str]:
    """Return status, reason and message of Accepted."""
    state, _ = judged({"rules": rules, **policy}, {**SPEC, **(spec or {})})
    return state.status, state.reason, state.message


def against(rule: dict[str, Any], spec: dict[str, Any] | None = None) -> str:
    """Return the violations of one rule, "" for none."""
    status, reason, message = said([{**RULE, **rule}], spec)
    if status == "True":
        assert (reason, message) == ("Accepted", "rule trial")
        return ""
    assert (status, reason) == ("False", "Refused")
    return message.removeprefix("rule trial: ")


def read_from(kind: str, name: str) -> dict[str, Any]:
    """Return a trainer with the variable T read from an object of the site."""
    source = {kind: {"name": name, "key": "k"}}
    return {"trainer": {**TRAINER, "env": [{"name": "T", "valueFrom": source}]}}


@pytest.mark.parametrize(
    ("rule", "spec", "says"),
    [
        ({}, {}, ""),
        ({"from": {}}, {}, ""),
        ({"from": {"hubs": ["x", "hub.example"]}}, {}, ""),
        ({"from": {"hubs": ["x", "y"]}}, {}, NO_RULE),
        ({"from": {"namespaces": ["team-a"]}}, {}, ""),
        ({"from": {"namespaces": ["team-b"]}}, {}, NO_RULE),
        ({"workflows": ["FedAvg"]}, {}, ""),
        ({"workflows": ["Cyclic"]}, {}, "workflow FedAvg is not allowed (workflows: Cyclic)"),
        ({"data": []}, {}, ""),
        ({"validUntil": "2030-01-01T00:00:00Z"}, {}, "expired at 2030-01-01T00:00:00Z"),
        ({"validUntil": "2030-01-01T00:00:01Z"}, {}, ""),
        ({"images": [{"repository": "x"}]}, {}, "image reg.example/team/digits:1 is not allowed (images)"),
        (
            {"images": [{"repository": "x"}, {"repository": "reg.example/team/digits", "digests": []}]},
            {},
            "",
        ),
        ({"env": ["A"]}, {"trainer": {**TRAINER, "env": [{"name": "A", "value": "1"}]}}, ""),
        (
            {"env": ["A"]},
            {"trainer": {**TRAINER, "env": [{"name": n, "value": "1"} for n in "BAC"]}},
            "variables B, C are not allowed (env)",
        ),
        ({}, {"trainer": {**TRAINER, "env": [{"name": "A", "value": "1"}]}}, "variables A are not allowed (env)"),
        ({"env": ["T"], "secrets": ["tracking"]}, read_from("secretKeyRef", "tracking"), ""),
        ({"env": ["T"], "configMaps": ["tracking"]}, read_from("configMapKeyRef", "tracking"), ""),
        ({"secrets": ["tracking"]}, read_from("secretKeyRef", "tracking"), "variables T are not allowed (env)"),
        ({"env": ["T"]}, read_from("secretKeyRef", "tracking"), "variable T: Secret tracking is not allowed (secrets)"),
        (
            {"env": ["T"], "secrets": ["tracking"]},
            read_from("configMapKeyRef", "tracking"),
            "variable T: ConfigMap tracking is not allowed (configMaps)",
        ),
        ({"inlineCode": "Allow"}, {"trainer": {**TRAINER, "files": {"train.py": ""}}}, ""),
        (
            {"inlineCode": "Deny", "commands": [["python", "train.py"]]},
            {"trainer": {**TRAINER, "files": {"train.py": ""}}},
            "code in the job (trainer.files) is not allowed (inlineCode)",
        ),
        ({"inlineCode": "Deny", "commands": [["python", "train.py"]]}, {}, ""),
        (
            {"commands": [["python", "-m", "x"]]},
            {},
            'command ["python", "train.py"] is not allowed (commands)',
        ),
        (
            {"images": [{"repository": "x"}], "workflows": ["Cyclic"]},
            {},
            "workflow FedAvg is not allowed (workflows: Cyclic), image reg.example/team/digits:1 is not allowed (images)",
        ),
    ],
)
def test_each_field_of_a_rule_lets_in_or_says_what_is_wrong(
    rule: dict[str, Any], spec: dict[str, Any], says: str
) -> None:
    assert against(rule, spec) == says


def test_rules_deny_code_and_require_approval_by_default() -> None:
    bare = {key: value for key, value in RULE.items() if key != "inlineCode"}
    _, reason, message = said([bare])
    assert reason == "Refused"
    assert message.endswith("is not allowed (commands, required by inlineCode: Deny)")
    listed = {**bare, "commands": [["python", "train.py"]]}
    assert said([listed]) == ("True", "Accepted", "rule trial")


VOLUMES = [
    {"name": "labs", "claim": "l"},
    {"name": "xrays", "claim": "x", "readOnly": False},
]


@pytest.mark.parametrize(
    ("listed", "asked", "reason", "entry"),
    [
        (None, "xrays", "Accepted", VOLUMES[1]),
        (["xrays"], "xrays", "Accepted", VOLUMES[1]),
        (["labs"], "xrays", "Refused", None),
        ([], "xrays", "Refused", None),
        (["labs"], None, "Accepted", None),
        (["gone"], "gone", "DataNotFound", None),
    ],
)
def test_data_must_be_allowed_by_the_rule_and_exist_at_the_site(
    listed: list[str] | None, asked: str | None, reason: str, entry: Any
) -> None:
    rule = {**RULE, "data": listed} if listed is not None else RULE
    spec = {**SPEC, "data": asked} if asked is not None else SPEC
    state, found = judged({"rules": [rule], "data": VOLUMES}, spec)
    assert (state.reason, found) == (reason, DataVolume.model_validate(entry) if entry else None)
    if reason == "Refused":
        assert state.message == f"rule trial: data xrays is not allowed ({'data' if listed else 'data: none'})"
    if reason == "DataNotFound":
        assert (state.status, state.message) == ("False", "spec.data of the SitePolicy has no entry gone")


def test_data_is_not_found_at_a_site_without_data() -> None:
    assert said([RULE], {"data": "xrays"})[1] == "DataNotFound"


def test_the_first_matching_rule_decides_and_a_refusal_lists_every_rule() -> None:
    assert said([OTHER_IMAGE, RULE, {**RULE, "name": "third"}])[2] == "rule trial"
    assert said([OTHER_IMAGE, {**RULE, "workflows": ["Cyclic"]}]) == (
        "False",
        "Refused",
        "rule other: image reg.example/team/digits:1 is not allowed (images); "
        "rule trial: workflow FedAvg is not allowed (workflows: Cyclic)",
    )
    assert said([]) == ("False", "Refused", "the SitePolicy has no rules")


def test_limits_are_checked_before_rules_and_all_violations_are_listed() -> None:
    limits = {"exchange": {"maxRounds": 9}, "pod": {"maxPerJob": {"cpu": "3"}}}
    assert said([RULE, OTHER_IMAGE], limits=limits) == (
        "False",
        "Refused",
        "cpu: 2 on 2 nodes exceeds 3 (limits.pod.maxPerJob); workflow.rounds: 10 exceeds 9 (limits.exchange.maxRounds)",
    )


@pytest.mark.parametrize(
    ("options", "policy", "says"),
    [
        ({"peers": "Direct"}, {"peers": {"namespaces": ["b"]}}, "Auto or Relay (peers.namespaces: none)"),
        (
            {"publish": False, "evaluate": True},
            {"pods": {"stateClaim": "c"}},
            "lose the model; the site's administrator sets storage or pods.stateClaim in the SitePolicy",
        ),
    ],
)
def test_a_job_that_bypasses_the_server_needs_a_setting_of_the_site(options: Any, policy: Any, says: str) -> None:
    spec = {"workflow": {"type": "Swarm", "rounds": 1, "options": options}}
    rule = {**RULE, "workflows": ["Swarm"]}
    assert against(rule, spec).endswith(says)
    assert said([rule], spec, **policy)[0] == "True"
    assert against(rule, {"workflow": {"type": "Swarm", "rounds": 1}}) == ""


def test_a_suspended_site_refuses_every_job() -> None:
    told = ("False", "SiteSuspended", "the site is suspended (spec.suspend of the SitePolicy)")
    assert said([RULE], suspend=True) == told
    assert judged({"rules": [RULE], "suspend": True, "data": VOLUMES}, SPEC)[1] is None
    assert said([RULE], suspend=False)[0] == "True"


def test_without_a_policy_accepted_is_unknown() -> None:
    state, entry = judge(None, SiteJobSpec.model_validate(SPEC), NOW)
    assert (state.status, state.reason, entry) == ("Unknown", "NoPolicy", None)


A, B = "sha256:" + "a" * 64, "sha256:" + "b" * 64


@pytest.mark.parametrize(
    ("entry", "image", "fits"),
    [
        ({}, "r/x", True),
        ({}, "r/x:1", True),
        ({}, f"r/x:1@{A}", True),
        ({}, f"r/x@{A}", True),
        ({}, "r/xy:1", False),
        ({}, "r:5000/x", False),
        ({"repository": "r:5000/x"}, "r:5000/x", True),
        ({"repository": "r:5000/x"}, "r:5000/x:1", True),
        ({"digests": [A]}, f"r/x:1@{A}", True),
        ({"digests": [B, A]}, f"r/x@{A}", True),
        ({"digests": [B]}, f"r/x@{A}", False),
        ({"digests": [A]}, "r/x:1", False),
    ],
)
def test_images_match_by_repository_and_digest(entry: dict[str, Any], image: str, fits: bool) -> None:
    rule = {"images": [{"repository": "r/x", **entry}]}
    assert (against(rule, {"trainer": {**TRAINER, "image": image}}) == "") is fits


# ---------------------------------------------------------------------------------------------------------- limits


def floored(policy: dict[str, Any], **spec: Any) -> list[str]:
    """Return the violations of the limits."""
    found = objections(PolicySpec.model_validate(policy), SiteJobSpec.model_validate({**SPEC, **spec}))
    return [each.message for each in found]


def most(**amounts: str) -> dict[str, Any]:
    """Return limits on resources; `gpu` stands for nvidia.com/gpu."""
    return {
        "limits": {
            "pod": {"maxPerJob": {("nvidia.com/gpu" if name == "gpu" else name): v for name, v in amounts.items()}}
        }
    }


@pytest.mark.parametrize(
    ("policy", "says"),
    [
        ({}, []),
        (most(cpu="4"), []),
        (most(cpu="3999m"), ["cpu: 2 on 2 nodes exceeds 3999m (limits.pod.maxPerJob)"]),
        (most(memory="8Gi", gpu="2"), []),
        (most(memory="8191Mi"), ["memory: 4Gi on 2 nodes exceeds 8191Mi (limits.pod.maxPerJob)"]),
        (most(gpu="1"), ["nvidia.com/gpu: 1 on 2 nodes exceeds 1 (limits.pod.maxPerJob)"]),
        ({"limits": {"exchange": {"maxRounds": 10}}}, []),
        ({"limits": {"exchange": {"maxRounds": 9}}}, ["workflow.rounds: 10 exceeds 9 (limits.exchange.maxRounds)"]),
    ],
)
def test_resources_of_all_nodes_together_may_reach_the_limit(policy: dict[str, Any], says: list[str]) -> None:
    assert floored(policy) == says


@pytest.mark.parametrize(
    ("filters", "says"),
    [
        ([], ["exchange.filters: updates are not clipped, allowed is 10 (limits.exchange.maxNorm)"]),
        ([{"clip": 11}], ["exchange.filters: updates are clipped to 11, allowed is 10 (limits.exchange.maxNorm)"]),
        ([{"clip": 10}], []),
        ([{"clip": 6, "bufferClip": 8}], []),
        (
            [{"clip": 9, "bufferClip": 12}],
            ["exchange.filters: updates are clipped to 15, allowed is 10 (limits.exchange.maxNorm)"],
        ),
        ([{"clip": 11}, {"clip": 2.5}], []),
    ],
)
def test_a_site_that_bounds_the_norm_of_updates_takes_only_jobs_that_clip_them(
    filters: list[dict[str, float]], says: list[str]
) -> None:
    exchange = {"params": "Diff", "filters": filters}
    assert floored({"limits": {"exchange": {"maxNorm": 10}}}, exchange=exchange) == says
    assert floored({}, exchange=exchange) == []


@pytest.mark.parametrize(
    ("resources", "says"),
    [
        ({"limits": {"memory": "1"}}, ["trainer.resources.limits: cpu is required, at most 4 (limits.pod.maxPerJob)"]),
        ({}, ["trainer.resources.limits: cpu is required, at most 4 (limits.pod.maxPerJob)", "trainer.resources.limits: memory is required, at most 2 (limits.pod.maxPerJob)"]),
        ({"limits": {"cpu": 2, "memory": "0"}}, []),
    ],
)  # fmt: skip
def test_a_bounded_resource_needs_a_limit_unless_it_is_a_device(resources: dict[str, Any], says: list[str]) -> None:
    policy = most(cpu="4", memory="2", gpu="0")
    assert floored(policy, trainer={**TRAINER, "resources": resources}) == says


@pytest.mark.parametrize(
    ("entry", "asked", "covered"),
    [
        ({"key": "k", "operator": "Exists"}, {"key": "k", "operator": "Exists", "effect": "NoExecute"}, True),
        ({"key": "k", "operator": "Exists"}, {"key": "k", "value": "v"}, True),
        ({"key": "k", "operator": "Exists"}, {"key": "l", "operator": "Exists"}, False),
        ({"key": "k", "operator": "Exists"}, {"operator": "Exists"}, False),
        ({"operator": "Exists"}, {"key": "any", "value": "v", "effect": "NoSchedule"}, True),
        ({"operator": "Exists", "effect": "NoSchedule"}, {"key": "k", "effect": "NoSchedule"}, True),
        ({"operator": "Exists", "effect": "NoSchedule"}, {"key": "k", "effect": "NoExecute"}, False),
        ({"operator": "Exists", "effect": "NoSchedule"}, {"key": "k"}, False),
        ({"key": "k", "value": "v"}, {"key": "k", "operator": "Equal", "value": "v"}, True),
        ({"key": "k", "operator": "Equal", "value": "v"}, {"key": "k", "value": "v"}, True),
        ({"key": "k", "value": "v"}, {"key": "k", "value": "w"}, False),
        ({"key": "k", "value": "v"}, {"key": "k", "operator": "Exists"}, False),
        ({"key": "k"}, {"key": "k", "value": ""}, True),
        ({"key": "k"}, {"key": "k", "operator": "Exists"}, False),
        ({"key": "k", "value": ""}, {"key": "k"}, True),
    ],
)
def test_tolerations_covered_by_a_listed_one(entry: dict[str, str], asked: dict[str, str], covered: bool) -> None:
    for listed, fits in (([entry], covered), ([{"key": "never", "value": "x"}, entry], covered), ([], False)):
        policy = {"limits": {"pod": {"tolerations": listed}}}
        found = floored(policy, scheduling={"tolerations": [asked]})
        taint = ", ".join(f"{key}: {value}" for key, value in sorted({"operator": "Equal", **asked}.items()))
        why = f"scheduling.tolerations: {{{taint}}} is not allowed (limits.pod.tolerations)"
        assert found == ([] if fits else [why])


@pytest.mark.parametrize(
    ("field", "policy", "where"),
    [
        ("runtimeClassName", {"pods": {"runtimeClassName": "own"}}, "pods.runtimeClassName"),
        ("priorityClassName", {"limits": {"pod": {"priorityClassNames": ["own"]}}}, "limits.pod.priorityClassNames"),
        ("queueName", {"limits": {"pod": {"queueNames": ["own"]}}}, "limits.pod.queueNames"),
    ],
)
def test_unlisted_scheduling_options_are_refused(field: str, policy: dict[str, Any], where: str) -> None:
    assert floored(policy) == floored(policy, scheduling={}) == floored(policy, scheduling={field: "own"}) == []
    assert floored(policy, scheduling={field: "x"}) == [f"scheduling.{field}: x is not allowed ({where})"]
    assert floored({}, scheduling={field: "x"}) == [f"scheduling.{field}: x is not allowed ({where}: none)"]


def test_a_rule_expires_exactly_at_valid_until() -> None:
    rule = {**RULE, "validUntil": "2030-01-01T00:00:00Z"}
    for now, status in ((NOW - timedelta(microseconds=1), "True"), (NOW, "False"), (NOW + timedelta(days=1), "False")):
        assert judged({"rules": [rule]}, SPEC, now)[0].status == status
