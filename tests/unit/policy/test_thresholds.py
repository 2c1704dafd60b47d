"""Thresholds for small groups: what a site accepts, and what its approver reads."""

import pytest

from harness.approvals import reviewed, stored_job
from harness.policies import RULE, decided

pytestmark = pytest.mark.security
OPTIONS = {
    "Statistics": {"features": [{"name": "x"}]},
    "Regression": {"family": "Linear", "outcome": "y", "predictors": [{"name": "x", "categories": [0, 1]}]},
}
MASKS = {"secureAggregation": "Masks"}
ALLOW = {"exchange": {"pooledThresholds": "Allow"}}
FORBID = {"exchange": {"pooledThresholds": "Forbid"}}
each_workflow = pytest.mark.parametrize("kind", OPTIONS)


def describe(kind, **options):
    return {"type": kind, "rounds": 1, "options": OPTIONS[kind] | options}


def explain_refusal(policy, workflow, privacy=MASKS, **spec):
    rules = [{**RULE, "workflows": [*OPTIONS, "FedAvg"]}]
    verdict = decided({"rules": rules, **policy}, workflow=workflow, privacy=privacy, **spec).verdict
    return "" if verdict.status == "True" else verdict.message


@each_workflow
def test_pooling_needs_consent_that_no_section_contradicts(kind):
    pooled = describe(kind, thresholds="Pooled")
    for policy in ({"limits": ALLOW}, {"floor": ALLOW}, {"limits": ALLOW, "floor": {}}):
        assert not explain_refusal(policy, pooled)
    for policy in ({}, {"limits": FORBID, "floor": ALLOW}):
        assert "(limits.exchange.pooledThresholds)" in explain_refusal(policy, pooled)
    assert "(limits.exchange.pooledThresholds)" in explain_refusal({"limits": ALLOW, "floor": FORBID}, pooled)


@each_workflow
def test_a_site_pools_only_under_the_masks_of_three_sites_whatever_the_hub_says(kind):
    policy = {"limits": ALLOW}
    pooled = describe(kind, thresholds="Pooled")
    assert "privacy.secureAggregation: expected Masks" in explain_refusal(policy, pooled, privacy={})
    assert "at least 3 sites" in explain_refusal(policy, pooled, sites=["a", "b"])
    assert "each name once" in explain_refusal(policy, pooled, sites=["a", "b", "b"])
    assert "workflow.quorum: expected 5" in explain_refusal(policy, {**pooled, "quorum": 4})


def test_only_statistics_must_pool_under_masks():
    assert "thresholds: expected Pooled" in explain_refusal({}, describe("Statistics"))
    assert not explain_refusal({}, describe("Regression"))


@each_workflow
@pytest.mark.parametrize("section", ["limits", "floor"])
def test_a_low_threshold_is_refused_with_the_value_to_set(kind, section):
    policy = {section: {"exchange": {"minCount": 11}}}
    assert "set it to 11 or more (limits.exchange.minCount)" in explain_refusal(policy, describe(kind), {})
    assert not explain_refusal(policy, describe(kind, minCount=11), {})
    assert not explain_refusal(policy, {"rounds": 1})


@each_workflow
def test_the_approver_reads_the_threshold_and_where_it_applies(kind):
    def read_statement(privacy, **options):
        job = stored_job(workflow=describe(kind, **options), privacy=privacy)
        return next(each.text for each in reviewed(job).outbound.statements if each.subject == "Small groups")

    assert "fewer than 7 records of its own" in read_statement({}, minCount=7)
    assert "this site suppresses nothing" in read_statement(MASKS, thresholds="Pooled")


def test_a_regression_without_rounds_and_quotes_has_the_digest_of_one_with_them():
    job = stored_job(workflow={"type": "Regression", "options": OPTIONS["Regression"]})
    assert job.digest == "1ebcdc6d309051aab42640795abaaacfc4b9d3076614577297ba9e6706406de3"  # as in 0.4.0
