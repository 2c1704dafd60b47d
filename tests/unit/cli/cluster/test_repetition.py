"""`fedjob status` states each cause once, and removes only what it has shown."""

from __future__ import annotations

from io import StringIO

import pytest
from rich.console import Console

from fedjob.api.v1alpha1.reasons import site_remedy
from fedjob.cluster.status.repetition import Shown
from fedjob.cluster.status.views import lines, render
from fedjob_operator.controllers.federatedjob import participation, sites

SHORT = "ValueError: no column (age) [x] (no restarts allowed)"
LONG = " ".join(f"word{number}" for number in range(140))


def job(message):
    """A job with two failed sites, and the conditions that the operator derives from them."""
    views = [sites.SiteView(name, False, "Failed", "RestartBudgetExhausted", message, out=True) for name in "ab"]
    quorum = sites.quorum(2, views)
    degraded = participation.degraded(participation.absences(views, over_sampled=False), views, over=True)
    failure = sites.hopeless(2, views)
    conditions = [
        {"type": "ServerReady", "status": "True", "reason": "Ready"},
        {"type": "QuorumReached", "status": "False", "reason": quorum.reason, "message": quorum.message},
        {"type": "Degraded", "status": "True", "reason": degraded.reason, "message": degraded.message},
        {"type": "Failed", "status": "True", "reason": failure.reason, "message": failure.message},
    ]
    entries = [{"name": v.name, "state": v.state, "reason": v.reason, "message": v.message} for v in views]
    status = {"state": "Failed", "conditions": conditions, "sites": entries}
    return {"metadata": {"name": "digits", "namespace": "n"}, "spec": {"workflow": {"rounds": 3}}, "status": status}


def test_accepted_defects_are_shown_once_the_job_is_complete():
    failed = job(SHORT)
    failed["spec"]["accept"] = [{"reason": "SiteStateLost", "site": "a"}]
    complete = failed | {"status": {"state": "Complete"}}
    accepted = "Accepted as intended: SiteStateLost (site a)"
    page = StringIO()
    Console(width=2000, file=page).print(render(complete))
    assert accepted in page.getvalue()
    assert accepted in lines(failed, complete)
    assert lines(complete, complete) == []


@pytest.mark.parametrize("message", [SHORT, LONG], ids=["whole", "cut"])
def test_a_cause_that_three_conditions_quote_is_shown_once(message):
    page = StringIO()
    Console(width=2000, file=page).print(render(job(message)))
    shown = page.getvalue()
    assert message in shown
    assert shown.count(message[:30]) == 1
    assert shown.count(site_remedy("RestartBudgetExhausted", ended=True).rstrip(".")) == 1
    assert "same as a" in shown
    assert "0 of 2 sites connected, 2 needed; missing: a (see above), b (see above)" in shown
    assert "QuorumUnreachable: 0 of 2 sites remain, quorum is 2; a, b (see above)" in shown


def test_lines_of_changes_give_the_cause_before_they_refer_to_it():
    told = lines(None, job(SHORT))
    assert [SHORT in line for line in told] == [False, True, True, False, False, False]
    assert site_remedy("RestartBudgetExhausted", ended=True).rstrip(".") in told[4], "no other line has the remedy"


@pytest.mark.parametrize(
    ("cause", "message"),
    [
        ("exit code 1", "b: exit code 137"),
        ("exit code 1", "b: the last exit code 1"),
        ("exit code 137", "b: exit code 1"),
        (f"{LONG} at site a", f"b: {LONG} at site b"),
    ],
    ids=["longer", "within a sentence", "shorter", "another ending"],
)
def test_a_message_that_only_resembles_a_shown_cause_is_kept(cause, message):
    shown = Shown()
    shown.add("Restarting", cause)
    assert shown.shorten(message) == message
