"""Table of reasons, and the cases that cause each of them."""

from __future__ import annotations

from fedjob.api.v1alpha1.reasons import DERIVED
from fedjob.jobfile import validate
from fedjob_operator.controllers.common.conditions import transitions
from harness.kubernetes.cluster.reasons.case import Told
from harness.kubernetes.cluster.reasons.cases import CASES, FOLLOW, NOT_HERE
from harness.kubernetes.cluster.reasons.said import REASONS


def test_every_reason_with_a_remedy_has_a_case_on_a_real_cluster() -> None:
    asked = [case.told for case in CASES]
    assert len(set(asked)) == len(asked)
    known = {*asked, *FOLLOW, *NOT_HERE}
    causes = {told for told, reason in REASONS.items() if reason.action and told.condition not in DERIVED}
    lacking = sorted(map(str, causes - known))
    assert lacking == [], "a new reason needs a case in tests/harness/kubernetes/cluster/reasons"
    assert [str(told) for told in known if told not in REASONS] == []


def test_every_case_is_a_valid_job() -> None:
    for case in CASES:
        validate(case.job(), case.told.reason)


def test_a_remedy_makes_an_event_a_warning() -> None:
    now = [{"type": "Complete", "status": "True", "reason": "EvaluationIncomplete", "message": "b: Lost"}]
    [event] = transitions([], now, frozenset(), frozenset())
    assert event.warning
    assert event.remedy == REASONS[Told("FederatedJob", "Complete", "EvaluationIncomplete")].remedy()
