"""Regression on the NCCTG lung study: the guide as written, and all 18 institutions under masks."""

import os
import re
import subprocess
import sys
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
import yaml

from fedjob.testing import Faults
from harness.masking import MASKS
from harness.regression import assert_pooled, run, table_of

GUIDE = Path(__file__).parents[2] / "docs/guides/data-scientist/workflows/regression.md"
PREDICTORS = ["age", "sex", "ph.ecog"]
pytestmark = pytest.mark.nightly


@pytest.fixture
def lung():
    from lifelines.datasets import load_lung

    return load_lung()[["inst", "time", "status", *PREDICTORS]]


def assert_cox(found, rows, **more):
    from lifelines import CoxPHFitter

    # lifelines' robust errors ignore that a row is still at risk on the day of its censoring. The model stays the same.
    rows = rows.assign(time=rows.time + (1 - rows.status) / 2).dropna()
    precise = {"precision": 1e-15, "r_precision": 0}
    expected = CoxPHFitter().fit(rows, "time", "status", strata="inst", fit_options=precise, **more)
    np.testing.assert_allclose(found["coefficient"], expected.params_, rtol=1e-6)
    np.testing.assert_allclose(found["std. error"], expected.standard_errors_, rtol=1e-6)


@pytest.mark.parametrize("errors", ["Model", "Robust"])
@pytest.mark.parametrize("model", [{"family": "Logistic"}, {"family": "Cox", "time": "time"}], ids=["Logistic", "Cox"])
def test_every_institution_takes_part_also_if_the_server_is_killed(lung, model, errors):
    tables = {f"inst-{number:.0f}": rows for number, rows in lung.groupby("inst")}
    predictors = [{"name": name} for name in PREDICTORS]
    options = {**model, "outcome": "status", "predictors": predictors, "standardErrors": errors, "thresholds": "Pooled"}
    calm = run(tables, options, privacy=MASKS)
    estimates = calm.history[0].details.estimates
    assert (len(estimates.sites), estimates.rows, estimates.events, calm.warnings) == (18, 226, 163, ())
    if "time" in model:
        assert_cox(table_of(calm.history).columns, lung, robust=errors == "Robust")
    else:
        assert_pooled(table_of(calm.history), tables, options)

    faults = Faults(kill_before=frozenset({calm.calls // 3, calm.calls - 5}))
    assert run(tables, options, privacy=MASKS, faults=faults).history[0].details == calm.history[0].details


def read_blocks(language):
    return re.findall(rf"(?s)```{language}\n(.*?)```", GUIDE.read_text())


def test_the_guide_runs_as_written(lung, tmp_path):
    from formulaic import model_matrix

    def execute(commands):
        path = {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
        done = subprocess.run(
            ["sh", "-ec", commands], cwd=tmp_path, env=os.environ | path, capture_output=True, text=True
        )
        assert done.returncode == 0, done.stdout + done.stderr
        assert "warning" not in done.stdout + done.stderr
        return " ".join(done.stdout.split())

    prepare, script, splines = read_blocks("python")
    [job] = read_blocks("yaml")
    for name, text in {"prepare.py": prepare, "regress.py": script, "job.yaml": job}.items():
        (tmp_path / name).write_text(text)
    first, _, _ = map(execute, read_blocks("sh"))
    assert " ".join(read_blocks("text")[0].split()) in first
    rows = lung.assign(inst=lung.inst % 3).dropna()
    for folder in ("mortality-01", "mortality-02"):
        assert_cox(pd.read_csv(tmp_path / "runs" / folder / "tables.csv"), rows)

    document = yaml.safe_load(job)
    del document["spec"]["workflow"]["options"]["predictors"]
    document["spec"]["workflow"]["options"]["scriptTerms"] = True
    (tmp_path / "job.yaml").write_text(yaml.safe_dump(document))
    (tmp_path / "regress.py").write_text(script.replace("fedjob.fit_regression(table)\n", splines))
    execute(read_blocks("sh")[0])
    terms = model_matrix("bs(age, knots=[62], degree=2, lower_bound=18, upper_bound=100) + `ph.ecog` * C(sex)", rows)
    expanded = rows.drop(columns=PREDICTORS).join(terms.drop(columns="Intercept"))
    assert_cox(pd.read_csv(tmp_path / "runs/mortality-03/tables.csv"), expanded)
