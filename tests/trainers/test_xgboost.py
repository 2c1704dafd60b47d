"""Boosted trees against XGBoost: it loads the model, and grows the same trees from the same bins."""

import numpy as np
import pandas as pd
import pytest
import xgboost

import fedjob
from fedjob.api import Privacy
from harness.boosting import OBJECTIVES, divided, run, table
from harness.masking import MASKS

NAMES = {"Binary": "binary:logistic", "MultiClass": "multi:softprob", "Regression": "reg:squarederror"}


@pytest.mark.parametrize("objective", OBJECTIVES)
def test_xgboost_predicts_the_same_from_the_file_and_after_training_on_the_same_bins(objective, tmp_path):
    x, y, weights = table(objective, rows=3000)
    options = {"maxDepth": 3, "bins": 32, "learningRate": 0.3, "regLambda": 2, "minChildWeight": 5}
    result, returned = run(divided("abc", x, y, weights), options | OBJECTIVES[objective], rounds=8)
    model, unseen = returned["a"], table(objective, rows=3000, seed=1)[0]
    unseen[::3, 0] = np.nan  # which training has not seen
    model.save(tmp_path / "model.json")
    loaded = xgboost.Booster(model_file=tmp_path / "model.json")
    np.testing.assert_allclose(loaded.predict(xgboost.DMatrix(unseen)), model.predict(unseen), rtol=1e-6, atol=1e-5)
    gains = loaded.get_score(importance_type="total_gain")
    assert {name: gain / sum(gains.values()) for name, gain in gains.items()} == pytest.approx(model.importance, 1e-4)
    contributions = loaded.predict(xgboost.DMatrix(unseen), pred_contribs=True).sum(axis=-1)
    margins = loaded.predict(xgboost.DMatrix(unseen), output_margin=True)
    np.testing.assert_allclose(contributions, margins, rtol=1e-5, atol=1e-5)

    bins = np.stack([np.searchsorted(*pair, "right") for pair in zip(result.params["cuts"], x.T, strict=True)], axis=1)
    binned = xgboost.DMatrix(np.where(np.isnan(x), np.nan, bins), y, weight=weights)
    settings = {"objective": NAMES[objective], "max_depth": 3, "eta": 0.3, "lambda": 2, "min_child_weight": 5}
    settings |= {"num_class": 3, "base_score": 0} if objective == "MultiClass" else {}
    pooled = xgboost.train({**settings, "nthread": 1}, binned, 8)
    np.testing.assert_allclose(pooled.predict(binned), model.predict(x), rtol=1e-6, atol=1e-5)


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("harmless", "fraud", "privacy"),
    [(4, 5, Privacy()), (-901, -900, MASKS), (1.5, 1.51, Privacy()), (1.000001, 1.000002, MASKS)],
    ids=["upper tail", "lower tail", "between frequent values", "beside a frequent value"],
)
def test_rare_values_get_the_predictions_of_xgboost_on_the_pooled_rows(harmless, fraud, privacy):
    random = np.random.default_rng(0)
    x, y = random.choice([0.0, 1.0, 2.0], (60_000, 1), p=[0.8, 0.15, 0.05]), random.random(60_000) < 0.3
    x[:12], y[:12], x[12:24], y[12:24] = harmless, False, fraud, True
    sites = {site: {"features": x[at::3], "labels": y[at::3]} for at, site in enumerate("abc")}
    _, returned = run(sites, {"bins": 256, "maxDepth": 4, "learningRate": 0.5}, rounds=3, privacy=privacy)
    settings = {"objective": "binary:logistic", "max_depth": 4, "eta": 0.5, "nthread": 1}
    pooled = xgboost.train(settings, xgboost.DMatrix(x, y), 3)
    np.testing.assert_allclose(returned["a"].predict(x), pooled.inplace_predict(x), atol=1e-5)


def test_a_rare_value_beyond_more_distinct_values_than_bins_gets_the_prediction_of_xgboost():
    random = np.random.default_rng(0)
    x, y = random.exponential(size=(100_000, 1)).round(2), random.random(100_000) < 0.1
    x[:100], y[:100] = 999, True
    sites = {site: {"features": x[at::3], "labels": y[at::3]} for at, site in enumerate("abc")}
    _, returned = run(sites, {"bins": 256, "maxDepth": 4, "learningRate": 0.5}, rounds=4)
    settings = {"objective": "binary:logistic", "max_depth": 4, "eta": 0.5, "nthread": 1}
    # Rounded, so that XGBoost has a bin for each value. Otherwise it puts the rare one together with others.
    pooled = xgboost.train(settings, xgboost.DMatrix(x.round(), y), 4)
    np.testing.assert_allclose(returned["a"].predict(x[:1]), pooled.inplace_predict(x[:1]), atol=1e-4)


def test_the_estimator_for_scikit_learn_takes_a_frame_with_the_same_names(tmp_path):
    x, y, _ = table()
    frame = pd.DataFrame(x, columns=["Größe (cm)", 'a "b"', "収入", "c\\d/e"])
    result, _ = run({"a": {"features": frame, "labels": y}})
    (tmp_path / "model.safetensors").write_bytes(result.file)
    model, estimator = fedjob.load_trees(tmp_path), xgboost.XGBClassifier()
    model.save(tmp_path / "model.json")
    estimator.load_model(tmp_path / "model.json")
    np.testing.assert_allclose(estimator.predict_proba(frame)[:, 1], model.predict(frame), atol=1e-5)
