"""Pooled evaluation with real processes, up to the report."""

import shutil

import numpy as np
import pytest
from sklearn.metrics import roc_auc_score

from fedjob.results.report.page import render
from fedjob.results.report.summary import read_outcome
from harness import scored_study as study

# It ends with its last send, although the server has yet to ask for masked counts.
SCRIPT = """
import numpy as np
import fedjob

fedjob.init({"w": np.zeros(1)})
y, p = np.load("rows.npy")[:, "abc".index(fedjob.get_site_name())::3]
for _ in range(2):
    received = fedjob.receive()
    fedjob.add_scores(y, p)
    fedjob.send(fedjob.FLModel(params=dict(w=received.params["w"] + 1)))
"""


@pytest.mark.parametrize(
    "spec",
    [
        {"privacy": {"secureAggregation": "Masks"}},
        pytest.param({"server": {"aggregators": 2}}, marks=pytest.mark.nightly),
    ],
)
def test_the_report_has_the_curves_of_all_rows(new_job, spec):
    job = new_job(SCRIPT, "abc", workflow={"rounds": 1, "options": {"evaluate": True}}, **spec)
    chance, p = np.random.default_rng(0).random((2, 900))
    np.save(job / "rows.npy", [y := chance < p, p])
    started = job.start()
    assert started.wait() == 0, started.story()
    assert [each.metrics["auc"] for each in started.history] == pytest.approx([roc_auc_score(y, p)] * 2, abs=1e-4)
    page = render(read_outcome(started.folder))
    assert "Pooled over 3 sites: final model" in page
    assert f'<td class="number">900</td><td class="number">{y.sum()}</td>' in page
    assert "Scores of the final model. All metrics: pooled over the rows of all sites." in page
    assert "from only some of the sites" not in page


@pytest.mark.nightly
@pytest.mark.parametrize("spec", [{}, pytest.param({"server": {"aggregators": 2}}, marks=pytest.mark.nightly)])
def test_sums_that_exceed_a_message_reach_the_server(new_job, spec):
    script = "import scored_study\n\nscored_study.main(rows=16_000)\n"
    job = new_job(script, "abc", workflow={"rounds": 1, "options": {"evaluate": True}}, **spec)
    shutil.copy(study.__file__, job / "scored_study.py")
    started = job.start()
    assert started.wait() == 0, started.story()
    for record in started.history:
        study.assert_pooled(record.metrics, study.join(study.draw(site, 16_000) for site in "abc"))
    assert started.history[-1].sites["a"].bytes_up > 100_000
