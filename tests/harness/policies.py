"""Policies and assignments for tests of a site's decision."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

from fedjob.api import PolicySpec, SiteJobSpec
from fedjob.trust.policy.decision import Decision, decide

NOW = datetime(2030, 1, 1, tzinfo=UTC)
TRAINER: dict[str, Any] = {"image": "reg.example/digits:1", "command": ["python", "train.py"]}
SPEC: dict[str, Any] = {
    "trustDomain": "hub.example",
    "job": {"name": "digits", "namespace": "team-a", "uid": "u", "attempt": 1},
    "site": "a",
    "sites": list("abcde"),
    "server": {"address": "server:8443", "name": "server"},
    "restarts": {"allowed": 3},
    "workflow": {"rounds": 10},
    "trainer": TRAINER,
}
RULE: dict[str, Any] = {
    "name": "trial",
    "images": [{"repository": "reg.example/digits"}],
    "inlineCode": "Allow",
    "approval": "Automatic",
}


def checking(*expressions: str, **rule: Any) -> dict[str, Any]:
    """Return a rule with checks."""
    return {**RULE, "checks": [{"expression": each, "message": "not this job"} for each in expressions], **rule}


def decided(policy: dict[str, Any], **spec: Any) -> Decision:
    """Return the decision of a policy, by default with `RULE`, on `SPEC` with other fields."""
    return decide(PolicySpec.model_validate({"rules": [RULE], **policy}), SiteJobSpec.model_validate(SPEC | spec), NOW)
