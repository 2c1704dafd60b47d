"""The defect `ModelNotLoaded` in any framework: training that starts over in each round sends the same update again.

A repeated update proves only that the global model had no effect. That is harmless for a fit in closed form or to
convergence, so the check also needs evidence that the training stopped on its way from a fixed start. An update
need not repeat if an estimator of scikit-learn held the global model, and its `fit` has discarded that.
"""

from __future__ import annotations

import contextlib
import json
import sys
from collections.abc import Collection, Mapping
from dataclasses import asdict, dataclass, replace
from typing import override

from blake3 import blake3

from ...api.config import SiteConfig
from ...api.defects import Defect
from ...api.v1alpha1.traits import Schedule
from ...base.files import atomic_write
from ...model import FLModel, ParamsType
from ...model.task_kinds import TRAIN
from ...telemetry.warnings import MODEL_NOT_LOADED
from ..observer import Observer, Received, ReportDefect
from ..weights.cold_fits import ColdFit, ColdFits
from ..weights.round_starts import Sample, holds, is_near, sample_tree

_RECORD = "first-update.json"  # in the work folder, because the next round may have another process
_SKLEARN = "sklearn.base"
_COLD_FIT = "{}.fit starts over in each round; pass warm_start=True"
_SAME_UPDATE = (
    "the site has made the same update of two different global models: the initial weights replace the global model "
    "before training"
)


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
        self._has_other_sites = len(config.sites) > 1
        self._overlaps = config.overlaps
        self._first = self._read_record()
        self._fits: ColdFits | None = None
        self._received: dict[str, Sample] = {}
        self._has_initial_model = False

    @override
    def on_receive(self, received: Received) -> None:
        """Sample the global model of a training task."""
        key = received.task.key
        is_due = key.kind == TRAIN.name and not (self._first and self._first.is_compared)
        self._received = sample_tree(received.model.params) if is_due else {}
        self._fits = ColdFits() if is_due else None
        self._has_initial_model = key.round == 0 and not self._is_in_turn

    @override
    def on_result(self, model: FLModel) -> None:
        """Record the first update, or compare this one with it."""
        received, self._received = self._received, {}
        fits, self._fits = self._fits, None
        if fits is None or not received or not isinstance(model, FLModel) or model.params_type == ParamsType.DIFF:
            return
        sent = {name: sample for name, sample in sample_tree(model.params).items() if name in received}
        if self._first is None or self._first.received == _digest(received):
            changed = _list_changed(received, sent)
            is_near_initial = self._has_initial_model and any(is_near(sent[name], received[name]) for name in changed)
            self._write_record(_FirstUpdate(_digest(received), _digest(sent), is_near_initial))
            return

        self._compare(self._first, received, sent, fits)

    def _compare(
        self, first: _FirstUpdate, received: Mapping[str, Sample], sent: Mapping[str, Sample], fits: ColdFits
    ) -> None:
        """Report the defect, record that the site does not have it, or wait for the evidence of the next round."""
        is_own_estimate = self._overlaps and _digest(received) == first.sent
        trained = [sent[name] for name in (sent if is_own_estimate else _list_changed(received, sent))]
        is_repeated = bool(trained) and _digest(sent) == first.sent
        own_fits = [fit for fit in fits.found if _share_tensor(fit.after, trained)]
        discarding = (fit for fit in own_fits if is_repeated or _share_tensor(fit.before, received.values()))
        if fit := next(filter(self._needs_start, discarding), None):
            self._report(Defect(MODEL_NOT_LOADED, _COLD_FIT.format(fit.estimator)))
        elif is_own_estimate:
            return  # a fit that has converged also returns its own update unchanged
        elif is_repeated and first.is_near_initial and not own_fits:
            self._report(Defect(MODEL_NOT_LOADED, _SAME_UPDATE))
        else:
            self._write_record(replace(first, is_compared=True))

    def _needs_start(self, fit: ColdFit) -> bool:
        """Return whether a fit's start matters. A network has many optima, and their mean is none."""
        return fit.is_cut_short or (fit.is_network and self._has_other_sites)

    def _read_record(self) -> _FirstUpdate | None:
        try:
            return _FirstUpdate(**json.loads(self._path.read_bytes()))
        except OSError, ValueError, TypeError:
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


def _list_changed(received: Mapping[str, Sample], sent: Mapping[str, Sample]) -> list[str]:
    return [name for name in sent if not holds(sent[name], received[name])]


def _share_tensor(coefficients: Collection[Sample], tensors: Collection[Sample]) -> bool:
    return any(holds(own, each) or holds(each, own) for own in coefficients for each in tensors)
