"""What the operator makes of a policy: a reconcile when a rule expires, and the condition of its checks."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

import pytest

from fedjob_operator.controllers.sitejob.decide import desired_state
from fedjob_operator.controllers.sitepolicy.status import policy_status
from fedjob_operator.resources.observed import BatchJob, ObservedSite
from fedjob_operator.resources.trust import Trust
from fedjob_operator.settings import Settings
from harness.policies import NOW, RULE, SPEC, checking

SETTINGS = Settings(namespace="hub", runtime_image="i", identity="test")
METADATA = {"name": "j", "namespace": "site-a", "uid": "uid-j", "generation": 1}


@pytest.mark.security
def test_a_job_is_judged_again_when_its_rule_expires() -> None:
    ends = ("2029-01-01T00:00:00Z", "2030-01-01T01:00:40+01:00", "2031-01-01T00:00:00Z")
    old, own, other = ({**RULE, "name": f"r{n}", "validUntil": end} for n, end in enumerate(ends))
    policy = {"spec": {"rules": [old, own, {**other, "workflows": ["Cyclic"]}]}}
    raw = {"metadata": METADATA, "spec": {**SPEC, "suspend": True}}
    assert desired_state(ObservedSite(raw, policy), NOW, SETTINGS, Trust("", "")).again == 40
    running = ObservedSite({**raw, "spec": SPEC}, policy, jobs=(BatchJob("c1", "uid-c1", 1, ""),))
    assert (desired_state(running, NOW, SETTINGS, Trust("", "")).again or 41) < 40  # the certificate is due earlier
    stopped = desired_state(running, NOW + timedelta(seconds=40), SETTINGS, Trust("", ""))
    assert [each.name for each in stopped.delete] == ["c1"]


def test_the_status_of_a_policy_names_its_invalid_expressions() -> None:
    raw: dict[str, Any] = {"metadata": {**METADATA, "generation": 0}}

    def changed_to(rule: dict[str, Any]) -> list[tuple[str, str, str]]:
        raw["spec"], raw["metadata"]["generation"] = {"rules": [rule]}, raw["metadata"]["generation"] + 1
        raw["status"] = policy_status(raw, [], None, None, NOW)
        assert policy_status(raw, [], None, None, NOW + timedelta(seconds=5)) is None
        return [(each["type"], each["status"], each["message"]) for each in raw["status"].get("conditions", ())]

    why = "spec.rules[0].checks[0].expression: syntax error at line 1, column 3"
    assert changed_to(checking("1 +")) == [("ChecksValid", "False", why)]
    assert changed_to(checking("true")) == [("ChecksValid", "True", "")]
    assert changed_to(RULE) == []
