"""Regression jobs in memory, and the same models from statsmodels."""

from functools import partial

import numpy as np
import pandas as pd
import pytest

import fedjob
from fedjob import testing
from fedjob.api import Regression
from fedjob.errors import JobFailed

SMOKING = {"name": "smoking", "categories": ["never", "former", "current"]}
PREDICTORS = [{"name": "age"}, {"name": "year"}, SMOKING]


def patients(family, seed=0, rows=150):
    """Return a site's table. Its years are far from 0, and some rows lack a value."""
    random = np.random.default_rng(seed)
    smoking = random.choice(SMOKING["categories"], rows)
    age = random.normal(60 + seed % 7, 10, rows)
    years = random.uniform(0.5, 5, rows)
    risk = (age - 60) / 15 + 0.6 * (smoking == "current") + seed % 3 / 4
    outcome = {
        "Linear": 120 + 8 * risk + random.normal(0, 5, rows),
        "Logistic": risk + random.logistic(size=rows) > 0,
        "Poisson": random.poisson(years * np.exp(risk / 2)),
        "Cox": np.arange(rows) % 4 > 0,
    }[family]
    table = pd.DataFrame({"y": outcome, "age": age, "year": random.integers(2015, 2026, rows), "smoking": smoking})
    table.loc[:2, "age"] = np.nan
    table.loc[2:3, "smoking"] = None
    months = np.ceil(random.exponential(12 * np.exp(-risk)))  # with many ties
    return table.assign(years=years, months=months, w=random.uniform(0.3, 4, rows), shift=random.normal(1, 0.3, rows))


def hospitals(family, seed=0, names="abc"):
    return {site: patients(family, 10 * seed + at, 100 + 50 * at) for at, site in enumerate(names)}


def describe_model(family, **more):
    """Return the options of a job."""
    time = {"Poisson": {"exposure": "years"}, "Cox": {"time": "months"}}.get(family, {})
    return {"family": family, "outcome": "y", "predictors": PREDICTORS, **time, **more}


def run(tables, options, *, workflow=None, terms=None, **more):
    """Return the result of a job. tables: by site; or a function that each process of the site calls."""

    def main(site):
        table = tables[site]
        try:
            fedjob.fit_regression(table() if callable(table) else table, terms=terms)
        except ValueError:
            return

    regression = Regression(rounds=1, options=options, **(workflow or {}))
    return testing.run(regression, None, {site: testing.Script(partial(main, site)) for site in tables}, **more)


def fail(tables, options, **more):
    """Return why a job fails."""
    with pytest.raises(JobFailed) as caught:
        run(tables, options, **more)
    return f"{caught.value.reason}: {caught.value.message}"


def table_of(history):
    [table] = history[0].details.tables
    return table


def fit_pooled(tables, options):
    """Return statsmodels' fit to the rows of all sites."""
    from statsmodels.duration.hazard_regression import PHReg
    from statsmodels.genmod import families
    from statsmodels.genmod.generalized_linear_model import GLM
    from statsmodels.regression.linear_model import WLS

    names = [options["outcome"], *(each["name"] for each in options["predictors"])]
    rows = pd.concat([table.assign(site=site) for site, table in tables.items()], ignore_index=True)
    rows = rows.dropna(subset=names)
    design = {"(intercept)": np.ones(len(rows))}
    for predictor in options["predictors"]:
        name = predictor["name"]
        if "categories" in predictor:
            design |= {f"{name}={each}": rows[name].astype(str) == each for each in predictor["categories"][1:]}
        else:
            design[name] = rows[name]
    if options.get("siteEffects"):
        design |= {f"(site {site})": rows["site"] == site for site in sorted(tables)[1:]}
    x, y = pd.DataFrame(design, index=rows.index).astype(float), rows[options["outcome"]].astype(float)
    weights = rows[options["weights"]] if "weights" in options else np.ones(len(rows))
    offset = rows[options["offset"]].to_numpy() if "offset" in options else np.zeros(len(rows))
    is_robust = options.get("standardErrors", "Robust" if "weights" in options else "Model") == "Robust"
    errors = "HC0" if is_robust else "nonrobust"
    if options["family"] == "Cox":
        x = x.drop(columns="(intercept)")
        return PHReg(rows[options["time"]], x - x.mean(), y, strata=rows["site"], offset=offset, ties="efron").fit()
    if options["family"] == "Linear":
        return WLS(y - offset, x, weights).fit(cov_type=errors)
    family = families.Binomial() if options["family"] == "Logistic" else families.Poisson()
    exposure = rows[options["exposure"]] if "exposure" in options else None
    model = GLM(y, x, family, exposure=exposure, offset=offset, var_weights=weights)
    return model.fit(model.fit(tol=1e-12).params, tol=1e-12, cov_type=errors)  # its errors lag by one iteration


def assert_pooled(table, tables, options):
    """Assert that a table has the results of statsmodels, within 1e-6 both absolutely and relatively."""
    expected = fit_pooled(tables, options)
    assert list(table.rows) == expected.model.exog_names
    low, high = np.asarray(expected.conf_int(1 - options.get("confidence", 0.95))).T
    columns = {"coefficient": expected.params, "std. error": expected.bse, "lower": low, "upper": high}
    for name, values in columns.items():
        np.testing.assert_allclose(table.columns[name], values, rtol=0, atol=1e-6, err_msg=name)
        np.testing.assert_allclose(table.columns[name], values, rtol=1e-6, err_msg=name)
    np.testing.assert_allclose(table.columns["p"], expected.pvalues, rtol=1e-5, atol=1e-300)
    assert table.note.startswith(f"{len(expected.model.endog):,} rows")
