"""The entries that reconciles of a SiteJob add to the operator's log."""

from __future__ import annotations

import copy
from datetime import timedelta
from typing import Any

import pytest

from fedjob.api import SiteJobSpec
from fedjob.trust.audit import chain
from fedjob.trust.policy.approval import assignment_digest
from fedjob_operator import names
from fedjob_operator.controllers.audit import news, segments, sightings, status
from fedjob_operator.controllers.audit.recorded import Recorded, key_of
from fedjob_operator.resources.audit_health import AuditHealth
from fedjob_operator.resources.plan import Plan
from fedjob_operator.settings import SITE


def recording(world: Any) -> list[news.News]:
    """Return a list that gets the entries of all later reconciles."""
    recorded, entries, plan_of = Recorded(), [], world.plan

    def plan(key: Any) -> Any:
        made = plan_of(key)
        if key.controller == SITE and (seen := world.store.site_job(key)):
            entries.extend(news.of_job(recorded, sightings.of_job(seen, made)))
            assert not made.create or recorded.jobs[key_of(seen.raw["metadata"]["uid"])].open_run
        return made

    world.plan = plan
    return entries


def told(entries: list[news.News]) -> list[str]:
    return [
        " ".join(str(part) for part in (event, facts.get("run"), facts.get("reason")) if part)
        for event, facts in entries
    ]


def change_policy(world: Any, **fields: Any) -> Any:
    spec = world.objects[(names.SITE_POLICY.name, "team-a", "default")]["spec"]
    return world.put(names.SITE_POLICY, "team-a", "default", spec={**spec, **fields})


@pytest.mark.parametrize("reason", ["SiteSuspended", "Replaced"], ids=["an exit that is seen", "an unseen exit"])
def test_every_run_has_one_start_and_one_end(world: Any, reason: str) -> None:
    entries = recording(world)
    change_policy(world, audit={"claim": "logs"})
    key = world.submit(sites=[{"name": "a"}], failurePolicy={"onQuorumLost": "Wait"})
    world.up(key)
    world.end_pod(world.script("a"), 3)
    world.next_run(timedelta(seconds=30))
    change_policy(world, suspend=True)
    world.settle()
    assert told(entries)[-1] == "decision SiteSuspended"  # the script can still send
    world.orphans_die()
    if reason == "SiteSuspended":
        world.settle()
    change_policy(world, suspend=False)
    world.up(key)
    last = chain.following(chain.Head("client/a/u/1"), world.now, "end", {})
    world.end_pod(world.script("a"), 0, last.log_line)
    world.settle()
    assert told(entries) == [
        "decision Accepted", "start 1", "end 1 Failed", "release 1 Restarting", "start 2", "decision SiteSuspended",
        f"end 2 {reason}", "decision Accepted", "start 2", "end 2 Succeeded", "anchor 2",
    ]  # fmt: skip
    assert (entries[0].facts["rule"], entries[1].facts["claim"], entries[2].facts["exitCode"]) == ("all", "logs", 3)
    assert entries[-1].facts["head"] == vars(last.head)


def test_a_changed_assignment_is_a_new_decision_with_its_submitter_and_without_its_token(world: Any) -> None:
    entries = recording(world)
    world.submit(sites=[{"name": "a", "token": "header.payload.signature"}])
    world.settle()
    (key,) = (key for key in world.store.all_keys() if key.controller == SITE)
    spec = world.store.site_job(key).raw["spec"]
    changed = {"submitter": "author@example.org", "trainer": {**spec["trainer"], "files": {"train.py": "steal()"}}}
    world.put(names.SITE_JOB, key.namespace, key.name, spec=spec | changed)
    world.plan(key)
    assert told(entries) == ["decision Accepted"] * 2
    assert entries[0].facts["digest"] != entries[1].facts["digest"]
    assert entries[1].facts["submitter"] == "author@example.org"
    assert "payload" not in str(entries)


def test_a_policy_change_names_what_changed_and_quotes_no_variable(world: Any) -> None:
    recorded, rule = Recorded(), {"name": "new", "images": [{"repository": "a"}]}
    list(news.of_policy(recorded, sightings.of_policy(change_policy(world))))
    raw = change_policy(world, rules=[rule], pods={"env": [{"name": "HTTPS_PROXY", "value": "http://a:secret@proxy"}]})
    [(_, facts)] = news.of_policy(recorded, sightings.of_policy(raw))
    assert facts["changed"] == ["pods.env", "rules", "rules[all]", "rules[new]"]
    assert facts["values"] == {"rules": '["new"]', "rules[all]": None, "rules[new]": facts["values"]["rules[new]"]}
    again = sightings.of_policy({**raw, "metadata": {"uid": "other", "generation": 1}})
    assert told(list(news.of_policy(recorded, again))) == ["policy Deleted", "policy Created"]


def test_a_damaged_segment_is_left_as_it_is(world: Any) -> None:
    first = segments.read(None, "operator/a/1").extended(world.now, [news.News("start", {"run": 1})])
    raw = segments.manifest("a", first)
    raw["metadata"] |= {"uid": "u", "resourceVersion": "7"}
    again = segments.read(raw, "operator/a/2")
    assert (again.head, segments.manifest("a", again)["metadata"]["resourceVersion"]) == (first.head, "7")
    raw["data"]["entries.jsonl"] = first.text.replace('"run":1', '"run":2')
    assert segments.read(raw, "operator/a/2") == segments.Segment(2, chain.Head("operator/a/2"))


def test_the_policy_says_where_clients_record_and_when_room_runs_out() -> None:
    def reason(count: int = 1, **spec: Any) -> str:
        return status.state({"spec": spec}, AuditHealth(count)).reason

    assert [reason(), reason(audit={"claim": "a"}), reason(pods={"stateClaim": "a"}), reason(410)] == [
        "ClientsInPodLogs", "Audited", "Audited", "AuditNearlyFull",
    ]  # fmt: skip


@pytest.mark.parametrize("written_by", ["this release", "an earlier release"])
def test_a_decision_names_its_rule_and_its_approver(world: Any, written_by: str) -> None:
    [rule] = change_policy(world)["spec"]["rules"]
    change_policy(world, rules=[{**rule, "approval": "Manual"}])
    world.submit(sites=[{"name": "a"}])
    world.settle()
    (key,) = (key for key in world.store.all_keys() if key.controller == SITE)
    spec = world.store.site_job(key).raw["spec"]
    digest = assignment_digest(SiteJobSpec.model_validate(spec))
    approval = {"decision": "Approved", "digest": digest, "by": "chief"}
    world.put(names.SITE_JOB, key.namespace, key.name, spec=spec | {"approval": approval})
    world.settle()

    seen = world.store.site_job(key)
    stored = copy.deepcopy(seen.raw["status"])
    if written_by == "this release":
        for condition in stored["conditions"]:
            condition["message"] = "in any words"
    else:
        del stored["decidedBy"]
    decision = sightings.of_job(seen, Plan(status=stored)).decision
    assert (decision["reason"], decision["rule"], decision["approver"]) == ("Accepted", "all", "chief")
