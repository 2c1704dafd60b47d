"""The statistics of Keras's batch normalization that a result lacks, as one made of `trainable_weights` does.

A Keras variable does not refer to its layer, so the layers are found on the heap.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable
from typing import Any

from ...base.heap import find_instances
from ...model import FLModel
from ...tensors import foreign
from . import leaves, left_behind


class KerasStatistics:
    """The batch normalization layers of this process, from before a round's training."""

    def __init__(self) -> None:
        self._layers = _find_layers()
        self._before = {id(each): _take_checksum(each) for layer in self._layers for each in layer.weights}

    def find_lost(self, result: FLModel, chosen: Callable[[str], bool]) -> list[str]:
        """Return the paths of the changed statistics that a result lacks, although it has their layer's weights.

        chosen: whether the job exchanges the tensor of a name.
        """
        exchanged = [value for name, value in leaves.leaves(result.params).items() if chosen(name)]
        lost: list[str] = []
        for layer in self._layers:
            trained = self._select_changed(layer.trainable_weights)
            if not trained or left_behind.find_unsaved(trained, exchanged):
                continue  # a frozen or personal layer
            statistics = self._select_changed([layer.moving_mean, layer.moving_variance])
            lost += left_behind.find_unsaved(statistics, [result.params, result.keep])
        return sorted(lost)

    def _select_changed(self, variables: Iterable[Any]) -> dict[str, Any]:
        return {each.path: each for each in variables if _take_checksum(each) != self._before.get(id(each))}


def _find_layers() -> list[Any]:
    keras = sys.modules.get("keras")
    if not hasattr(keras, "Variable"):  # not Keras 3
        return []
    assert keras is not None
    return [layer for layer in find_instances(keras.layers.BatchNormalization) if getattr(layer, "built", False)]


def _take_checksum(variable: Any) -> object:
    return leaves.checksum(foreign.to_numpy(variable))
