"""Assignments travel without defaults, and the site accepts only what it knows and what is for it."""

from __future__ import annotations

import json
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from fedjob.api import SiteJobSpec, limits
from fedjob_operator import names
from fedjob_operator.controllers.sitejob.decide import desired_state
from fedjob_operator.hub_api import site_reports
from fedjob_operator.resources import link
from fedjob_operator.resources.observed import ObservedSite
from fedjob_operator.resources.trust import Trust
from fedjob_operator.settings import Settings
from fedjob_operator.site_link import assignments

SPEC: dict[str, Any] = {
    "trustDomain": "hub.example", "job": {"name": "j", "namespace": "n", "uid": "uid-j", "attempt": 2}, "site": "a",
    "sites": ["a"], "server": {"address": "server:8443", "name": "server"}, "workflow": {"type": "FedAvg", "rounds": 9},
    "trainer": {"image": "fedjob-runtime", "command": ["python", "train.py"]}, "restarts": {"allowed": 3},
}  # fmt: skip


def sent(**changes: Any) -> link.Assignment:
    return link.assignment("at-the-hub", "d" * 64, SiteJobSpec.model_validate({**SPEC, **changes}))


def altered(**fields: Any) -> link.Assignment:
    good = sent()
    return good.model_copy(update={"spec": {**good.spec, **fields}})


START = datetime(2030, 1, 1, tzinfo=UTC)


def reported(told: dict[str, Any]) -> dict[str, Any]:
    return site_reports.status({"metadata": {"generation": 4}}, told, START + timedelta(days=7))


def made(given: link.Assignment) -> dict[str, Any]:
    return assignments.site_job(given, "a", "hub.example", "hub:8443", "hospital")


def test_defaults_and_decisions_of_the_site_do_not_travel() -> None:
    approval = {"decision": "Approved", "digest": "a" * 64}
    plain, full = sent(), sent(suspend=False, approval=approval, serverLostSeconds=600)
    assert plain == full
    assert "suspend" not in plain.spec
    assert plain.spec["workflow"] == {"type": "FedAvg", "rounds": 9}
    assert sent(suspend=True).spec["suspend"] is True
    assert SiteJobSpec.model_validate(plain.spec) == SiteJobSpec.model_validate(SPEC)


def test_the_site_names_and_labels_its_own_site_jobs() -> None:
    found = made(sent())
    metadata = found["metadata"]
    assert (metadata["namespace"], metadata["name"]) == ("hospital", names.site_job("j", "uid-j", "a"))
    assert metadata["labels"][names.SITE_LABEL] == "a"
    raw = {**found, "metadata": {**metadata, "generation": 2}, "status": {"run": 1, "observedGeneration": 2}}
    assert assignments.held(raw) == link.Held(job="uid-j", digest="d" * 64, status=raw["status"])
    late = assignments.held({**raw, "status": {"run": 1, "observedGeneration": 1}})
    assert late == link.Held(job="uid-j", digest="d" * 64), "the status is about an older assignment"
    assert assignments.held({**raw, "metadata": {"name": "x"}}) is None, "the hub has not sent it"


@pytest.mark.parametrize(
    ("given", "why"),
    [
        (altered(billing={"account": 1}), "spec.billing: Extra inputs are not permitted; the hub may have a newer"),
        (altered(workflow={"type": "Unknown", "rounds": 1}), "spec.workflow"),
        (altered(approval={"decision": "Approved", "digest": "a" * 64}), "only the site's administrator"),
        (sent(site="b", sites=["b"]), "for site b of hub.example"),
        (sent(trustDomain="other.example"), "of other.example"),
        (sent(server={"address": "database:5432", "name": "server"}), "not at port 8443 of the site's join code"),
        (altered(job={**SPEC["job"], "uid": "UID-J"}), "spec.job.uid: job uid 'UID-J' is not a DNS label"),
        (altered(sites=[{}] * 300_000), "spec: more than 16384 JSON values"),
        (altered(data="x" * 2**22), "spec: more than 3145728 bytes"),
        (altered(serverLostSeconds=float("nan")), "spec: Out of range float"),
    ],
    ids=["field", "workflow", "approval", "site", "hub", "port", "uid", "values", "bytes", "nan"],
)
def test_the_site_refuses_by_name_what_it_cannot_follow(given: link.Assignment, why: str) -> None:
    with pytest.raises(assignments.Unacceptable, match=why):
        made(given)


def test_a_refused_assignment_is_reported_with_its_reason() -> None:
    told = assignments.refused(altered(billing={}), None, "spec.billing: unknown", START)
    assert told is not None
    status = reported(told.status)
    accepted = next(c for c in status["conditions"] if c["type"] == "Accepted")
    assert (accepted["status"], accepted["reason"], accepted["observedGeneration"]) == ("False", "Refused", 4)
    assert "spec.billing" in accepted["message"]
    assert assignments.refused(sent().model_copy(update={"spec": {}}), None, "", START) is None


@pytest.mark.parametrize("job", ["x", None, [], {}, {"uid": 3}, {"uid": "x" * 1000}])
def test_an_assignment_without_a_valid_uid_is_not_reported(job: Any) -> None:
    assert assignments.refused(altered(job=job), None, "why", START) is None


def test_a_hub_cannot_fill_the_api_server_of_a_site() -> None:
    new, large = made(sent()), limits.ASSIGNED_BYTES.value // 4
    assert not assignments.excess(new, [1] * (limits.ASSIGNMENTS.value - 1))
    assert "1100 jobs" in assignments.excess(new, [1] * limits.ASSIGNMENTS.value)
    assert not assignments.excess(new, [large] * 3)
    assert "64 MiB" in assignments.excess(new, [large] * 4)


def test_a_refused_change_does_not_hide_the_run_that_goes_on() -> None:
    running = {"type": "Running", "status": "True", "reason": "Running", "lastTransitionTime": "2030-01-01T00:00:00Z"}
    before = {"status": {"run": 3, "conditions": [{**running, "type": "Accepted"}, running]}}
    told = assignments.refused(altered(billing={}), before, "why", START)
    assert told is not None
    assert [(c["type"], c["status"]) for c in told.status["conditions"]] == [("Accepted", "False"), ("Running", "True")]
    assert told.status["run"] == 3


def test_only_known_fields_of_a_report_are_stored_and_their_text_is_printable() -> None:
    condition = {
        "type": "Running", "status": "True", "reason": "Running", "message": "a\x1b[2Jb\nc", "lastTransitionTime": "2030-01-01T00:00:00Z",
        "new": 1,
    }  # fmt: skip
    told = {"run": 2, "observedGeneration": 99, "later": {}, "lastTermination": "x\x1b", "conditions": [condition] * 2}
    told["conditions"] += [{**condition, "type": f"Other{number}"} for number in range(40)]
    found = reported({**told, "usage": {"cpuSeconds": 5, "later": 1}})
    assert (found["run"], found["observedGeneration"], found["usage"]) == (2, 4, {"cpuSeconds": 5})
    assert found["lastTermination"] == "x\\x1b"
    assert len({one["type"] for one in found["conditions"]}) == len(found["conditions"]) == 15, "of the first 16"
    assert found["conditions"][0]["message"] == "a\\x1b[2Jb c"
    assert "new" not in found["conditions"][0]


@pytest.mark.parametrize(
    "told",
    [
        {"run": -1}, {"run": "x"}, {"run": 2**63}, {"usage": 3}, {"lastTermination": ["x"]}, {"conditions": 5},
        {"conditions": ["x"]}, {"conditions": [{"type": "no word"}]}, {"conditions": [{"type": {}}]},
        {"certificateNotAfter": 0}, {"certificateNotAfter": "2030-01-01T00:00:00"},
        {"certificateNotAfter": "0001-01-01T00:00:00+09:00"},
        {"conditions": [{"type": "A", "status": "True", "reason": "A", "lastTransitionTime": "2030-13-45T00:00:00Z"}]},
    ],
)  # fmt: skip
def test_a_malformed_report_is_refused(told: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match=r".+"):
        reported(told)


def test_a_site_cannot_hold_up_a_rotation_by_a_certificate_without_end() -> None:
    assert reported({"certificateNotAfter": "9999-01-01T00:00:00Z"})["certificateNotAfter"] == "2030-01-08T00:00:00Z"


@pytest.mark.parametrize("text", ['",[{', '\\",', "\\\\", '\\\\",,'])
def test_values_are_counted_outside_of_strings_only(text: str) -> None:
    link.check_values(json.dumps([text * 100] * 10).encode(), 10)
    with pytest.raises(ValueError, match="more than 10 JSON values"):
        link.check_values(json.dumps([text * 100] * 11).encode(), 10)


def test_the_largest_valid_assignment_is_within_the_limits() -> None:
    variable = {"valueFrom": {"secretKeyRef": {"name": "a", "key": "b"}}}
    found = sent(
        sites=["a", *(f"site-{number}" for number in range(255))],
        workflow={"type": "Custom", "rounds": 1, "file": "w.py", "customOptions": {"x": [[]] * 4090}},
        trainer={
            "image": "x", "command": ["x"] * 128, "files": {"w.py": "\x01," * 2**17},
            "env": [{"name": f"V{number}", **variable} for number in range(128)],
        },
    )  # fmt: skip
    assert made(found)["spec"] == found.spec


def test_an_invalid_entry_of_a_message_does_not_fail_the_others() -> None:
    good = {"job": "a", "digest": "d" * 64}
    asked = {"cluster": "c", "version": "1", "held": [{}, 5, {**good, "digest": "x"}, {**good, "status": 5}]}
    assert link.parse(link.Sync, json.dumps(asked).encode(), 100).held == (link.Held(**good),)
    reply = {"epoch": 1, "assign": [{"name": "No Name"}, sent().model_dump()]}
    assert link.parse(link.Synced, json.dumps(reply).encode(), 100).assign == (sent(),)


def test_a_stored_site_job_whose_uid_fits_no_certificate_is_refused() -> None:
    metadata = {"name": "j", "namespace": "n", "uid": "u", "generation": 1}
    raw = {"metadata": metadata, "spec": {**SPEC, "job": {**SPEC["job"], "uid": "UID-J"}}}
    plan = desired_state(ObservedSite(raw), START, Settings("n", "runtime", "site"), Trust("", ""))
    assert plan.status is not None
    accepted = plan.status["conditions"][0]
    assert (accepted["reason"], accepted["message"][:13]) == ("Refused", "spec.job.uid:")
