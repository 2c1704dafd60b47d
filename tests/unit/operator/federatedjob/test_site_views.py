"""The hub's view of sites: state, forgiven restarts, failures and quorum."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from fedjob.api import JobSpec
from fedjob.api.result import JobResult
from fedjob.api.v1alpha1.job import FailureRule
from fedjob_operator import names
from fedjob_operator.controllers.common.conditions import State
from fedjob_operator.controllers.federatedjob import sites
from fedjob_operator.controllers.federatedjob.decide import read
from fedjob_operator.controllers.federatedjob.sites import SiteView
from fedjob_operator.resources.observed import Observed, Site, SiteJob

A = SiteJob("a", "n", "fj-a", "uid-a", ("True", "Accepted", ""), ("True", "Running", ""), ("False", "NotFinished", ""))


def spec(**changes: Any) -> JobSpec:
    """Return a spec with the sites a and b."""
    body = {
        "workflow": {"type": "FedAvg", "rounds": 9, "quorum": 2},
        "trainer": {"files": {"train.py": ""}},
        "sites": [{"name": "a"}, {"name": "b", "required": True}],
        "failurePolicy": {"refillOnRounds": 5},
        **changes,
    }
    metadata = {"name": "j", "namespace": "n"}
    return read({"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": metadata, "spec": body}).spec


SPEC = spec()


def view(site_job: SiteJob | None = A, before: dict[str, Any] | None = None, rounds: int = 0, **seen: Any) -> SiteView:
    """Return the view of site a."""
    status = {"sites": [{"name": "a", **(before or {})}]}
    there = (site_job,) if site_job is not None else ()
    seen.setdefault("sites", {name: Site(name, True, allowed=("n",)) for name in "ab"})
    return sites.views(
        SPEC, Observed(job={"metadata": {"namespace": "n"}, "status": status}, site_jobs=there, **seen), rounds
    )[0]


@pytest.mark.parametrize(
    ("said", "state", "reason", "out"),
    [
        ({}, "Running", "Running", False),
        ({"running": ("False", "Pending", "m")}, "Starting", "Pending", False),
        ({"running": ("Unknown", "", "")}, "Starting", "", False),
        ({"accepted": ("Unknown", "NeedsApproval", "m")}, "Assigned", "NeedsApproval", False),
        ({"accepted": ("Unknown", "", "")}, "Assigned", "", False),
        ({"accepted": ("False", "Refused", "m")}, "Refused", "Refused", True),
        ({"accepted": ("False", "Denied", "m")}, "Refused", "Denied", True),
        ({"accepted": ("False", "SiteSuspended", "m")}, "Waiting", "SiteSuspended", False),
        ({"accepted": ("False", "DataNotFound", "m")}, "Waiting", "DataNotFound", False),
        ({"finished": ("True", "Succeeded", "")}, "Finished", "Succeeded", False),
        ({"finished": ("True", "RestartBudgetExhausted", "m")}, "Failed", "RestartBudgetExhausted", True),
        (
            {"finished": ("True", "SiteFailedByRule", "m"), "accepted": ("False", "Refused", "")},
            "Failed",
            "SiteFailedByRule",
            True,
        ),
    ],
)
def test_state_of_a_site(said: dict[str, Any], state: str, reason: str, out: bool) -> None:
    found = view(replace(A, **said))
    assert (found.state, found.reason, found.out) == (state, reason, out)


def test_a_site_without_a_site_job_is_assigning() -> None:
    assert view(None) == SiteView("a", False, "Assigning")
    refused = {"rejected_site_jobs": {"a": "quota"}}
    waits = replace(A, running=("False", "Pending", ""))
    for site_job in (None, waits):
        found = view(site_job, **refused)
        assert (found.state, found.reason, found.message) == ("Assigning", "Forbidden", "quota")
    assert view(A, **refused).state == "Running", "what runs there runs on"
    assert view(replace(A, finished=("True", "Succeeded", "")), **refused).state == "Finished"
    assert view(replace(A, accepted=("False", "Denied", "")), **refused).state == "Refused"


@pytest.mark.parametrize(
    ("training", "running", "connected"),
    [("Training", "True", True), ("Waiting", "True", True), ("Lost", "True", False), (None, "True", False), ("Training", "False", False)],
)  # fmt: skip
def test_a_site_is_connected_if_its_script_runs_and_the_server_reports_it(
    training: str | None, running: str, connected: bool
) -> None:
    site_job = replace(A, running=(running, "", ""))
    assert view(site_job, {"training": training} if training else {}).connected is connected


@pytest.mark.parametrize(
    ("restarts", "before", "rounds", "forgiven", "at_round"),
    [
        (0, {}, 7, 0, 0),
        (1, {}, 7, 0, 7),  # a new restart: counted from now
        (2, {"restarts": 1, "restartRound": 1}, 9, 0, 9),
        (1, {"restarts": 1, "restartRound": 2}, 6, 0, 2),
        (1, {"restarts": 1, "restartRound": 2}, 7, 1, 2),
        (3, {"restarts": 3, "restartRound": 2, "forgiven": 1}, 7, 3, 2),
        (3, {"restarts": 3, "restartRound": 2, "forgiven": 3}, 99, 3, 2),
        (4, {"restarts": 3, "restartRound": 2, "forgiven": 3}, 99, 3, 99),
    ],
)
def test_restarts_are_forgiven_after_enough_rounds(
    restarts: int, before: dict[str, int], rounds: int, forgiven: int, at_round: int
) -> None:
    found = view(replace(A, restarts=restarts), before, rounds)
    assert (found.restarts, found.forgiven, found.at_round) == (restarts, forgiven, at_round)


def test_forgiven_restarts_are_restored_from_the_site_job() -> None:
    found = view(replace(A, restarts=2, forgiven=2), {"restarts": 2})
    assert found.forgiven == 2


def test_an_inaccessible_site_keeps_its_last_state() -> None:
    places = {"a": Site("a", True, "far", ("n",)), "b": Site("b", True, "", ("n",))}
    before = {
        "state": "Running",
        "restarts": 2,
        "forgiven": 1,
        "restartRound": 3,
        "training": "Training",
        "message": "m",
    }
    found = view(A, before, sites=places, forbidden={"far": "words"})
    assert found == SiteView("a", False, "Running", "SiteForbidden", "words", 2, 1, 3, out=False, connected=True)
    for state, out in (("Failed", True), ("Refused", True), ("Finished", False)):
        over = view(A, {"state": state, "reason": "r", "message": "m"}, sites=places, forbidden={"far": "words"})
        assert (over.state, over.reason, over.message, over.out) == (state, "r", "m", out)
    new = view(A, {}, sites=places, forbidden={"far": "words"})
    assert (new.state, new.reason, new.connected) == ("Assigning", "SiteForbidden", False)


GOOD, OUT = SiteView("a", False, "Running", connected=True), SiteView("b", False, "Failed", "R", "m", out=True)


def test_a_job_fails_without_a_required_site_or_below_its_quorum() -> None:
    assert sites.hopeless(2, [GOOD, replace(GOOD, name="b")]) is None
    assert sites.hopeless(2, [GOOD, OUT]) == JobResult(
        "Failed", "QuorumUnreachable", "1 of 2 sites remain, quorum is 2; b: R: m"
    )
    required = replace(OUT, required=True)
    assert sites.hopeless(2, [GOOD, required]) == JobResult("Failed", "RequiredSiteFailed", "b: R: m")
    assert sites.hopeless(1, [GOOD, OUT]) is None


def rule(action: str, role: str = "Client") -> FailureRule:
    return FailureRule.model_validate({"name": "r", "role": role, "action": action, "onReasons": ["OOMKilled"]})


def test_a_failure_rule_ends_the_job() -> None:
    by_rule = replace(OUT, reason="JobFailedByRule")
    assert sites.ended_by_rule([rule("FailJob")], [GOOD, by_rule]) == JobResult("Failed", "FailedByRule", "b: m")
    assert sites.ended_by_rule([rule("FailJob")], [GOOD, OUT]) is None


def test_a_site_cannot_end_the_job_by_a_rule_that_the_job_does_not_have() -> None:
    others = [rule("FailSite"), rule("FailJob", "Server")]
    assert sites.ended_by_rule(others, [GOOD, replace(OUT, reason="JobFailedByRule")]) is None


def test_the_quorum_needs_enough_sites_and_every_required_one() -> None:
    away = SiteView("c", False, "Starting", "Pending", f"approve {'x' * 200}")
    two = [GOOD, replace(GOOD, name="b")]
    assert sites.quorum(2, two) == State("True", "Reached", "2 of 2 sites connected, 2 needed")
    said = "2 of 3 sites connected, 2 needed; missing: c (Pending: approve …)"  # half a digest would look whole
    assert sites.quorum(2, [*two, away]) == State("True", "Reached", said)
    assert sites.quorum(2, [*two, replace(away, required=True)]).status == "False"
    bare = SiteView("c", False, "Starting")
    said = "1 of 2 sites connected, 2 needed; missing: c (Starting)"
    assert sites.quorum(2, [GOOD, bare]) == State("False", "WaitingForSites", said)
    lost = SiteView("c", False, "Running", "Running")
    assert sites.quorum(2, [GOOD, lost]).message.endswith("missing: c (started, but not connected)")


def test_a_list_has_at_most_eight_names() -> None:
    assert sites.named(map(str, range(8))) == "0, 1, 2, 3, 4, 5, 6, 7"
    assert sites.named(map(str, range(10))) == "0, 1, 2, 3, 4, 5, 6, 7 and 2 more"


def test_admission_reports_the_first_problem() -> None:
    a, b = Site("a", True, allowed=("n",)), Site("b", True, allowed=("m", "n"))
    rows: list[tuple[dict[str, Site], str, str]] = [
        ({"a": a}, "SiteNotFound", "b: no such FederatedSite; no site allows jobs from namespace n"),
        (
            {"a": replace(a, approved=False), "b": replace(b, allowed=())},
            "SiteNotApproved",
            "a: not approved",
        ),
        (
            {"a": a, "b": replace(b, allowed=("m",))},
            "SiteNotAllowed",
            "b: does not allow jobs from namespace n",
        ),
    ]
    assert sites.admission(SPEC, "n", Observed({}, sites={"a": a, "b": b})) is None
    for there, reason, says in rows:
        assert sites.admission(SPEC, "n", Observed({}, sites=there)) == State("False", reason, says)


def test_an_unknown_site_name_is_answered_with_the_usable_ones(world: Any) -> None:
    """Sites that are not approved or do not allow the namespace are not revealed."""
    world.put(names.FEDERATED_SITE, "fedjob-system", "closed", spec={"approved": True, "allowedNamespaces": ["team-b"]})
    world.add_site("new", approved=False)
    world.add_site("clinic-east")
    key = world.submit(sites=[{"name": "clinic-eats"}, {"name": "a"}])
    world.settle()
    [accepted] = [c for c in world.status(key)["conditions"] if c["type"] == "Accepted"]
    said = (
        "clinic-eats: no such FederatedSite; did you mean clinic-east? "
        "sites that allow namespace team-a: a, b, clinic-east"
    )
    assert accepted["message"] == said


def test_a_site_that_the_hub_rejects_for_its_version_is_named_while_the_job_waits_for_it():
    old = {name: Site(name, True, allowed=("n",), remote=True, version="0.4.0") for name in "ab"}
    waiting = view(SiteJob("a", "n", "fj-a", "uid-a"), sites=old)
    assert (waiting.state, waiting.reason, waiting.out) == ("Assigned", "UnsupportedVersion", False)
    assert "the site has fedjob 0.4.0" in sites.why(waiting)
    assert "upgrade the site" in sites.why(waiting)
    assert view(sites=old).reason == "Running", "a running script does not depend on the connection"


def test_a_site_that_runs_twice_is_named():
    copied = {name: Site(name, True, allowed=("n",), remote=True, runs_twice=True) for name in "ab"}
    assert "a copy of its home directory" in sites.why(view(sites=copied))
