"""Metrics of binned scores, against scikit-learn on the rows themselves."""

import base64
import zlib

import numpy as np
import pytest
from sklearn import metrics

from fedjob.api.limits import ANSWER_TEXT
from fedjob.model.header import Header, read_header
from fedjob.model.score_counts import packed, unpacked
from fedjob.telemetry import scores

MODELS = {
    "calibrated": lambda z: z,
    "overconfident": lambda z: 12 * z,
    "timid": lambda z: z / 10,
    "rare": lambda z: z - 7,
    "few values": np.round,
    "hard": lambda z: np.where(z > 1, np.inf, -np.inf),
    "inverted": np.negative,
    "zeros": np.zeros_like,
}


def rows(model, share, count=20_000, seed=0):
    random = np.random.default_rng(seed)
    y = random.random(count) < share
    return y, (1 / (1 + np.exp(-model(random.standard_normal(count) + 2.5 * y - 1)))).astype(np.float32)


@pytest.mark.parametrize("share", [0.3, 0.002])
@pytest.mark.parametrize("model", MODELS)
def test_the_metrics_are_those_of_scikit_learn(model, share):
    y, p = rows(MODELS[model], share)
    found, _ = scores.pooled(scores.counts(y, p))
    assert found["auc"] == pytest.approx(metrics.roc_auc_score(y, p), abs=0.002)
    assert found["average_precision"] == pytest.approx(metrics.average_precision_score(y, p), abs=0.002)
    expected = metrics.precision_recall_fscore_support(y, p > 0.5, average="binary", zero_division=np.nan)[:3]
    np.testing.assert_allclose([found.get(name, np.nan) for name in ("precision", "recall", "f1")], expected)


@pytest.mark.parametrize("scale", [1e-2, 1e-3, 1e-5])
def test_the_stated_error_covers_scores_that_the_bins_cannot_tell_apart(scale):
    y, p = rows(lambda z: scale * z - 6, 0.01)
    found, curves = scores.pooled(scores.counts(y, p))
    assert abs(found["auc"] - metrics.roc_auc_score(y, p)) <= curves.error
    assert 0.002 < abs(found["average_precision"] - metrics.average_precision_score(y, p)) <= curves.error


def test_the_curves_are_those_of_the_rows():
    random = np.random.default_rng(0)
    p = random.beta(0.5, 2, 100_000)
    y = random.random(len(p)) < p
    _, curves = scores.pooled(scores.counts(y, p))
    np.testing.assert_allclose(curves.calibration.x, curves.calibration.y, atol=0.02)
    assert metrics.auc(curves.roc.x, curves.roc.y) == pytest.approx(metrics.roc_auc_score(y, p), abs=0.002)
    precision, recall, _ = metrics.precision_recall_curve(y, p)
    x, found = curves.precision_recall.x[2:-4], curves.precision_recall.y[2:-4]
    np.testing.assert_allclose(found, np.interp(x, recall[::-1], precision[::-1]), atol=0.01)


def test_the_counts_of_a_billion_rows_fit_into_a_header():
    counts = np.random.default_rng(0).poisson(1e9 / 2 / scores.BINS, scores.SHAPE)
    assert len(packed(counts)) < ANSWER_TEXT.value - 4096
    np.testing.assert_array_equal(unpacked(read_header(Header(scores=packed(counts)).to_json()).scores), counts)


@pytest.mark.parametrize(
    "text",
    ["é", "AAAA", 7, packed(scores.counts([1], [1]))[:-8], base64.b64encode(zlib.compress(bytes(1 << 20))).decode()],
    ids=["no base64", "no zlib", "no text", "cut", "too long"],
)
def test_a_result_with_damaged_counts_is_refused(text):
    assert read_header(Header(scores=text).to_json()).reason == "Malformed"
