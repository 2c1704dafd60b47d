"""examples/survival equals lifelines on the pooled rows, or says why it has no result."""

from __future__ import annotations

import importlib
import subprocess
import sys
from functools import partial
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
import yaml
from lifelines import CoxPHFitter, KaplanMeierFitter
from lifelines.datasets import load_lung
from lifelines.statistics import multivariate_logrank_test
from lifelines.utils import median_survival_times

import fedjob
from fedjob import testing
from fedjob.api import Custom
from harness.statistics_jobs import SITES_MAY_DIFFER

pytestmark = pytest.mark.filterwarnings("ignore:::lifelines")

EXAMPLE = Path(__file__).parents[2] / "examples" / "survival"
JOB = yaml.safe_load((EXAMPLE / "job.yaml").read_text())
OPTIONS = JOB["spec"]["workflow"]["customOptions"]
LUNG = load_lung().dropna(subset=["inst", "ph.ecog"]).assign(site=lambda t: t.inst.map("inst-{:.0f}".format))
THREE = LUNG[LUNG.inst.isin([1, 12, 13])]


@pytest.fixture
def run(monkeypatch):
    """A function that runs the example in memory, on the rows of each site."""
    monkeypatch.chdir(EXAMPLE)
    monkeypatch.syspath_prepend(EXAMPLE)
    own = ("analyze", "data", "likelihood", "workflow")
    for name in own:  # other examples have modules of these names
        monkeypatch.delitem(sys.modules, name, raising=False)
    analyze = importlib.import_module("analyze")

    def run(rows, faults=testing.Faults(), load=None, accept=(), **options):
        script = testing.Script(partial(analyze.main, load or (lambda site, _: (rows[rows.site == site], False))))
        workflow = Custom(file="workflow.py", rounds=1, custom_options=OPTIONS | options)
        return testing.run(workflow, None, dict.fromkeys(rows.site, script), faults=faults, accept=accept)

    yield run
    for name in own:
        del sys.modules[name]


def tables(result) -> dict[str, pd.DataFrame]:
    return {each.title: pd.DataFrame(each.columns, each.rows or None) for each in result.history[-1].details.tables}


def assert_cox(found, rows, covariates=OPTIONS["covariates"]):
    tight = {"precision": 1e-15, "r_precision": 0, "step_size": 0.5}  # by default, lifelines stops earlier
    pooled = rows[["time", "status", "site", *covariates]]
    expected = CoxPHFitter().fit(pooled, "time", "status", strata="site", fit_options=tight).summary
    expected = expected[["coef", "se(coef)", "exp(coef)", "exp(coef) lower 95%", "exp(coef) upper 95%", "p"]]
    np.testing.assert_allclose(found["Cox model"], expected, rtol=1e-6, atol=0)


def assert_curves(found, rows, interval):
    for sex, own in rows.groupby("sex"):
        curve = found[f"Kaplan-Meier, sex = {sex}"]
        expected = KaplanMeierFitter().fit(-(-own.time // interval) * interval if interval else own.time, own.status)
        table = expected.event_table.query("removed > 0")[["at_risk", "observed", "censored"]]
        table = table.join(expected.survival_function_).join(expected.confidence_interval_).reset_index()
        np.testing.assert_allclose(curve, table, rtol=0, atol=1e-9)
    assert_medians_and_log_rank(found, rows, interval, "sex")


def assert_medians_and_log_rank(found, rows, interval, group):
    rows = rows.assign(time=-(-rows.time // interval) * interval if interval else rows.time)
    for level, own in rows.groupby(group):
        fitted = KaplanMeierFitter().fit(own.time, own.status)
        limits = median_survival_times(fitted.confidence_interval_).iloc[0]
        median = median_survival_times(fitted.survival_function_.round(12))  # lifelines has 0.5 + 2e-16 for 1/2
        expected = [len(own), own.status.sum(), median, *limits]
        assert found["Median survival"].loc[f"{group} = {level:g}"].tolist() == expected
    test = multivariate_logrank_test(rows.time, rows[group], rows.status)
    expected = [test.test_statistic, test.degrees_of_freedom, test.p_value]
    np.testing.assert_allclose(found["Log-rank test"].loc[group], expected, rtol=1e-9)


@pytest.mark.sample(1)
@pytest.mark.parametrize("interval", [0, 30])
def test_all_institutions_give_the_results_of_the_pooled_rows(run, interval):
    result = run(LUNG, interval=interval, min_patients=2)
    assert_cox(tables(result), LUNG)
    assert_curves(tables(result), LUNG, interval)
    assert not result.history[-1].details.comparison.differences
    assert result.params["coefficients"].tolist() == tables(result)["Cox model"].coef.tolist()


def test_many_ties_times_of_zero_and_a_site_without_events(run):
    rows = THREE.assign(time=THREE.time // 200, status=THREE.status.where(THREE.inst != 13, 0))
    result = run(rows, interval=1)
    assert_cox(tables(result), rows)
    assert_curves(tables(result), rows, 1)
    assert [(each.reason, each.message.split()[-1]) for each in result.warnings] == [("NoEvents", "inst-13")]


@pytest.mark.parametrize("levels", [3, 4])
def test_several_groups_of_which_one_has_no_median_and_one_no_patients(run, levels):
    rows = THREE.assign(arm=THREE.age % levels)
    rows = rows.assign(status=rows.status.where(rows.arm != 0, 0))
    found = tables(run(rows, group="arm", levels=list(range(levels + 1))))
    assert_medians_and_log_rank(found, rows, 30, "arm")
    assert found["Median survival"]["median"]["arm = 0"] == np.inf


def test_a_curve_that_is_exactly_one_half_has_its_median_there(run):
    rows = THREE[:24].assign(site="all", time=range(1, 25), status=1)
    result = run(rows, interval=0, group=None, levels=[], covariates=["age"])
    assert tables(result)["Median survival"]["median"].tolist() == [12]
    assert "Log-rank test" not in tables(result)


def test_a_group_that_is_censored_before_the_first_event_is_not_compared(run):
    early = THREE[:4].assign(sex=3, time=1, status=0)
    found = tables(run(pd.concat([THREE, early]), interval=0, levels=[3, 1, 2]))
    assert_medians_and_log_rank(found, THREE, 0, "sex")
    alone = run(pd.concat([THREE.assign(sex=1), early]), interval=0, levels=[1, 3], covariates=["age"])
    assert "NoLogRankTest" in [each.reason for each in alone.warnings]


def test_a_rare_strong_covariate_on_which_a_whole_newton_step_overshoots(run):
    rows = LUNG.assign(site="all", rare=LUNG.time.rank(method="first").isin([1, 2, 9]) * 1.0)
    assert_cox(tables(run(rows, covariates=["age", "rare"])), rows, ["age", "rare"])


def test_units_offsets_codes_and_the_order_of_columns_change_nothing(run):
    rows = THREE.assign(age=THREE.age * 1e9 + 1e15, status=THREE.status + 1, time=THREE.time / 100)
    rows = rows.assign(arm=rows.sex.map({1: "m", 2: "f "})).iloc[::-1, ::-1]
    found = tables(run(rows, event_value=2, censored_value=1, interval=0.3, group="arm", levels=["m", "f"]))
    plain = tables(run(THREE))
    np.testing.assert_allclose(found["Cox model"].iloc[:, :2].mul([1e9, 1, 1], axis=0), plain["Cox model"].iloc[:, :2])
    np.testing.assert_allclose(found["Kaplan-Meier, arm = f"].eval("time = time * 100"), plain["Kaplan-Meier, sex = 2"])


@pytest.mark.parametrize(
    ("column", "factor", "kind"),
    [("time", 1 / 30.4, "Smaller"), ("time", 1 / 365, "Smaller"), ("time", 24, "Larger"), ("age", 365, "Wider")],
)
def test_a_site_with_another_unit_is_named(run, column, factor, kind):
    result = run(
        THREE.assign(**{column: THREE[column] * np.where(THREE.inst == 12, factor, 1)}), accept=SITES_MAY_DIFFER
    )
    (found,) = result.history[-1].details.comparison.differences
    assert (found.column, found.kind, found.sites) == (column, kind, ("inst-12",))
    assert found.distorts == (column == "time")


def test_a_reversed_covariate_is_named(run):
    random = np.random.default_rng(0)
    rows = pd.DataFrame({"site": np.repeat(list("abc"), 200), "sex": random.integers(1, 3, 600), "status": 1})
    rows["time"] = random.exponential(np.where((rows.sex == 1) == (rows.site == "b"), 900, 300))
    (found,) = run(rows, covariates=["sex"]).history[-1].details.comparison.differences
    assert (found.column, found.kind, found.sites) == ("sex", "Reversed", ("b",))


@pytest.mark.parametrize(("censoring", "column"), [(0, "status or age"), (-1.8, "status")])
def test_reversed_event_codes_are_not_blamed_on_a_covariate(run, censoring, column):
    random = np.random.default_rng(0)
    rows = pd.DataFrame({"site": np.repeat(list("abc"), 400), "sex": 1, "age": random.normal(60, 10, 1200)})
    risk = (rows.age - 60) / 20
    death, leaving = random.exponential(500 * np.exp(-risk)), random.exponential(500 * np.exp(risk + censoring))
    rows = rows.assign(time=np.minimum(death, leaving), status=1 * ((death < leaving) != (rows.site == "b")))
    (found,) = run(rows, covariates=["age"]).history[-1].details.comparison.differences
    assert (found.column, found.kind, found.sites) == (column, "Reversed", ("b",))
    assert found.message.startswith("'status' ")


def test_likely_mistakes_are_warned_of(run):
    rows = THREE.assign(age=THREE.age.mask((THREE.inst == 1) & (THREE.age > 70)), time=THREE.time / 365)
    rows = rows.assign(status=rows.status.where(rows.inst != 12, 1))
    result = run(rows)
    assert {each.reason for each in result.warnings} == {"IncompleteRows", "NoCensoring", "CoarseCurves"}
    assert tables(result)["Patients"].incomplete.tolist() == [rows.age.isna().sum(), 0, 0]
    assert_cox(tables(result), rows.dropna(subset="age"))


@pytest.mark.sample(3)
@pytest.mark.parametrize(
    ("change", "message"),
    [
        (lambda t: t.rename(columns={"age": "Age"}), "no column age"),
        (lambda t: t.assign(age=np.nan), "age has no values"),
        (lambda t: t.assign(status=t.status + 1), "status has values other than 0, 1"),
        (lambda t: t.assign(sex=t.sex - 1), "sex has values other than 1, 2"),
        (lambda t: t.assign(time=t.time - 100), "time has negative times"),
        (lambda t: t.assign(time=pd.Timestamp("2020-01-01")), "time has text, dates or infinite"),
        (lambda t: t.assign(age="secret"), "age has text"),
        (lambda t: t.assign(age=np.inf), "age has text, dates or infinite"),
        (lambda t: t.head(9), "fewer than 10 complete rows"),
    ],
)
def test_a_wrong_table_names_site_and_column(run, change, message):
    def load(site, _):
        own = THREE[THREE.site == site]
        return change(own) if site == "inst-12" else own, False

    with pytest.raises(fedjob.JobFailed, match=f"inst-12.*{message}") as failed:
        run(THREE, load=load)
    assert "secret" not in str(failed.value)


@pytest.mark.sample(2)
@pytest.mark.parametrize(
    ("z", "reason", "names"),
    [
        (0.1, "ConstantCovariate", "z:"),
        (THREE.inst / 7, "ConstantCovariate", "z:"),
        (THREE.age * 12.1 + THREE.inst, "Collinear", "age, z are"),
        (THREE.status, "Separation", "z:"),
        (-THREE.time, "Separation", "z:"),
        (THREE.time == THREE.time.min(), "Separation", "z:"),
    ],
)
def test_a_model_without_an_estimate_names_its_covariates(run, z, reason, names):
    with pytest.raises(fedjob.JobFailed, match=names) as failed:
        run(THREE.assign(z=z), covariates=["age", "sex", "z"])
    assert failed.value.reason == reason


def test_no_result_without_convergence_events_or_each_sites_own_data(run):
    with pytest.raises(fedjob.JobFailed, match="not converged in 2 steps"):
        run(THREE, max_steps=2)
    with pytest.raises(fedjob.JobFailed, match="no site has an event"):
        run(THREE.assign(status=0))
    with pytest.raises(fedjob.JobFailed, match="inst-1 has no data set"):
        run(THREE, load=lambda site, _: (THREE[THREE.site == site], site == "inst-1"))


@pytest.mark.nightly
def test_a_killed_server_ends_with_the_same_results(run):
    calm = run(THREE)
    for step in range(1, calm.calls):
        killed = run(THREE, testing.Faults(kill_before=frozenset({step})))
        assert (killed.file, killed.history[-1].details) == (calm.file, calm.history[-1].details)


@pytest.mark.nightly
def test_a_site_lost_between_steps_is_awaited_and_must_return_with_its_rows(run):
    calm, starts = run(THREE), []
    crash = testing.Faults(crashes={calm.calls // 2: testing.Crash("inst-12", keeps_files=False)})
    assert run(THREE, crash).file == calm.file

    def load(site, _):
        starts.append(site)
        return THREE[THREE.site == site][starts.count(site) :], False

    with pytest.raises(fedjob.JobFailed, match="rows or options of inst-12 have changed"):
        run(THREE, crash, load)
    with pytest.raises(fedjob.JobFailed, match="inst-12") as failed:
        run(THREE, testing.Faults(crashes={calm.calls // 2: testing.Crash("inst-12", away_seconds=1e6)}))
    assert failed.value.reason == "QuorumNotMet"


def test_own_tables_are_checked_against_the_schema(run, tmp_path, monkeypatch):
    monkeypatch.setenv("FEDJOB_DATA", str(path := tmp_path / "own.csv"))
    load = importlib.import_module("data").load
    rows = LUNG.assign(site="all")
    rows.to_csv(path)
    assert_cox(tables(run(rows, load=load)), rows)
    rows.assign(age=[-999, *rows.age[1:]]).to_csv(path)
    with pytest.raises(fedjob.JobFailed, match='column "age" violates minimum'):
        run(rows, load=load)


@pytest.mark.nightly
def test_the_job_as_it_is_and_its_picture(tmp_path):
    done = fedjob.run(EXAMPLE / "job.yaml", runs=tmp_path)
    rows = LUNG[LUNG.site.isin([site["name"] for site in JOB["spec"]["sites"]])]
    assert_cox(done.tables, rows)
    assert_curves(done.tables, rows, 30)
    subprocess.run([sys.executable, EXAMPLE / "plot.py", done.folder, tmp_path / "plot.png"], check=True)
    assert (tmp_path / "plot.png").stat().st_size > 10_000


@pytest.mark.nightly
def test_own_tables_as_spreadsheets_save_them(tmp_path):
    files = {site: tmp_path / f"{site}.csv" for site in ("inst-1", "inst-12", "inst-13")}
    rows = THREE.assign(
        age=THREE.age + 0.5, arm=THREE.sex.map({1: "m", 2: "f"}), crp=THREE.age.where(THREE.age > 50, "<5")
    )
    for (site, path), style in zip(files.items(), ({}, {"sep": ";", "decimal": ","}, {"sep": "\t"}), strict=True):
        rows[rows.site == site].to_csv(path, index=False, encoding="utf-8-sig", **style)
    sites = [{"name": site, "data": site} for site in files]
    changes = {"sites": sites, "workflow.customOptions.group": "arm", "workflow.customOptions.levels": ["m", "f"]}
    changes["workflow.customOptions.schema_file"] = None
    assert_cox(fedjob.run(EXAMPLE / "job.yaml", set=changes, data=files, runs=tmp_path / "runs").tables, rows)
