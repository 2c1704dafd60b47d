"""The rules between a job's privacy, its workflow and its sites."""

from __future__ import annotations

from itertools import combinations
from typing import Any

import pytest

from fedjob.api import FedAvg, JobSpec, Privacy
from fedjob.api.v1alpha1.privacy import collusion
from fedjob.jobfile import JobFileError, validate

MASKS = {"secureAggregation": "Masks"}
SITE, RECORD = ({"differential": {"unit": unit, "epsilon": 3}} for unit in ("Site", "Record"))
INITIAL = {"initial": {"object": "a:b"}}


def spec(privacy: dict[str, Any], sites: Any = 5, model: Any = INITIAL, server: Any = None, **workflow: Any) -> JobSpec:
    """Return a valid job's spec. sites: their number, or the examples of each."""
    counts = [None] * sites if isinstance(sites, int) else sites
    entries = [{"name": f"s{at}"} | ({"examples": count} if count else {}) for at, count in enumerate(counts)]
    fields = {"trainer": {"command": ["train"]}, "workflow": {"rounds": 2, **workflow}, "server": server or {}}
    head = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "a"}}
    return validate({**head, "spec": {**fields, "privacy": privacy, "sites": entries, "model": model}}).spec


@pytest.mark.security
def test_c_colluders_among_n_need_2t_above_n_plus_c_and_c_plus_2_sites() -> None:
    for n in range(3, 33):
        for c in range(n - 1):
            _, t, least = collusion(Privacy(secure_aggregation="Masks", colluding_sites=c), FedAvg(rounds=1), n)
            assert 2 * t > n + c >= 2 * (t - 1)
            assert n >= least == max(3, c + 2, t)
            if n <= 6:  # any two groups that could each open a sum share a site that does not collude
                assert all(len({*a} & {*b}) > c for a, b in combinations(combinations(range(n), t), 2))


@pytest.mark.parametrize(
    ("sites", "workflow", "colluding", "quorum"),
    [(3, {}, 1, 3), (5, {}, 1, 4), (5, {"quorum": 4}, 1, 4), (5, {"quorum": 3}, 0, 3), (40, {"clientsPerRound": 9, "rounds": 1}, 1, 6)],
)  # fmt: skip
def test_masks_withstand_one_colluder_unless_the_quorum_is_too_low(
    sites: int, workflow: Any, colluding: int, quorum: int
) -> None:
    job = spec(MASKS, sites, **workflow)
    assert (collusion(job.privacy, job.workflow, sites).colluding_sites, job.effective_quorum) == (colluding, quorum)


@pytest.mark.parametrize(
    ("field", "privacy", "more"),
    [
        ("privacy.colludingSites", {"colludingSites": 1}, {}),
        ("privacy.colludingSites", {**MASKS, "colludingSites": 4}, {}),
        ("workflow.quorum", {**MASKS, "colludingSites": 1}, {"quorum": 3}),
        ("workflow.quorum", MASKS, {"sites": 6, "quorum": 3}),
        ("workflow.close", MASKS, {"sites": 3, "close": "Quorum"}),
        ("workflow.clientsPerRound", MASKS, {"clientsPerRound": 2}),
        ("sites", MASKS, {"sites": 2}),
        ("sites", MASKS, {"sites": 33}),
        ("privacy.secureAggregation", MASKS, {"type": "Median"}),
        ("privacy.secureAggregation", MASKS, {"type": "FedProx", "options": {"drift": True}}),
        ("model.exchange.params", MASKS, {"model": {"exchange": {"params": "Int8Diff"}}}),
        ("server.aggregators", MASKS, {"server": {"aggregators": 1}}),
        ("privacy.differential", SITE, {"type": "SCAFFOLD"}),
        ("privacy.differential.batchSize", {"differential": {**SITE["differential"], "batchSize": 8}}, {}),
        ("model.initial", SITE, {"model": {}}),
        ("privacy.metrics", SITE, {"stopWhen": {"metric": "loss", "value": 1}}),
        ("privacy.metrics", SITE, {"model": {**INITIAL, "best": {"metric": "loss", "goal": "Minimize"}}}),
        ("sites[0].examples", RECORD, {"sites": 1}),
        ("sites[1].examples", SITE, {"sites": [9, None]}),
        ("sites[1].examples", MASKS, {"sites": [None, 9, 9]}),
    ],
)
def test_a_broken_rule_names_its_field(field: str, privacy: Any, more: Any) -> None:
    with pytest.raises(JobFileError) as refused:
        spec(privacy, **more)
    assert f"spec.{field}:" in str(refused.value)


def test_the_jobs_at_the_edges_of_the_rules_are_valid() -> None:
    assert spec({**MASKS, "colludingSites": 3, "peerEncryption": "Required"}).effective_quorum == 5
    assert spec(MASKS | RECORD, [9] * 32).privacy.withholds_metrics
    assert not spec({**SITE, "metrics": "Send"}, stopWhen={"metric": "loss", "value": 1}).privacy.withholds_metrics
