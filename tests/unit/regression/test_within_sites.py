"""The estimate within sites is statsmodels' with site effects, and never fails the job."""

import math

import numpy as np
import pytest

from fedjob.tabular.regression.site.participant import Participant
from fedjob.testing import Faults
from harness.masking import MASKS
from harness.regression import PREDICTORS, assert_pooled, describe_model, fit_pooled, hospitals, run, table_of


def assert_within(result, tables, options):
    expected = fit_pooled(tables, options | {"siteEffects": True})
    transform = np.asarray if options["family"] == "Linear" else np.exp
    effects = result.history[0].details.estimates.within_sites
    found = {each.term: each for each in effects if each.p is not None}
    assert list(found) == [term for term in expected.params.index if not term.startswith("(")]
    for term, each in found.items():
        numbers = transform([expected.params[term], *expected.conf_int().loc[term]])
        np.testing.assert_allclose([each.value, each.low, each.high], numbers, rtol=1e-6)
        assert each.p == pytest.approx(expected.pvalues[term], rel=1e-5, abs=1e-300)
    assert result.warnings == ()


@pytest.mark.parametrize("family", ["Linear", "Logistic", "Poisson"])
@pytest.mark.parametrize(
    "more",
    [
        {},
        pytest.param({"standardErrors": "Robust"}, marks=pytest.mark.integration),
        pytest.param({"weights": "w", "offset": "shift"}, marks=pytest.mark.integration),
        pytest.param({"weights": "w", "standardErrors": "Model"}, marks=pytest.mark.integration),
    ],
    ids=["plain", "robust", "weights and offset", "weights of the model"],
)
def test_both_estimates_are_those_of_statsmodels(family, more):
    tables, options = hospitals(family), describe_model(family, **more)
    result = run(tables, options)
    assert_pooled(table_of(result.history), tables, options)
    assert_within(result, tables, options)


def test_a_term_that_is_constant_within_sites_and_a_site_without_events_leave_the_other_estimates():
    tables = hospitals("Logistic", names="abcd")
    tables = {site: table.assign(urban=site in "bd") for site, table in tables.items()}
    tables["a"] = tables["a"].assign(y=0)
    result = run(tables, describe_model("Logistic", predictors=[*PREDICTORS, {"name": "urban"}]))
    assert_within(result, {site: tables[site] for site in "bcd"}, describe_model("Logistic"))
    assert math.isnan(result.history[0].details.estimates.within_sites[-1].value)


def add_rare_cell(site, table):
    """Give a category one event at the sites where it varies, and many at site c, where everyone has it."""
    chosen = [*table.index[~table.y][-10:], *table.index[table.y][-1 : None if site == "a" else 0]]
    return table.assign(x=table.index.isin(chosen) | (site == "c"))


@pytest.mark.integration
@pytest.mark.parametrize(
    ("change", "said"),
    [
        (lambda site, t: t.assign(x=t.year + (site == "a")), "a term follows from the others"),
        (lambda site, t: t.assign(x=t.y + 2 * (site == "b") + t.w / 10), "predicted perfectly"),
        (lambda site, t: t.assign(x=(t.w > 2) & (site == "a")), "varies at only one site"),
        (lambda site, t: t.assign(x=t.w, y=t.y & (site == "a")), "varies at too few sites"),
        (add_rare_cell, "could disclose fewer than 3 rows"),
    ],
    ids=["collinear", "separated", "one site", "one site with events", "small cell"],
)
def test_the_result_says_why_it_has_no_estimate_within_sites(change, said):
    tables = {site: change(site, table) for site, table in hospitals("Logistic").items()}
    options = describe_model("Logistic", predictors=[*PREDICTORS, {"name": "x"}])
    result = run(tables, options)
    estimates = result.history[0].details.estimates
    assert (estimates.within_sites, result.warnings) == ((), ())
    assert said in estimates.note
    assert_pooled(table_of(result.history), tables, options)


@pytest.mark.security
@pytest.mark.parametrize(("more", "said"), [({"privacy": MASKS}, "secure aggregation"), ({}, "maxIterations")])
def test_a_site_sends_no_more_than_its_job_allows(more, said, monkeypatch):
    def respond(site, task, request, real=Participant.respond):
        asked.append((site.config.site, request.iteration))
        return real(site, task, request)

    asked = []
    monkeypatch.setattr(Participant, "respond", respond)
    result = run(hospitals("Linear"), describe_model("Linear", maxIterations=2), **more)
    assert [iteration for site, iteration in asked if site == "a" and iteration] == [1, 2]
    assert said in result.history[0].details.estimates.note


@pytest.mark.integration
def test_a_server_that_is_killed_between_two_sites_changes_nothing():
    tables, options = hospitals("Logistic"), describe_model("Logistic")
    calm = run(tables, options)
    again = run(tables, options, faults=Faults(kill_before=frozenset({calm.calls - 6})))
    assert again.history[0].details == calm.history[0].details
    assert again.history[0].contributors == ("a", "b", "c")
