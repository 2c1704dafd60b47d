"""The fits of scikit-learn's linear models and networks that ignore the estimator's coefficients.

The state of an estimator does not tell whether `fit`, `partial_fit` or the script has set them, so `fit` is wrapped.
"""

from __future__ import annotations

import functools
import inspect
import sys
import threading
import weakref
from collections.abc import Callable
from dataclasses import dataclass
from types import ModuleType
from typing import Any

import numpy as np

from .round_starts import Sample, sample_tree

_PACKAGES = ("sklearn.linear_model", "sklearn.neural_network")
_watches: set[weakref.ref[ColdFits]] = set()
_registration = threading.Lock()


@dataclass(frozen=True)
class ColdFit:
    """A fit without a warm start. before, after: the estimator's coefficients.

    is_cut_short: `max_iter` has stopped it, and a warm start would continue it.
    """

    estimator: str
    before: list[Sample]
    after: list[Sample]
    is_cut_short: bool
    is_network: bool


class ColdFits:
    """Records the cold fits of this process, from its creation until it is freed."""

    def __init__(self) -> None:
        self.found: list[ColdFit] = []
        with _registration:
            for package in filter(None, map(sys.modules.get, _PACKAGES)):
                _wrap_estimators(package)
        _watches.add(weakref.ref(self, _watches.discard))


@functools.cache
def _wrap_estimators(package: ModuleType) -> None:
    """Wrap `fit` for good, since scikit-learn has no global hooks."""
    classes: list[Any] = [each for each in vars(package).copy().values() if isinstance(each, type)]
    for estimator in classes:
        if inspect.isfunction(inspect.getattr_static(estimator, "fit", None)):
            estimator.fit = _wrap(estimator.fit)


def _wrap(fit: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(fit)
    def watched(self: Any, /, *arguments: Any, **options: Any) -> Any:
        is_stock = type(self).__module__.startswith("sklearn.")  # a subclass may choose its own start
        has_start = options.get("coef_init") is not None or len(arguments) > 2  # X, y and perhaps coef_init
        if not _watches or not is_stock or has_start or vars(self).get("warm_start"):
            return fit(self, *arguments, **options)
        before = _sample_coefficients(self)
        result = fit(self, *arguments, **options)
        _record(self, before)
        return result

    return watched


def _record(estimator: Any, before: list[Sample]) -> None:
    fields = vars(estimator)
    iterations = np.ravel(fields.get("n_iter_", ())).tolist()
    is_cut_short = "warm_start" in fields and fields.get("max_iter", -1) in iterations
    fit = ColdFit(type(estimator).__name__, before, _sample_coefficients(estimator), is_cut_short, "coefs_" in fields)
    for reference in _watches.copy():
        if (watch := reference()) is not None:
            watch.found.append(fit)


def _sample_coefficients(estimator: Any) -> list[Sample]:
    fields = vars(estimator)
    return list(sample_tree([fields.get("coef_"), fields.get("coefs_")]).values())
