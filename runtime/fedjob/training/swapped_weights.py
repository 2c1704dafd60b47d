"""Callbacks that write weights from an earlier round into the model, such as their own average of them."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

import torch

from ..client.weights.adapters import plain
from ..client.weights.frozen import checksum, is_dense
from .held_tensors import is_copy, tensors_of

_ENOUGH_ELEMENTS = 16  # for equal values not to be a coincidence


class SwapWatch:
    """Watches one exchanged weight during a round, if a callback has kept a tensor of its shape.

    saved: what `read` returned in the last round. report: takes the cause of a finding.
    """

    def __init__(
        self,
        module: Any,
        callbacks: Iterable[Any],
        saved: Any,
        chosen: Callable[[str], bool],
        report: Callable[[str], None],
    ) -> None:
        self._report = report
        weights = {plain(name): each for name, each in module.named_parameters()}
        self._name = _choose({name: each for name, each in weights.items() if chosen(name)})
        self._weight = weights.get(self._name, torch.empty(0, device="cpu"))
        self._kept: list[tuple[Any, torch.Tensor]] = []
        self._stepped = self._weight

        # If the global model is the site's own, the callbacks continue as in one long training.
        if self._name and saved is not None and saved != self.read():
            for callback in callbacks:
                for each in tensors_of(callback, weights).values():
                    if is_dense(each) and each.shape == self._weight.shape and not is_copy(each, self._weight):
                        self._kept.append((callback, each))
        self.note_step()

    def read(self) -> tuple[str, int]:
        """Return the checksum of the weight."""
        return checksum(self._weight)

    def note_step(self) -> None:
        """Note the weight as the optimizer has left it, before any callback runs."""
        if self._kept:
            self._stepped = self._weight.detach().clone()

    def check(self) -> None:
        """Report if the weight has become a callback's tensor since `note_step`."""
        if not self._kept or is_copy(self._stepped, self._weight):
            return
        for callback, kept in self._kept:
            if is_copy(kept, self._weight):
                self._report(
                    f"the callback {type(callback).__name__} replaced {self._name} with a copy that it has kept from "
                    "an earlier round, which undoes the global model; copy the weights again in on_train_start "
                    "(Hugging Face: on_train_begin), or swap them back before training continues"
                )
                self._kept = []
                return


def _choose(weights: dict[str, torch.Tensor]) -> str:
    """Return the name of a small trainable weight; "" if there is none."""
    sizes = {name: each.numel() for name, each in weights.items() if each.requires_grad and is_dense(each)}
    large_enough = [name for name, size in sizes.items() if size >= _ENOUGH_ELEMENTS]
    if large_enough:
        return min(large_enough, key=sizes.__getitem__)
    return max(sizes, key=sizes.__getitem__, default="")
