"""An experiment that shows whether an optimizer pulls the weights back to values that they had before.

It steps twins of the optimizer on made-up weights and gradients, so training is not affected. Their learning rate is
next to zero: an ordinary optimizer then leaves the weights where they are put.
"""

from __future__ import annotations

import logging
import warnings
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass

import torch

from ..base.signatures import signature_of
from . import random_state
from .held_tensors import Mirror, find_mirrors, local, tensors_of
from .optimizer_copy import make_twin, parameters_of

log = logging.getLogger("fedjob")
Weights = Mapping[str, torch.Tensor]

_PERIODS = (1, 8, 64)  # in steps: some optimizers, such as Lookahead, pull only now and then
_MANY_ELEMENTS = 1 << 20  # the longest period would take too long with more
_LARGE_WEIGHT = 1 << 14  # elements
_IDLE_RATE, _REAL_RATE = 1e-8, 5e-2
_IGNORED, _REMEMBERED = 1e-3, 2e-2  # mean distances between the twins' weights, which are put 1 to 2 apart


@dataclass(frozen=True)
class Finding:
    """mirrors: copies of the weights that explain the whole pull, so that it ends if they follow the weights."""

    pulls_back: bool = False
    mirrors: Sequence[Mirror] = ()


@dataclass(frozen=True)
class _Trial:
    """probed: the weights that get gradients. periods: the numbers of steps within which a pull shows."""

    probed: Weights
    periods: Sequence[int]


def examine(optimizer: torch.optim.Optimizer, weights: Weights) -> Finding | None:
    """Return how an optimizer treats weights that were replaced between its steps; None if it cannot be tried."""
    trained = _trained(optimizer, weights)
    # A few small weights are enough, unless the optimizer needs a gradient for each.
    for trials in (_trials_of_sample(_sample(optimizer, trained)), [_trial_of(trained)]):
        try:
            for trial in trials:
                with _without_side_effects():
                    step = _first_pull(optimizer, weights, trial)
                if step is not None:
                    return Finding(True, _explaining_mirrors(optimizer, weights, trial, step))
        except Exception as e:  # noqa: BLE001 - the optimizer may need what only training provides
            log.debug("cannot step a copy of %s: %r", type(optimizer).__name__, e)
        else:
            return Finding()
    return None


@torch.no_grad()
def write_mirror(mirror: Mirror, tensor: torch.Tensor, weight: torch.Tensor) -> None:
    """Write a weight into its copy. A more precise copy keeps the elements that round to the weight."""
    values, copied = local(weight.detach()), local(tensor.detach())
    if mirror.offset is not None:
        copied = copied[mirror.offset : mirror.offset + values.numel()]
    values = values.to(copied.device).reshape(copied.shape)
    copied.copy_(torch.where(copied.to(values.dtype) == values, copied, values.to(copied.dtype)))


class _Twin:
    """A copy of an optimizer whose probed weights get the same made-up gradients in every experiment."""

    def __init__(self, optimizer: torch.optim.Optimizer, weights: Weights, probed: Collection[str], rate: float):
        self._random = torch.Generator().manual_seed(0)
        self._stand_ins = {name: self._stand_in(weight, name in probed) for name, weight in weights.items()}
        self.weights = {name: self._stand_ins[name] for name in probed}
        self._optimizer = make_twin(optimizer, weights, self._stand_ins)
        for group in self._optimizer.param_groups:
            if group.get("lr") is not None:
                group["lr"] = group["lr"] * 0 + rate  # it may be a tensor
            if group.get("weight_decay"):
                group["weight_decay"] = 0.0
        if callable(getattr(self._optimizer, "train", None)):  # schedule-free optimizers step only in this mode
            self._optimizer.train()
        self._takes_closure = bool(signature_of(self._optimizer.step).parameters)

    def held(self) -> dict[tuple[object, ...], torch.Tensor]:
        """Return the tensors of the optimizer."""
        return tensors_of(self._optimizer, self._stand_ins)

    def put_weights(self, sign: float, mirrors: Iterable[Mirror] = ()) -> None:
        """Replace the weights, as a new global model does, and let these copies follow."""
        for weight in self.weights.values():
            weight.detach().copy_(sign * self._draw(weight))
        held = self.held() if mirrors else {}
        for mirror in mirrors:
            if mirror.path in held and mirror.weight in self.weights:
                write_mirror(mirror, held[mirror.path], self.weights[mirror.weight])

    def step(self) -> None:
        """Take a step."""
        gradients = {weight: self._draw(weight) for weight in self.weights.values()}

        def closure() -> torch.Tensor:
            for weight, gradient in gradients.items():
                weight.grad = gradient
            return torch.ones((), device="cpu")

        closure()
        self._optimizer.step(*([closure] if self._takes_closure else []))

    def _stand_in(self, weight: torch.Tensor, is_probed: bool) -> torch.Tensor:
        if is_probed:
            return torch.nn.Parameter(self._draw(weight))
        zero = torch.zeros((), dtype=weight.dtype, device=weight.device)
        return torch.nn.Parameter(zero.expand(weight.shape), weight.requires_grad)  # takes no memory

    def _draw(self, like: torch.Tensor) -> torch.Tensor:
        """Return numbers of either sign whose size is between 0.5 and 1."""
        values = torch.rand(like.shape, generator=self._random, device="cpu") - 0.5
        return (values + 0.5 * values.sign()).to(like.device, like.dtype)


def _first_pull(
    optimizer: torch.optim.Optimizer, weights: Weights, trial: _Trial, mirrors: Sequence[Mirror] = ()
) -> int | None:
    """Return the first step whose result does not follow from the weights that it started with; None if all do.

    Two twins get opposite weights for a period, and then equal ones. Their results must differ, and then agree.
    """
    one, other = (_Twin(optimizer, weights, trial.probed, _IDLE_RATE) for _ in range(2))
    signs = [sign for period in trial.periods for sign in [-1.0] * period + [1.0] * period]
    for step, sign in enumerate(signs, start=1):
        one.put_weights(1.0, mirrors)
        other.put_weights(sign, mirrors)
        one.step()
        other.step()
        for name in trial.probed:
            distance = (one.weights[name] - other.weights[name]).float().abs().mean().item()
            if distance < _IGNORED if sign < 0 else distance > _REMEMBERED:
                return step
    return None


def _explaining_mirrors(optimizer: torch.optim.Optimizer, weights: Weights, trial: _Trial, step: int) -> list[Mirror]:
    """Return the copies that equal the weights after a step that pulls, if nothing else pulls besides them."""
    try:
        with _without_side_effects():
            mirrors = _mirrors_after(optimizer, weights, step)
            if mirrors and _first_pull(optimizer, weights, trial, mirrors) is None:
                return mirrors
    except Exception as e:  # noqa: BLE001
        log.debug("cannot find the weights in a copy of %s: %r", type(optimizer).__name__, e)
    return []


def _mirrors_after(optimizer: torch.optim.Optimizer, weights: Weights, steps: int) -> list[Mirror]:
    """Return the copies that have moved with the weights, after twice as many steps."""
    twin = _Twin(optimizer, weights, _trained(optimizer, weights), _REAL_RATE)
    for _ in range(steps):
        twin.step()
    halfway = {name: weight.detach().clone() for name, weight in twin.weights.items()}
    for _ in range(steps):
        twin.step()
    mirrors = find_mirrors(twin.held(), twin.weights)
    # While a weight stands still, its starting point looks like a mirror too, but must not be treated as one.
    if any(torch.equal(halfway[each.weight], twin.weights[each.weight]) for each in mirrors):
        return []
    # The twin has whole tensors, so its offsets do not hold for shards.
    return [each for each in mirrors if each.offset is None or not hasattr(weights[each.weight], "to_local")]


def _trained(optimizer: torch.optim.Optimizer, weights: Weights) -> dict[str, torch.Tensor]:
    """Return the weights that an optimizer may change. If it steps on other tensors, these may stand for any."""
    trainable = {name: w for name, w in weights.items() if w.requires_grad and w.is_floating_point() and w.numel()}
    stepped = set(parameters_of(optimizer))
    if stepped <= set(weights.values()):
        return {name: weight for name, weight in trainable.items() if weight in stepped}
    return trainable


def _sample(optimizer: torch.optim.Optimizer, trained: Weights) -> dict[str, torch.Tensor]:
    """Return the smallest weight of each sort that optimizers tell apart: by group, dtype, and matrix or vector."""
    groups = {each: number for number, group in enumerate(optimizer.param_groups) for each in group["params"]}
    smallest: dict[object, str] = {}
    for name, weight in sorted(trained.items(), key=lambda item: item[1].numel()):
        smallest.setdefault((groups.get(weight), weight.dtype, weight.dim() >= 2), name)
    return {name: trained[name] for name in smallest.values()}


def _trial_of(probed: Weights) -> _Trial:
    is_large = sum(each.numel() for each in probed.values()) > _MANY_ELEMENTS
    return _Trial(probed, _PERIODS[:-1] if is_large else _PERIODS)


def _trials_of_sample(sample: Weights) -> list[_Trial]:
    """Return trials in which large weights take few steps, if there are small ones to take many."""
    large = {name: each for name, each in sample.items() if each.numel() > _LARGE_WEIGHT}
    small = {name: each for name, each in sample.items() if name not in large}
    if not (small and large):
        return [_trial_of(sample)]
    return [_trial_of(small), _Trial(large, _PERIODS[:1])]


@contextmanager
def _without_side_effects() -> Iterator[None]:
    """Keep the twins from drawing the script's random numbers, printing warnings or compiling their steps."""
    with random_state.preserved(), warnings.catch_warnings(), torch.compiler.set_stance("force_eager"):
        warnings.simplefilter("ignore")
        yield
