"""Approvals: what their digest covers, and the messages of an assignment that needs one."""

from __future__ import annotations

import copy
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

import pytest
from pydantic import ValidationError

from fedjob.api import PolicySpec, SiteJobSpec
from fedjob_operator import names
from fedjob_operator.controllers.common.conditions import State
from fedjob_operator.controllers.sitejob.approval import assignment_digest
from fedjob_operator.controllers.sitejob.policy import judge
from fedjob_operator.names import CLIENT, SERVER
from harness.kubernetes.samples import sample

NOW = datetime(2030, 1, 1, tzinfo=UTC)
POLICY = PolicySpec.model_validate(
    {
        "rules": [
            {
                "name": "trial",
                "images": [{"repository": "registry.example/*"}],
                "inlineCode": "Allow",
                "env": ["LR", "TOKEN", "WARD"],
                "secrets": ["tracking"],
                "configMaps": ["ward"],
            }
        ],
        "data": [{"name": "scans", "claim": "scans-2030", "version": "v3"}],
        "limits": {
            "pod": {"queueNames": ["gpus"], "priorityClassNames": ["research"], "tolerations": [{"operator": "Exists"}]}
        },
        "pods": {
            "runtimeClassName": "nvidia",
            "stateClaim": "state",
            "gpuTypes": [{"name": "a100", "nodeLabels": {"gpu": ["a100"]}}],
        },
    },
)
# Fields that the hub changes while a job runs, and the approval itself.
UNJUDGED = {"suspend", "job.attempt", "restarts.forgiven", "submitter", "deliverModel", "approval"}

Path = tuple[str | int, ...]


def asked() -> dict[str, Any]:
    """Return the spec of an assignment that sets every field, without an approval."""
    spec = SiteJobSpec.model_validate(sample("SiteJob")["spec"]).model_dump(mode="json", by_alias=True)
    spec["trainer"]["image"] = "registry.example/digits@sha256:" + "0" * 64
    spec["workflow"]["stopWhen"]["value"] = 0.5
    spec["exchange"]["include"] = ["*lora*"]
    spec["exchange"]["buffers"] = ["*.ema"]
    spec["exchange"]["losslessDeltas"] = "Never"
    spec["scheduling"] |= {"priorityClassName": "research", "runtimeClassName": "nvidia"}
    spec["scheduling"]["tolerations"].append({"key": "k", "operator": "Equal", "value": "v", "effect": "NoExecute"})
    spec["restarts"]["rules"].append({"name": "oom", "onReasons": ["OOMKilled"], "action": "FailJob"})
    spec["workflow"] |= {"quorum": 3, "maxExamples": 1000}
    noise = {"unit": "Record", "epsilon": 3.0, "delta": 1e-5, "clip": 1.0, "batchSize": 8, "stepsPerRound": 2}
    noise["calibration"], spec["job"]["earlierRounds"] = {"epsilon": 1.0, "rounds": 1000}, 2
    spec["privacy"] |= {"metrics": "Send", "secureAggregation": "Masks", "colludingSites": 1, "differential": noise}
    spec |= {"examples": 8, "sites": ["hospital-a", "hospital-b", "hospital-c"]}
    spec |= {"dataVersion": "v3", "submitter": "author@uni.example", "token": "e30.e30.e30", "deliverModel": False}
    for name, kind, source in (("TOKEN", "secretKeyRef", "tracking"), ("WARD", "configMapKeyRef", "ward")):
        spec["trainer"]["env"].append({"name": name, "valueFrom": {kind: {"name": source, "key": "value"}}})
    spec["study"] = {"title": "Digits", "purpose": "Read handwriting", "ethicsReference": "EC 17/26"}
    del spec["approval"]
    return spec


def digest_of(spec: dict[str, Any]) -> str:
    """Return the digest of an assignment as the API server stores it."""
    return assignment_digest(SiteJobSpec.model_validate(spec))


def judged(spec: dict[str, Any]) -> State:
    """Return the condition Accepted of an assignment under the policy above."""
    return judge(POLICY, SiteJobSpec.model_validate(spec), NOW)[0]


def leaves(value: Any, path: Path = ()) -> Iterator[tuple[Path, Any]]:
    """Yield every scalar with its path."""
    parts = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else None
    if parts is None:
        yield path, value
        return
    for key, part in parts:
        yield from leaves(part, (*path, key))


def put(base: Any, path: Path, value: Any) -> Any:
    """Return a copy with one value changed."""
    made = copy.deepcopy(base)
    *parents, last = path
    at = made
    for step in parents:
        at = at[step]
    at[last] = value
    return made


def words(schema: Any) -> Iterator[Any]:
    """Yield the values that the schema lists for any field."""
    if isinstance(schema, dict):
        yield from schema.get("enum", ())
        for part in schema.values():
            yield from words(part)
    elif isinstance(schema, list):
        for part in schema:
            yield from words(part)


LISTED = sorted(set(words(SiteJobSpec.model_json_schema())))


def others(value: Any) -> list[Any]:
    """Yield values similar to `value`, of which most fields allow at least one."""
    if isinstance(value, bool):
        return [not value]
    if isinstance(value, int | float):
        return [value + 1, value - 1, value / 2]
    return [f"{value}x", f"{value}1", f"1{value}", "1", "2Gi", "other", "10000", *LISTED]


def valid(spec: Any) -> bool:
    try:
        SiteJobSpec.model_validate(spec)
    except ValidationError:
        return False
    return True


ALONE = {
    ("privacy", "differential", "unit"),
    ("workflow", "type"),
    ("restarts", "rules", 0, "role"),
    ("scheduling", "tolerations", 1, "operator"),
}
CHANGES = [(path, value) for path, value in leaves(asked()) if value is not None]


@pytest.mark.parametrize(
    ("path", "value"), CHANGES, ids=lambda part: ".".join(map(str, part)) if isinstance(part, tuple) else ""
)
def test_changing_any_field_requires_a_new_approval_unless_the_hub_changes_it(path: Path, value: Any) -> None:
    base = asked()
    near = (put(base, path, other) for other in others(value) if other != value)
    changed = next((spec for spec in near if valid(spec)), None)
    if changed is None:  # no other value is allowed, or none together with the other fields
        assert path in ALONE
        return
    same = digest_of(changed) == digest_of(base)
    assert same == (".".join(map(str, path)) in UNJUDGED)


def test_the_sample_assignment_sets_every_field() -> None:
    """A new field of SiteJob needs a value in `asked`."""
    unset = {path for path, value in leaves(asked()) if value is None} - {("authorities",)}  # has no effect
    steps = [tuple(step for step in path if isinstance(step, str)) for path, _ in CHANGES]
    once_set = {path[:end] for path in steps for end in range(1, len(path) + 1)}
    assert {path for path in unset if tuple(step for step in path if isinstance(step, str)) not in once_set} == set()


@pytest.mark.parametrize(
    ("path", "value"),
    [
        (("trainer", "command"), ["python", "train.py --lr", "1"]),
        (("trainer", "command"), ["python", "train.py", "--lr 1"]),
        (("trainer", "files"), {"train.py": "pas", "s": ""}),
        (("trainer", "files"), {}),
        (("trainer", "env"), []),
        (("trainer", "env"), [{"name": "LR", "value": "0.1"}, {"name": "L", "value": "R0.1"}]),
        (("sites",), ["hospital-a"]),
        (("data",), None),
    ],
)
def test_text_moved_between_adjacent_fields_changes_the_digest(path: Path, value: Any) -> None:
    base = put(asked(), ("trainer", "command"), ["python", "train.py", "--lr", "1"])
    assert digest_of(put(base, path, value)) != digest_of(base)


def test_an_approval_outlasts_the_former_default_of_max_examples() -> None:
    stored, unbounded = (put(asked(), ("workflow", "maxExamples"), most) for most in (10**9, None))
    assert digest_of(stored) == digest_of(unbounded) != digest_of(asked())


def test_default_values_do_not_affect_the_digest() -> None:
    """A later version can therefore add fields without invalidating approvals."""
    base = asked()
    del base["trainer"]["nodes"]
    assert digest_of(base) == digest_of(asked())


def test_the_whole_of_a_sha256_is_compared() -> None:
    """A collision of half the digest takes minutes on two cores, and a job's author knows its UID."""
    digest = digest_of(asked())
    assert len(bytes.fromhex(digest)) == 32
    state = judged({**asked(), "approval": {"decision": "Approved", "digest": digest[:16]}})
    assert (state.status, state.reason) == ("Unknown", "NeedsApproval")
    assert "16 of 64 digits" in state.message
    assert digest in state.message


@pytest.mark.parametrize(
    ("decision", "status", "reason"), [("Approved", "True", "Accepted"), ("Denied", "False", "Denied")]
)
def test_an_approval_applies_to_one_assignment_only(decision: str, status: str, reason: str) -> None:
    state = judged(asked())
    assert (state.status, state.reason) == ("Unknown", "NeedsApproval")
    digest = digest_of(asked())
    assert digest in state.message
    decided = {**asked(), "approval": {"decision": decision, "digest": digest, "by": "Dr. Jay"}}
    state = judged(decided)
    assert (state.status, state.reason) == (status, reason)
    assert "Dr. Jay" in state.message
    other = put(decided, ("trainer", "files"), {"train.py": "steal()"})
    state = judged(other)
    assert (state.status, state.reason) == ("Unknown", "NeedsApproval")
    assert f"spec.approval is for digest {digest}" in state.message
    assert f"digest: {digest_of(other)}" in state.message


def test_an_approval_survives_an_upgrade() -> None:
    """The digest never changes between versions. It ignores the order of keys and includes the workflow's defaults."""
    spec = {
        "trustDomain": "hub.example",
        "job": {"name": "digits", "namespace": "team-a", "uid": "5f0c5a3e-0000-4000-8000-000000000001", "attempt": 2},
        "site": "hospital-a",
        "sites": ["hospital-a", "hospital-b"],
        "server": {"address": "fj-digits.team-a.svc:8443", "name": "fj-digits.team-a.svc"},
        "workflow": {"rounds": 3, "stopWhen": {"metric": "loss", "value": 0.5}},
        "trainer": {
            "image": "registry.example/digits:1",
            "command": ["python", "b.py"],
            "files": {"b.py": "ü", "a": ""},
        },
        "restarts": {"allowed": 3},
    }
    assert digest_of(spec) == "760e256996ccb4793b55cf1d2ef14ec637496713a988e5af5557658c511966d6"
    spec["trainer"] = dict(reversed(spec["trainer"].items())) | {"files": {"a": "", "b.py": "ü"}}
    assert digest_of(dict(reversed(spec.items()))) == "760e256996ccb4793b55cf1d2ef14ec637496713a988e5af5557658c511966d6"


DIGEST = digest_of(asked())
TAGGED = put(asked(), ("trainer", "image"), "registry.example/digits:1")
HOW = (
    "run `fedjob approve team-a/digits` at the site, or "
    f"set spec.approval to {{decision: Approved, digest: {DIGEST}}}, or decision: Denied"
)


@pytest.mark.parametrize(
    ("spec", "status", "reason", "message"),
    [
        (asked(), "Unknown", "NeedsApproval", f"rule trial requires approval; {HOW}"),
        (
            TAGGED,  # an approval covers the tag, not the image behind it
            "Unknown",
            "NeedsApproval",
            f"rule trial requires approval; {HOW.replace(DIGEST, digest_of(TAGGED))} (image "
            "registry.example/digits:1 is a tag; anyone who can push it can change what runs)",
        ),
        (
            asked() | {"approval": {"decision": "Approved", "digest": DIGEST[:16]}},
            "Unknown",
            "NeedsApproval",
            "rule trial requires approval, but spec.approval.digest has 16 of 64 digits; " + HOW,
        ),
        (
            asked() | {"approval": {"decision": "Denied", "digest": "0" * 64}},
            "Unknown",
            "NeedsApproval",
            f"rule trial requires approval, but spec.approval is for digest {'0' * 64} and the assignment has changed since; "
            + HOW,
        ),
        (
            asked() | {"approval": {"decision": "Approved", "digest": DIGEST}},
            "True",
            "Accepted",
            "rule trial, approved by a person",
        ),
        (
            asked() | {"approval": {"decision": "Denied", "digest": DIGEST, "by": "Dr. Jay"}},
            "False",
            "Denied",
            "denied by Dr. Jay",
        ),
    ],
)
def test_messages_of_an_assignment_that_needs_approval(
    spec: dict[str, Any], status: str, reason: str, message: str
) -> None:
    assert judge(POLICY, SiteJobSpec.model_validate(spec), NOW)[0] == State(status, reason, message)


def test_code_changed_during_a_suspension_needs_a_new_approval(world: Any) -> None:
    """Submit, approve, run, suspend, change, resume: nothing unapproved gets a pod."""
    rule = {"name": "reviewed", "images": [{"repository": "fedjob-runtime"}], "inlineCode": "Allow"}
    world.put(names.SITE_POLICY, "team-a", "default", spec={"rules": [rule]})
    key = world.submit(trainer={"files": {"train.py": "honest()"}})
    world.settle()
    assert world.jobs(CLIENT) == []
    world.approve_all()
    world.up(key)
    assert len(world.jobs(CLIENT)) == 2
    world.edit(key, suspend=True)
    world.settle()
    world.end_pod(world.pods(SERVER)[0], 143)
    world.settle()
    world.orphans_die()
    world.edit(key, suspend=False, trainer={"files": {"train.py": "hostile()"}})
    world.up(key)
    assert world.jobs(CLIENT) == []
    for raw in [raw for (kind, _, _), raw in world.objects.items() if kind == names.SITE_JOB.name]:
        accepted = next(c for c in raw["status"]["conditions"] if c["type"] == "Accepted")
        assert (accepted["status"], accepted["reason"]) == ("Unknown", "NeedsApproval")
        assert "the assignment has changed since" in accepted["message"]
    world.approve_all()
    world.up(key)
    assert len(world.jobs(CLIENT)) == 2
