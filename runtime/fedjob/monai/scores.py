"""The scores that a MONAI evaluator gives the global model."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from monai.handlers import IgniteMetricHandler
from monai.metrics import DiceMetric, HausdorffDistanceMetric, MeanIoU, SurfaceDiceMetric, SurfaceDistanceMetric
from monai.utils import is_scalar

from ..training.exchange import ModelExchange
from . import handlers

_BY_CASE = (DiceMetric, HausdorffDistanceMetric, MeanIoU, SurfaceDiceMetric, SurfaceDistanceMetric)


def add_scores(exchange: ModelExchange, evaluator: Any, rows: int, suffix: str) -> None:
    """Add the results of an evaluator's last run to the task. suffix: tells its names from another evaluator's."""
    metrics = dict(evaluator.state.metrics)
    for handler in handlers.find(evaluator, IgniteMetricHandler):
        metric = handler.metric_fn
        if not isinstance(metric, _BY_CASE) or metric.reduction not in ("mean", "mean_batch", "none"):
            continue
        cases = metric.get_buffer().flatten(1)
        exchange.client.add_case_scores(handler._name + suffix, cases.squeeze(1), classes=_name_classes(metric, cases))

        # The site's own means count a class that it lacks as 0. Ignite also lists the items of a dict as metrics.
        means = metrics.pop(handler._name)
        for label in means if isinstance(means, Mapping) else ():
            metrics.pop(label, None)

    numbers = {name + suffix: float(value) for name, value in metrics.items() if is_scalar(value)}
    exchange.metrics = (exchange.metrics or {}) | numbers
    exchange.evaluated |= dict.fromkeys(numbers, rows)


def _name_classes(metric: Any, cases: Any) -> list[Any] | None:
    """Return the labels or channel numbers of the columns of scores [cases, classes]; None for a single one."""
    count = cases.shape[1]
    if count == 1:
        return None
    labels = getattr(metric, "return_with_label", None)
    if isinstance(labels, list) and len(labels) == count:
        return labels
    first = 0 if metric.include_background else 1
    return list(range(first, first + count))
