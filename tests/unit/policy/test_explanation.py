"""Which setting of a policy `fedjob policy check` blames for an objection."""

from __future__ import annotations

from fedjob.api import FedAvg, PolicySpec, Privacy, SiteJobSpec
from fedjob.trust.policy import explanation
from fedjob.trust.policy.decision import Decision
from fedjob.trust.policy.verdict import Objection, Verdict


def test_an_objection_fails_the_limit_that_raises_it_whatever_its_message_names():
    policy = PolicySpec.model_validate({"limits": {"exchange": {"maxRounds": 3, "maxNorm": 1.0}}})
    spec = SiteJobSpec.model_construct(privacy=Privacy(), workflow=FedAvg(rounds=9))
    objection = Objection("too many, unlike the norm (limits.exchange.maxNorm)", field="limits.exchange.maxRounds")
    findings = explanation.of_limits(policy, Decision(Verdict("False", "Refused", ""), (objection,)), spec)
    assert [finding.result for finding in findings] == ["Failed", "Passed"]
