"""The defect `ModelNotLoaded` in any framework: training that starts over in each round sends the same update again.

A repeated update proves only that the global model had no effect. That is harmless for a fit in closed form or to
convergence, so the check also needs evidence that the training stopped on its way from a fixed start.
"""

from __future__ import annotations

import contextlib
import json
import sys
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, replace
from typing import Any

import numpy as np
from blake3 import blake3
from typing_extensions import override

from ...api.config import SiteConfig
from ...api.defects import Defect
from ...api.v1alpha1.traits import Schedule
from ...base.files import atomic_write
from ...base.heap import find_instances
from ...model import FLModel, ParamsType
from ...model.task_kinds import TRAIN
from ...telemetry.warnings import MODEL_NOT_LOADED
from ..observer import Observer, Received, ReportDefect
from ..weights.round_starts import Sample, holds, is_near, sample_tree

_RECORD = "first-update.json"  # in the work folder, because the next round may have another process
_SKLEARN = "sklearn.base"
_SAME_UPDATE = "the site has made the same update of two different global models"


@dataclass(frozen=True)
class _FirstUpdate:
    """received, sent: digests of samples. is_near_initial: it has moved the initial model only a little."""

    received: str
    sent: str
    is_near_initial: bool
    is_compared: bool = False


class RepeatedUpdateCheck(Observer):
    """Compares a site's first update with the next one that is made of another global model."""

    def __init__(self, config: SiteConfig, report: ReportDefect) -> None:
        self._path = config.work / _RECORD
        self._report = report
        self._is_in_turn = config.traits.schedule is Schedule.IN_TURN
        self._first = self._read_record()
        self._received: dict[str, Sample] = {}
        self._has_initial_model = False

    @override
    def on_receive(self, received: Received) -> None:
        """Sample the global model of a training task."""
        key = received.task.key
        is_due = key.kind == TRAIN.name and not (self._first and self._first.is_compared)
        self._received = sample_tree(received.model.params) if is_due else {}
        self._has_initial_model = key.round == 0 and not self._is_in_turn

    @override
    def on_result(self, model: FLModel) -> None:
        """Record the first update, or compare this one with it."""
        received, self._received = self._received, {}
        if not received or not isinstance(model, FLModel) or model.params_type == ParamsType.DIFF:
            return
        sent = {name: sample for name, sample in sample_tree(model.params).items() if name in received}
        changed = [name for name in sent if not holds(sent[name], received[name])]
        if self._first is None or self._first.received == _digest(received):
            is_near_initial = self._has_initial_model and any(is_near(sent[name], received[name]) for name in changed)
            self._write_record(_FirstUpdate(_digest(received), _digest(sent), is_near_initial))
            return

        is_repeated = bool(changed) and _digest(sent) == self._first.sent
        if is_repeated and (cause := _find_cause(self._first, sent.values())):
            self._report(Defect(MODEL_NOT_LOADED, f"{_SAME_UPDATE}: {cause}"))
        else:
            self._write_record(replace(self._first, is_compared=True))

    def _read_record(self) -> _FirstUpdate | None:
        try:
            return _FirstUpdate(**json.loads(self._path.read_bytes()))
        except (OSError, ValueError, TypeError):
            return None

    def _write_record(self, first: _FirstUpdate) -> None:
        self._first = first
        if not first.is_near_initial and _SKLEARN not in sys.modules:  # no later process could find a cause
            return
        with contextlib.suppress(OSError):  # without the file, only a new process misses the comparison
            self._path.parent.mkdir(parents=True, exist_ok=True)
            atomic_write(self._path, json.dumps(asdict(first)).encode(), durable=False)


def _digest(samples: Mapping[str, Sample]) -> str:
    return blake3(" ".join(samples[name].digest for name in sorted(samples)).encode()).hexdigest(length=16)


def _find_cause(first: _FirstUpdate, sent: Iterable[Sample]) -> str:
    if estimator := _find_cold_estimator(list(sent)):
        return f"{estimator}.fit starts over in each round and stops at max_iter; pass warm_start=True"
    return "the initial weights replace the global model before training" if first.is_near_initial else ""


def _find_cold_estimator(sent: list[Sample]) -> str:
    """Return the class of the scikit-learn estimator behind an update, if it has neither a warm start nor converged."""
    base = sys.modules.get(_SKLEARN)
    for estimator in find_instances(base.BaseEstimator) if base else ():
        fields: dict[str, Any] = vars(estimator)
        is_cut_short = fields.get("max_iter", -1) in np.ravel(fields.get("n_iter_", ())).tolist()
        if fields.get("warm_start") is not False or not is_cut_short:
            continue
        coefficients = sample_tree([fields.get("coef_"), fields.get("coefs_")]).values()
        if any(holds(each, own) for own in coefficients for each in sent):
            return type(estimator).__name__
    return ""
