"""A site's decision: denials, what a refusal reveals, and the limits on aggregates, encryption and metrics."""

from __future__ import annotations

from typing import Any, get_args

import pytest

from fedjob.api import AnyWorkflow, SiteJobSpec
from fedjob.trust.policy.approval import assignment_digest
from harness.policies import RULE, SPEC, checking, decided

pytestmark = pytest.mark.security

TYPES = [each.model_fields["type"].default for each in get_args(get_args(AnyWorkflow)[0])]
NEEDED: dict[str, Any] = {"Statistics": {"options": {"features": [{"name": "age"}]}}, "Custom": {"file": "own.py"}}
NEEDED["CustomAggregator"] = NEEDED["Custom"]
NEEDED["Regression"] = {"rounds": 1, "options": {"family": "Linear", "outcome": "y", "predictors": [{"name": "x"}]}}
PIN = "sha256:" + "0" * 64


def against(policy: dict[str, Any], workflow: dict[str, Any], sites: str = "abcde") -> str:
    """Return why a policy whose rule allows every workflow refuses this one, "" if it does not."""
    workflow = {"rounds": 2, **NEEDED.get(workflow.get("type", ""), {}), **workflow}
    verdict = decided({"rules": [{**RULE, "workflows": TYPES}], **policy}, workflow=workflow, sites=list(sites)).verdict
    return "" if verdict.status == "True" else verdict.message


def refused(policy: dict[str, Any]) -> set[str]:
    """Return the workflows that a policy refuses with their default options."""
    return {name for name in TYPES if against(policy, {"type": name})}


def test_a_baseline_must_be_listed_and_its_matrix_counts_as_a_cross_site_evaluation() -> None:
    def accepts(workflows: list[str] | None, **options: bool) -> bool:
        rule = {**RULE, "workflows": workflows} if workflows else RULE
        return (
            decided({"rules": [rule]}, workflow={"type": "Alone", "rounds": 2, "options": options}).verdict.status
            == "True"
        )

    assert not accepts(None)
    assert accepts(["Alone"])
    assert not accepts(["Alone"], evaluate=True, crossSite=True)
    assert accepts(["Alone", "CrossSiteEvaluation"], evaluate=True, crossSite=True)
    encrypted = {"limits": {"exchange": {"peerEncryption": "Required"}}}
    assert "peerEncryption" in against(encrypted, {"type": "Alone", "options": {"evaluate": True, "crossSite": True}})


def test_a_denial_comes_first_and_outlasts_changes_of_the_assignment() -> None:
    denial = {"decision": "Denied", "digest": assignment_digest(SiteJobSpec.model_validate(SPEC))}
    for policy in ({}, {"rules": []}, {"suspend": True}, {"limits": {"exchange": {"maxRounds": 1}}}):
        assert decided(policy, approval=denial).verdict == ("False", "Denied", "denied by a person")
    changed = decided({}, approval=denial, serverLostSeconds=5).verdict
    assert changed[:2] == ("False", "Denied")
    assert changed.message.endswith("to lift the denial, run `fedjob approve` at the site, or remove spec.approval")
    assert decided({}, approval={**denial, "decision": "Approved"}, serverLostSeconds=5).verdict.status == "True"


def test_a_refusal_reveals_nothing_of_other_origins_and_no_names_of_the_site() -> None:
    secret = {"data": ["marker"], "workflows": ["Marker"], "validUntil": "1999-01-01T00:00:00Z"}
    check = [{"expression": "false", "message": "marker"}]
    others = [
        {**RULE, **secret, "name": f"marker-{next(iter(origin))}", "checks": check, "from": origin}
        for origin in ({"hubs": ["marker"]}, {"namespaces": ["marker"]}, {"submitters": ["marker"]})
    ]
    own = checking("job.name == 'marker'", data=["marker"], **{"from": {"namespaces": ["team-a", "marker"]}})
    lists = {
        "limits": {"pod": {"queueNames": ["marker"], "priorityClassNames": ["marker"]}},
        "pods": {"runtimeClassName": "marker"},
        "peers": {"keys": [{"site": "marker", "fingerprint": PIN}]},
    }
    scheduling = dict.fromkeys(("queueName", "priorityClassName", "runtimeClassName"), "x")
    decisions = [
        decided({"rules": others}, data="ct", submitter="author"),
        decided({"rules": [*others, own]}, data="ct"),
        decided(lists, scheduling=scheduling, workflow={"type": "Swarm", "rounds": 1}),
    ]
    for decision in decisions:
        assert decision.verdict.reason == "Refused"
        assert not any(word in decision.verdict.message.lower() for word in ("marker", "1999", "sha256"))
        assert "marker" in str((decision.limits, [(match.origin, match.against) for match in decision.matches]))
    assert decided({"rules": [*others[:2], own]}, data="ct").verdict == decided({"rules": [own]}, data="ct").verdict


@pytest.mark.parametrize("section", ["limits", "floor"])
def test_only_means_of_all_updates_pass_min_sites(section: str) -> None:
    means = {
        "BoostedTrees",
        "FedAvg",
        "FedProx",
        "FedOpt",
        "FedAvgM",
        "SCAFFOLD",
        "FedNova",
        "FedDyn",
        "Ditto",
        "FedBuff",
        "Regression",
        "Swarm",
    }
    assert refused({section: {"exchange": {"minSites": 2}}}) == set(TYPES) - means
    assert refused({}) == set()


def test_boosted_trees_need_a_rule_that_names_them():
    trees = {"type": "BoostedTrees", "rounds": 2}
    assert against({}, trees) == ""
    assert "BoostedTrees" in against({"rules": [RULE]}, trees)


RANGED = {"features": [{"name": "age", "low": 0, "high": 120}]}


@pytest.mark.parametrize(
    ("workflow", "sites", "fewest", "says"),
    [
        ({}, "a", 1, "sites: the job has 1"),
        ({"quorum": 3}, "aab", 2, "sites: the job has 2"),
        ({}, "abc", 2, "workflow.quorum: not set, so a round can count with 2"),
        ({}, "abcde", 3, "workflow.quorum: not set, so a round can count with 3"),
        ({"quorum": 1}, "abcde", 1, "workflow.quorum: a round counts with 1"),
        ({"quorum": 4, "close": "Quorum"}, "abcde", 4, "workflow.quorum"),
        ({"close": "Quorum"}, "ab", 1, "workflow.quorum: not set, so a round can count with 1"),
        ({"clientsPerRound": 1}, "abc", 1, "workflow.clientsPerRound: a round samples 1"),
        ({"clientsPerRound": 3}, "abcde", 2, "workflow.quorum: not set, so a round can count with 2"),
        ({"clientsPerRound": 2, "quorum": 5}, "abcde", 2, "workflow.clientsPerRound"),
        ({"type": "FedBuff", "quorum": 2}, "abcde", 2, "workflow.quorum"),
        ({"type": "Swarm", "quorum": 2}, "abcde", 2, "workflow.quorum"),
        ({"type": "TrimmedMean", "quorum": 5}, "abcde", 3, "workflow.quorum: trimming leaves 3 of 5 updates"),
        ({"type": "Krum", "quorum": 5}, "abcde", 1, "workflow.options.select: Krum averages 1"),
        ({"type": "Krum", "quorum": 5, "options": {"select": 2}}, "abcde", 2, "workflow.options.select"),
        ({"type": "Krum", "quorum": 5, "options": {"select": 9}}, "abcde", 3, "workflow.quorum: trimming leaves 3"),
        ({"type": "Median", "quorum": 5}, "abcde", 1, "workflow.type: Median can return one site's values"),
        ({"type": "Statistics"}, "abcde", 1, "workflow.options.features"),
        ({"type": "Statistics", "rounds": 1}, "abcde", 3, "workflow.quorum"),
        ({"type": "Statistics", "options": RANGED}, "abcde", 3, "workflow.quorum"),
    ],
)
def test_min_sites_refuses_exactly_the_smaller_aggregates(workflow: Any, sites: str, fewest: int, says: str) -> None:
    assert against({"limits": {"exchange": {"minSites": fewest}}}, workflow, sites) == ""
    why = against({"limits": {"exchange": {"minSites": fewest + 1}}}, workflow, sites)
    assert why.startswith(says)
    assert why.endswith(f"expected an aggregate of at least {fewest + 1} sites (limits.exchange.minSites)")


@pytest.mark.parametrize("section", ["limits", "floor"])
def test_required_encryption_and_withheld_metrics_refuse_what_cannot_keep_them(section: str) -> None:
    encrypted, silent = ({section: {"exchange": e}} for e in ({"peerEncryption": "Required"}, {"metrics": "Withhold"}))
    assert refused(encrypted) == {"Cyclic", "CrossSiteEvaluation"}
    assert against(encrypted, {"type": "Cyclic"}).endswith("use PeerCyclic (limits.exchange.peerEncryption)")
    assert refused(silent) == {name for name in TYPES if "CrossSite" in name} | {"Statistics", "Regression"}
    assert against(silent, {"stopWhen": {"metric": "loss", "value": 1}}).startswith("workflow.stopWhen")


def test_with_pins_sites_exchange_messages_only_with_pinned_ones() -> None:
    pinned = {"peers": {"keys": [{"site": site, "fingerprint": PIN} for site in "bbcx"]}}
    assert refused(pinned) == {"Swarm", "Gossip", "Split", "Custom"} | {name for name in TYPES if "Peer" in name}
    assert against(pinned, {"type": "Swarm"}) == "sites: no key is pinned for d, e (peers.keys)"
    assert against(pinned, {"type": "Swarm"}, "abc") == ""


def test_an_impossible_date_counts_as_expired() -> None:
    assert "expired" in decided({"rules": [{**RULE, "validUntil": "2099-02-30T00:00:00Z"}]}).verdict.message
