"""Sketches of gradients: 64 random projections of each weight's gradient, whatever its size."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any

import numpy as np
import torch

from .observation import Array

_SIDE = 8


class Sketcher:
    """Projects the gradients of these weights, each as a matrix from both sides. It computes on the CPU."""

    def __init__(self, weights: Sequence[Any]) -> None:
        self._weights = weights
        self._autograd: dict[Any, torch.Tensor] = {}
        self._projections = {}
        rng = np.random.default_rng(0)
        for weight in weights:
            rows = max(len(weight), 1) if weight.dim() else 1
            left, right = _draw_projection(rows, rng), _draw_projection(weight.numel() // rows, rng)
            self._projections[weight] = left.T.to(weight.dtype), right.to(weight.dtype)

    @contextmanager
    def recording_autograd(self) -> Iterator[None]:
        """Copy each weight's gradient as autograd delivers it: the script may clip `grad` before its step."""
        with ExitStack() as hooks:
            hooks.callback(self._autograd.clear)
            for weight in self._weights:
                hooks.callback(weight.register_hook(partial(self._record, weight)).remove)
            yield

    def sketch_records(self) -> Array:
        """Return the sketches of the records' gradients, as [record, weight, sketch]."""
        sketches = [self._sketch(weight, weight.grad_sample) for weight in self._weights]
        return np.stack(sketches, axis=1)

    def sketch_autograd(self) -> Array:
        """Return the sketches of the recorded gradients, as [weight, sketch]."""
        sketches = np.zeros((len(self._weights), _SIDE**2))
        for at, weight in enumerate(self._weights):
            if weight in self._autograd:
                sketches[at] = self._sketch(weight, self._autograd[weight].unsqueeze(0))[0]
        return sketches

    def _record(self, weight: Any, gradient: torch.Tensor | None) -> None:
        if gradient is not None:
            self._autograd[weight] = gradient.detach().to_dense().clone()

    def _sketch(self, weight: Any, gradients: torch.Tensor) -> Array:
        left, right = self._projections[weight]
        matrices = gradients.detach().reshape(len(gradients), left.shape[1], right.shape[0])
        with torch.autocast(weight.device.type, enabled=False):
            projected = left @ matrices @ right
        sketches: Array = projected.flatten(1).cpu().double().numpy()
        return sketches


def _draw_projection(size: int, rng: np.random.Generator) -> torch.Tensor:
    """Return a matrix [size, 8] that keeps norms on average, and exactly if size is at most 8."""
    if size <= _SIDE:
        return torch.from_numpy(np.eye(size, _SIDE))
    return torch.from_numpy(rng.standard_normal((size, _SIDE)) / _SIDE**0.5)
