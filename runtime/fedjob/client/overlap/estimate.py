"""A site's estimate of the next global model, and the update that it makes of a round from such an estimate.  PURE

Theory of operation
-------------------
In a round with the global model G, a site starts from its estimate S and trains it to T. The server gets G + (T - S),
so it sees an ordinary round. The site starts its next round before that one has closed, from

    S' = G + M + g (T - S) + E / 2 - D',    where E = S - G,  D' = D + E / 4.

M is the part of the server's next step that its momentum decides, and g the factor of the mean change in that step. In
FedAvg, M is 0 and g is 1.

The site's own change has the full share g. The weighted mean of all estimates is then exactly the next global model, so
the delay cannot make that model oscillate, as it does with a smaller share. But a full share also carries a site
towards its own data. So D adds up the errors E of the site's estimates, until it cancels that drift. Half of the last
error stays in the estimate, which keeps a site that converges within each round from overshooting. If g exceeds 4/3, that
takes more: S' also gets `damping` times the difference of E from its recent mean.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import cached_property, partial
from typing import Any

import numpy as np

from ...api.v1alpha1.workflows.overlap import find_gain_factor
from ...tensors import model_buffers
from ...tensors.conversion import widened
from ...tensors.dtypes import FLOATS
from ...tensors.precision import rounded
from ...tensors.safetensors import TensorSpec
from ...tensors.tree import Block, LazyTree, Tree, as_sent, blocks, finite, not_finite

# Measured with benchmarks/overlap_shares.py.
_KEPT_ERROR = 0.5
_DRIFT_RATE = 0.25
_STABLE_GAIN = 4 / 3  # a little below 1 + _KEPT_ERROR - _DRIFT_RATE / 2

Read = Callable[[Tree | None], Block]
"""Returns the same block of any tree, in at least float32; zeros for None."""


@dataclass(frozen=True)
class ServerStep:
    """The server's step, which is M + gain * the mean change. The next M is decay * M + carry * this step."""

    gain: float = 1.0
    decay: float = 0.0
    carry: float = 0.0

    @property
    def damping(self) -> float:
        """The least with which the estimates converge, even if each site reaches its own optimum in every round."""
        return max(self.gain - _STABLE_GAIN, 0.0) * (1 + self.decay) / 2

    @staticmethod
    def from_options(options: Mapping[str, Any]) -> ServerStep:
        """Return the step of FedAvg or FedAvgM. options: as in the job file."""
        gain = options.get("serverLearningRate", 1.0) * find_gain_factor(options)
        momentum = options.get("momentum", 0.0)
        if options.get("nesterov"):
            return ServerStep(gain, momentum / (1 + momentum), momentum**2 / (1 + momentum))
        return ServerStep(gain, 0.0, momentum)


@dataclass(frozen=True)
class Estimate:
    """What a site starts a round from. None stands for zeros.

    model: S. drift: D. momentum: what M would be if S were the global model, less the damping's recent mean of E.
    """

    model: Tree
    drift: Tree | None = None
    momentum: Tree | None = None


@dataclass(frozen=True)
class OpenRound:
    """What a site knows of a round before its script has a result. The trees are computed as they are read."""

    global_model: Tree
    start: Estimate
    step: ServerStep

    @cached_property
    def offset(self) -> Tree:
        """S' - T - (g - 1) (T - S). A site writes it to a file while it trains, so that its script waits less."""

        def block(spec: TensorSpec, read: Read) -> Block:
            step = self.choose_step(spec)
            offset = self._find_error(read)
            offset *= _KEPT_ERROR - _DRIFT_RATE - 1 - step.carry + step.damping
            offset -= read(self.start.drift)
            if step.carry or step.damping:
                offset += read(self.start.momentum)
            return offset

        return self._for_floats(block)

    @cached_property
    def positive_names(self) -> frozenset[str]:
        """The tensors that must stay positive: running variances, and positive ones that may be such a statistic."""
        return frozenset(spec.name for spec in self.global_model.layout.specs if self._must_stay_positive(spec))

    def choose_step(self, spec: TensorSpec) -> ServerStep:
        """Return the server's step for a tensor. It only averages buffers."""
        return ServerStep() if spec.name in model_buffers.names(self.global_model.layout) else self.step

    def estimate_drift(self) -> Tree:
        """Return D'."""

        def block(_: TensorSpec, read: Read) -> Block:
            drift = self._find_error(read)
            drift *= _DRIFT_RATE
            drift += read(self.start.drift)
            return drift

        return self._for_floats(block)

    def estimate_momentum(self, next_model: Tree) -> Tree:
        """Return the next `Estimate.momentum`. next_model: S' as it is stored, which has been rounded."""

        def block(_: TensorSpec, read: Read) -> Block:
            step = self.step
            error = self._find_error(read)
            momentum: Block = step.decay * (read(self.start.momentum) - step.carry * error)
            momentum += step.carry * (read(next_model) - read(self.global_model))
            momentum -= step.damping * (1 - step.decay) * error
            return momentum

        return self._for_floats(block)

    def _for_floats(self, compute: Callable[[TensorSpec, Read], Block]) -> Tree:
        """Return a tree like the global model, with zeros for integers and for constants that are not finite."""

        def block(spec: TensorSpec, start: int, stop: int) -> Block:
            if spec.dtype not in FLOATS:
                return np.zeros(stop - start, np.uint8)
            with np.errstate(over="ignore", invalid="ignore"):
                computed = compute(spec, partial(_read, spec=spec, start=start, stop=stop))
            if not finite(computed):
                computed = np.where(np.isfinite(computed), computed, 0)
            return rounded(computed, spec.dtype)  # so that it makes no difference whether the tree is in a file

        return LazyTree(self.global_model.layout, block)

    def _find_error(self, read: Read) -> Block:
        error: Block = read(self.start.model) - read(self.global_model)
        return error

    def _must_stay_positive(self, spec: TensorSpec) -> bool:
        layout = self.global_model.layout
        if spec.name in model_buffers.variances(layout) and model_buffers.is_running_variance(layout, spec):
            return True
        is_suspect = spec.name in model_buffers.floats(layout) or model_buffers.may_be_variance(layout, spec)
        return is_suspect and all((_read(self.global_model, spec, *block) > 0).all() for block in blocks(spec))


@dataclass(frozen=True)
class TrainedRound:
    """A round that a site has trained. The trees are computed as they are read.

    result: T, or T - S if `is_difference`. Integers are whole values in both.
    """

    opened: OpenRound
    result: Tree
    is_difference: bool

    def is_invalid(self) -> bool:
        """Return whether the server is sure to reject the update, for its tensors or for numbers that are not finite."""
        model = self.opened.global_model
        if not all(map(self._is_in_both, self.result.layout.by_name.keys() | model.layout.by_name.keys())):
            return True
        return not all(as_sent(self.result, model, name) for name in not_finite(self.result))

    def make_update(self) -> Tree:
        """Return the result as if the site had started from the global model."""
        return LazyTree(self.result.layout, self._update_block)

    def estimate_model(self) -> Tree:
        """Return S'."""
        return LazyTree(self.opened.global_model.layout, self._model_block)

    def _update_block(self, spec: TensorSpec, start: int, stop: int) -> Block:
        if not self._is_in_both(spec.name):  # the server rejects it
            return self.result.read(spec, start, stop)
        if spec.dtype not in FLOATS:
            return self._merge_integers(spec, start, stop)
        if self.is_difference and spec.name not in self.opened.positive_names:
            return self.result.read(spec, start, stop)

        read = partial(_read, spec=spec, start=start, stop=stop)
        begun = read(self.opened.start.model)
        newest = read(self.opened.global_model)
        with np.errstate(over="ignore", invalid="ignore"):
            trained = self._read_trained(read)
            # A number that the site has not changed keeps its bits, by which the server knows a frozen tensor.
            update = np.where(trained == begun, newest, trained - (begun - newest))
            update = self._repair(spec, update, trained, read)
            return update - newest if self.is_difference else update

    def _model_block(self, spec: TensorSpec, start: int, stop: int) -> Block:
        if not self._is_in_both(spec.name):
            return self.opened.global_model.read(spec, start, stop)
        if spec.dtype not in FLOATS:
            return self._merge_integers(spec, start, stop)

        read = partial(_read, spec=spec, start=start, stop=stop)
        gain = self.opened.choose_step(spec).gain
        with np.errstate(over="ignore", invalid="ignore"):
            trained = self._read_trained(read)
            estimate = trained + read(self.opened.offset)
            if gain != 1:
                estimate += (gain - 1) * (trained - read(self.opened.start.model))
        return self._repair(spec, estimate, trained, read)

    def _repair(self, spec: TensorSpec, computed: Block, trained: Block, read: Read) -> Block:
        """Return the trained numbers in place of computed ones that have no meaning."""
        if not finite(computed):  # constants such as the -inf of a mask
            computed = np.where(np.isfinite(read(self.opened.global_model)), computed, trained)
        if spec.name in self.opened.positive_names:
            computed = np.where(computed > 0, computed, trained)
        return computed

    def _merge_integers(self, spec: TensorSpec, start: int, stop: int) -> Block:
        """Return the site's integers where it has changed them, and the global model's elsewhere."""
        trees = (self.result, self.opened.start.model, self.opened.global_model)
        trained, begun, newest = (tree.read(tree.layout.by_name[spec.name], start, stop) for tree in trees)
        return np.where(trained == begun, newest, trained)

    def _read_trained(self, read: Read) -> Block:
        return read(self.opened.start.model) + read(self.result) if self.is_difference else read(self.result)

    def _is_in_both(self, name: str) -> bool:
        """Return whether the result and the global model have a tensor with the same shape and kind of numbers."""
        own = self.result.layout.by_name.get(name)
        expected = self.opened.global_model.layout.by_name.get(name)
        if own is None or expected is None or own.shape != expected.shape:
            return False
        return own.dtype == expected.dtype or {own.dtype, expected.dtype} <= FLOATS


def _read(tree: Tree | None, spec: TensorSpec, start: int, stop: int) -> Block:
    if tree is None:
        return np.zeros(stop - start, np.float32)
    block = widened(tree.read(tree.layout.by_name[spec.name], start, stop))
    if block.itemsize >= 4:
        return block
    return np.left_shift(block.view(np.uint16), 16, dtype=np.uint32).view(np.float32)  # bfloat16; faster than a cast
