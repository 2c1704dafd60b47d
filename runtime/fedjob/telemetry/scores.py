"""Pooled evaluation of a binary classifier: counts that add up over sites, and the metrics of their sum.  PURE

The metrics are scikit-learn's for scores that are rounded to their bin. The bins are fixed, so that sites need not
agree on them. Their width grows with the log-odds, which tells apart both the scores of an untrained model, all near
0.5, and those of an overconfident one, near 0 and 1.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
from numpy.typing import ArrayLike, NDArray

from ..api.limits import SCORE_BINS
from . import delong
from .records import Curve, Curves

Counts = NDArray[np.int64]
_Floats = NDArray[np.float64]

BINS = int(SCORE_BINS.value)
SHAPE = (2, BINS)  # by label, and by rising score
METRICS = ("auc", "average_precision", "precision", "recall", "f1")

_KNEE = 0.5  # log-odds up to which the bins have about the same width
_STEP = 13.0 / BINS  # of asinh(log-odds / _KNEE), which spans -8 to 5 for float64
_HALF = round(8.0 / _STEP)  # the bin of 0.5
_EXACT = [0, _HALF, BINS - 1]  # hold only 0, 0.5 and 1: hard predictions and a model of zeros
_POINTS = 40  # of a curve, at most
_GROUPS = 10  # of the calibration curve


def counts(labels: ArrayLike, probabilities: ArrayLike) -> Counts:
    """Count rows by label and score. labels: 0 or 1. probabilities: of label 1, as many. Raises ValueError."""
    y, p = np.ravel(labels), np.ravel(np.asarray(probabilities, np.float64))
    if y.shape != p.shape or not ((y == 0) | (y == 1)).all() or not ((p >= 0) & (p <= 1)).all():
        raise ValueError("expected a label of 0 or 1 and a probability from 0 to 1 for each row")
    with np.errstate(divide="ignore"):
        steps = np.arcsinh((np.log(p) - np.log1p(-p)) / _KNEE) / _STEP
    bins = np.clip(_HALF + np.sign(p - 0.5) * (np.floor(np.abs(steps)) + 1), 1, BINS - 2).astype(np.int64)
    bins[p == 0], bins[p == 1] = 0, BINS - 1
    return np.bincount(y.astype(np.int64) * BINS + bins, minlength=2 * BINS).astype(np.int64).reshape(SHAPE)


def pooled(counts: Counts, sites: Sequence[str] = ()) -> tuple[dict[str, float], Curves | None]:
    """Return the metrics and curves of the rows behind a sum of counts; none unless both labels occur.

    Precision, recall and F1 are those of predicting 1 above 0.5; precision is left out if no score is above it.
    sites: whose counts they are.
    """
    if not counts.any(axis=1).all():
        return {}, None
    bins = np.flatnonzero(counts.any(axis=0))[::-1]  # the highest score first
    neg, pos = counts[:, bins].astype(np.float64)
    fp, tp = np.cumsum(neg), np.cumsum(pos)
    fpr, recall, precision = fp / fp[-1], tp / tp[-1], tp / (tp + fp)
    metrics = {"auc": neg @ (tp - pos / 2) / (fp[-1] * tp[-1]), "average_precision": pos @ precision / tp[-1]}
    hits, flagged = pos[bins > _HALF].sum(), (pos + neg)[bins > _HALF].sum()
    if flagged:
        metrics["precision"] = hits / flagged
    metrics |= {"recall": hits / tp[-1], "f1": 2 * hits / (flagged + tp[-1])}
    curves = Curves(
        roc=_thinned(np.append(0, fpr), np.append(0, recall)),
        precision_recall=_thinned(recall, precision),
        calibration=_calibration(bins[::-1], neg[::-1], pos[::-1]),
        positives=int(tp[-1]),
        negatives=int(fp[-1]),
        error=_rounded(_error(bins, neg, pos)),
        sites=tuple(sites),
        auc_interval=delong.estimate_interval(neg, pos, np.isin(bins, _EXACT), bins),
    )
    return {name: float(value) for name, value in metrics.items()}, curves


def _error(bins: NDArray[np.intp], neg: _Floats, pos: _Floats) -> float:
    """Return how far the order of the scores within their bins can move the AUC or the average precision."""
    fp, tp = np.cumsum(neg), np.cumsum(pos)
    unordered = np.where(np.isin(bins, _EXACT), 0.0, pos) / tp[-1]
    tied = tp / (tp + fp)
    best = tp / np.maximum(tp + fp - neg, 1)  # a bin's positives come first, together
    worst = (tied + (tp - pos + 1) / (tp - pos + 1 + fp)) / 2  # last, one by one; precision is concave in their number
    return float(max(unordered @ neg / fp[-1] / 2, unordered @ (best - tied), unordered @ (tied - worst)))


def _thinned(x: _Floats, y: _Floats) -> Curve:
    """Keep the ends of a curve, and points at equal distances along it. x: does not fall."""
    along = x + np.append(0, np.cumsum(np.abs(np.diff(y)))) / max(np.abs(np.diff(y)).sum(), 1)
    kept = np.union1d(np.searchsorted(along, np.linspace(along[0], along[-1], _POINTS)[:-1]), [len(x) - 1])
    return _curve(x[kept], y[kept])


def _calibration(bins: NDArray[np.intp], neg: _Floats, pos: _Floats) -> Curve:
    """Return the mean score and the share of positives in groups of bins.

    Both labels weigh the same in forming the groups: deciles of the rows would put all rare events in the last one.
    """
    log_odds = _KNEE * np.sinh((bins - _HALF - np.sign(bins - _HALF) / 2) * _STEP)
    score, rows = (1 + np.tanh(log_odds / 2)) / 2, neg + pos
    weight = (neg / neg.sum() + pos / pos.sum()) / 2
    _, starts = np.unique(np.floor((np.cumsum(weight) - weight / 2) * _GROUPS), return_index=True)
    size = np.add.reduceat(rows, starts)
    return _curve(np.add.reduceat(score * rows, starts) / size, np.add.reduceat(pos, starts) / size)


def _curve(x: _Floats, y: _Floats) -> Curve:
    return Curve(tuple(map(_rounded, x)), tuple(map(_rounded, y)))


def _rounded(value: float) -> float:
    return float(f"{value:.3g}")
