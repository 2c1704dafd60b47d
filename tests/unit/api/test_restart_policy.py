"""Restart budgets, which progress refills, and rules of a failure policy."""

from __future__ import annotations

from collections import Counter
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fedjob.api import FailureRule
from fedjob.api.restart_policy import Budget, End, decide, delay_seconds, fitting, spend


def spent(budget: Budget, rounds: list[int]) -> list[bool]:
    """Return for each restart, requested after so many completed rounds, whether it was granted."""
    granted = []
    for completed in rounds:
        left = spend(budget, completed)
        granted.append(left is not None)
        budget = left or budget
    return granted


@pytest.mark.parametrize(
    ("allowed", "refill", "rounds", "granted"),
    [
        pytest.param(2, 1, [0, 0, 0], [True, True, False], id="as many as allowed in one round, and no more"),
        pytest.param(0, 1, [0], [False], id="none if none is allowed"),
        pytest.param(0, 1, [5], [False], id="progress refills nothing if none is allowed"),
        pytest.param(1, 1, [0, 1, 2, 3], [True] * 4, id="one per round, without end"),
        pytest.param(2, 3, [0, 2, 4], [True, True, False], id="too little progress between them refills nothing"),
        pytest.param(2, 3, [0, 0, 3, 3, 3], [True, True, True, True, False], id="enough progress refills all"),
        pytest.param(1, 2, [0, 1, 1, 2], [True, False, False, True], id="a refusal does not postpone the refill"),
    ],
)
def test_a_budget(allowed: int, refill: int, rounds: list[int], granted: list[bool]) -> None:
    assert spent(Budget(allowed, refill), rounds) == granted


@given(st.integers(0, 9), st.integers(1, 9), st.lists(st.integers(0, 3), max_size=40))
def test_a_job_without_progress_runs_out_of_restarts(allowed: int, refill: int, steps: list[int]) -> None:
    """Without a newly completed round, only the allowed number of restarts is granted."""
    rounds = [sum(steps[: i + 1]) for i in range(len(steps))]
    granted = Counter(r for r, g in zip(rounds, spent(Budget(allowed, refill), rounds), strict=True) if g)
    assert all(count <= allowed for count in granted.values())


def test_the_back_off_doubles_up_to_30_s() -> None:
    assert [delay_seconds(n) for n in (1, 2, 3, 4)] == [0.1, 0.2, 0.4, 0.8]
    assert delay_seconds(9) == 25.6
    assert delay_seconds(10) == delay_seconds(2**63) == 30.0


def rule(name: str, role: str = "Client", **fits: Any) -> FailureRule:
    """A rule that ends the job."""
    return FailureRule.model_validate({"name": name, "role": role, "action": "FailJob", **fits})


RULES = [
    rule("server", "Server", onExitCodes={"values": [70, 137]}),
    rule("data", onExitCodes={"values": [42, 43]}),
    rule("memory", onReasons=["OOMKilled"]),
    rule("unknown", onExitCodes={"operator": "NotIn", "values": [1, 137]}),
]


@pytest.mark.parametrize(
    ("role", "ends", "name"),
    [
        pytest.param("Client", [End(42)], "data", id="a listed exit code"),
        pytest.param("Server", [End(42)], "", id="a rule is for one role"),
        pytest.param("Client", [End(1), End(43)], "data", id="one of several processes is enough"),
        pytest.param("Client", [End(1)], "", id="NotIn excludes its codes"),
        pytest.param("Client", [End(2)], "unknown", id="NotIn matches all other codes"),
        pytest.param("Client", [End(0), End(None)], "", id="success and an unknown end match no code"),
        pytest.param("Client", [End(137, frozenset({"OOMKilled"}))], "memory", id="a reason"),
        pytest.param("Client", [End(42, frozenset({"OOMKilled"}))], "data", id="the first matching rule"),
        pytest.param("Client", [], "", id="no process, no rule"),
    ],
)
def test_the_first_matching_rule_applies(role: str, ends: list[End], name: str) -> None:
    found = fitting(RULES, role, ends)
    assert (found.name if found else "") == name


def action(name: str) -> FailureRule:
    """A rule on exit code 42."""
    return FailureRule.model_validate(
        {"name": "rule", "role": "Client", "action": name, "onExitCodes": {"values": [42]}}
    )


@pytest.mark.parametrize(
    ("rules", "used", "excused", "expected"),
    [
        pytest.param([], 0, False, ("Restart", 1), id="a failure uses the budget"),
        pytest.param([], 1, False, ("Exhausted", 1), id="a used-up budget ends the restarts"),
        pytest.param([], 1, True, ("Ignore", 1), id="an end from outside costs nothing"),
        pytest.param([action("Ignore")], 1, False, ("Ignore", 1), id="a rule may excuse a failure"),
        pytest.param([action("Restart")], 0, True, ("Restart", 1), id="a rule may count an end from outside"),
        pytest.param([action("Restart")], 1, False, ("Exhausted", 1), id="but grants no more than the budget"),
        pytest.param([action("FailSite")], 0, True, ("FailSite", 0), id="a rule may end the site"),
        pytest.param([action("FailJob")], 0, False, ("FailJob", 0), id="or the job"),
    ],
)
def test_a_decision(rules: list[FailureRule], used: int, excused: bool, expected: tuple[str, int]) -> None:
    found = decide([End(42)], rules, "Client", Budget(1, 9, used), 0, excused=excused)
    assert (found.action, found.budget.used) == expected
