"""The templates pool their scores, and score all rows at a site that only evaluates."""

from __future__ import annotations

import runpy
import sys

import numpy as np
import pytest
from sklearn.metrics import roc_auc_score

import fedjob
from fedjob import testing
from fedjob.api import FedAvg
from fedjob.cli.new.create import create
from harness import tiny_base
from harness.templates import write_rows

pytestmark = pytest.mark.filterwarnings("ignore")
ONE_ROUND = FedAvg(rounds=1, options={"evaluate": True})


@pytest.fixture
def load_script(tmp_path, monkeypatch):
    """Return the globals of a new project's train.py."""

    def load(template):
        create(str(tmp_path / "mine"), template)
        monkeypatch.chdir(tmp_path / "mine")
        monkeypatch.syspath_prepend(tmp_path / "mine")
        if template == "huggingface":
            monkeypatch.setenv("FEDJOB_BASE_MODEL", str(tiny_base.save(tmp_path / "base")))
        return runpy.run_path("train.py")

    yield load
    for name in ("data", "site_data", "scans", "generate", "dicom_series"):
        sys.modules.pop(name, None)


@pytest.fixture
def use_rows(tmp_path, monkeypatch):
    """Give the sites of the next job so many rows to divide."""

    def use(template, count):
        write_rows(template, tmp_path / f"rows-{count}", count)
        monkeypatch.setenv("FEDJOB_DATA", str(tmp_path / f"rows-{count}"))

    return use


def count_scored_rows(record):
    site = record.sites["new"]
    return max([*site.evaluated.values(), *(row.rows for row in site.scores)])


@pytest.mark.parametrize(
    "template",
    [
        "pytorch",
        "lightning",
        "huggingface",
        "sklearn",
        *(pytest.param(slow, marks=pytest.mark.nightly) for slow in ("monai", "keras", "jax")),
    ],
)
def test_a_site_that_only_evaluates_scores_all_its_rows(template, load_script, use_rows, monkeypatch):
    loaded = load_script(template)
    monkeypatch.setattr(loaded["data"], "POOLED_EVALUATION", True, raising=False)
    script = testing.Script(loaded["main"])
    rows = 4 if template == "monai" else 100
    use_rows(template, rows)
    trained = testing.run(ONE_ROUND, None, {"old": script, "new": script}, evaluate_only=["new"])
    [external] = trained.external
    assert (external.examples, external.may_have_trained, list(trained.warnings)) == (rows / 2, False, [])

    use_rows(template, 1)
    evaluated = testing.run(FedAvg(rounds=0), trained.params, {"new": script})
    [record] = evaluated.history
    assert count_scored_rows(record) == 1


def test_only_the_final_evaluation_of_a_classifier_is_pooled_and_only_on_request(load_script, use_rows, monkeypatch):
    script = load_script("sklearn")
    use_rows("sklearn", 200)
    assert not testing.run(ONE_ROUND, None, {"a": testing.Script(script["main"])}).history[-1].details.scores
    monkeypatch.setattr(script["data"], "POOLED_EVALUATION", True)
    result = testing.run(ONE_ROUND, None, {"a": testing.Script(script["main"])})
    _, (x, y) = script["data"].load()
    probabilities = script["new_model"](result.params, 0).predict_proba(x)
    training, final = (record.metrics for record in result.history)
    assert training.keys() == {"accuracy", "loss"}
    expected = roc_auc_score(y, probabilities, multi_class="ovr")
    assert final["test/auc"] == pytest.approx(expected, abs=0.002)
    assert final["test/accuracy"] == pytest.approx(final["accuracy"])


def test_dice_is_the_mean_of_the_classes_also_if_a_site_lacks_one(load_script, monkeypatch):
    import torch
    from monai.data import MetaTensor
    from monai.metrics import DiceMetric

    script = load_script("monai")
    data = script["data"]
    monkeypatch.setattr(data, "LABELS", [0, 1, 4])
    script["main"].__globals__["CLASSES"] = 3
    torch.manual_seed(0)

    def draw_case(classes):
        truth = MetaTensor(torch.randint(classes, (24, 24, 24)))
        return {"image": torch.randn(1, 24, 24, 24), "truth": truth, "affine": truth.affine}

    cases = {site: [draw_case(classes) for _ in range(count)] for site, classes, count in (("a", 3, 1), ("b", 2, 3))}
    monkeypatch.setattr(data, "load", lambda: ([], cases[fedjob.get_site_name()]))
    model = script["new_model"]().eval()
    result = testing.run(FedAvg(rounds=0), model.state_dict(), dict.fromkeys(cases, testing.Script(script["main"])))

    dice = DiceMetric(include_background=False, reduction="mean_batch", num_classes=3, ignore_empty=False)
    for case in cases["a"] + cases["b"]:
        dice(model(case["image"][None]).argmax(dim=1, keepdim=True), case["truth"][None, None])
    by_class = dice.aggregate().tolist()
    [record] = result.history
    assert record.metrics == pytest.approx({"dice": np.mean(by_class), "dice_1": by_class[0], "dice_4": by_class[1]})
    assert record.sites["b"].metrics["dice_4"] == 0  # the model finds a class that the site lacks
