"""The tensors that a script has offered and that the global model lacks, as it can with `spec.model.initial`.

They are followed through weak references, so that an offer takes no memory. In place of an offered copy, the torch
parameter with its values is followed, if the heap has exactly one.
"""

from __future__ import annotations

import sys
import weakref
from collections.abc import Callable, Collection, Mapping
from functools import partial
from typing import Any

import numpy as np

from ...base.heap import find_instances
from ...tensors import foreign, torch_module
from ...tensors.dtypes import FLOATS
from . import frozen, leaves
from .round_starts import take_sample

Reference = Callable[[], Any]
"""Returns a tensor, or None once the script has released it."""


class OfferedTensors:
    """The floating-point tensors of an offer. Call `follow` before the script trains."""

    def __init__(self, offer: Any = None) -> None:
        found = {name: _refer_to(slot) for name, slot in leaves.slots(offer)}
        self.names = frozenset(leaves.leaves(offer))
        self._references = {name: reference for name, reference in found.items() if reference is not None}
        self._digests = _take_digests(offer)
        self._before: dict[str, tuple[tuple[int, ...], object]] = {}
        self._replaceable: set[str] = set()

    def follow(self, is_followed: Callable[[str], bool], exchanged: Collection[str]) -> None:
        """Record the values of some tensors, except for further names of an exchanged one. Forget all others."""
        self._references |= _refer_to_originals(self._digests, is_followed)
        tensors = {name: reference() for name, reference in self._references.items()}
        tied = {id(tensor) for name, tensor in tensors.items() if name in exchanged}
        followed = {
            name: tensor
            for name, tensor in tensors.items()
            if tensor is not None and id(tensor) not in tied and is_followed(name)
        }
        self._references = {name: self._references[name] for name in followed}
        self._before = {name: _describe(tensor) for name, tensor in followed.items()}
        # A torch module also releases its tensors when it moves to a device.
        self._replaceable = {name for name, tensor in followed.items() if not leaves.is_tensor(tensor)}

    @property
    def follows_any(self) -> bool:
        """Whether `follow` has recorded a tensor."""
        return bool(self._before)

    def list_tensors(self) -> dict[str, Any]:
        """Return the followed tensors that the script still has."""
        tensors = {name: self._references[name]() for name in self._before}
        return {name: tensor for name, tensor in tensors.items() if tensor is not None and not _is_deleted(tensor)}

    def find_changed(self) -> dict[str, Any]:
        """Return the followed tensors whose values have changed in place."""
        return {name: tensor for name, tensor in self.list_tensors().items() if _describe(tensor) != self._before[name]}

    def list_released(self) -> dict[str, tuple[int, ...]]:
        """Return the shapes of the followed arrays that the script no longer has."""
        return {name: self._before[name][0] for name in sorted(self._replaceable - self.list_tensors().keys())}

    def find_replaced(self) -> dict[str, tuple[int, ...]]:
        """Return the shapes of the arrays that the script has replaced, as `head = head - step` does."""
        return {name: shape for name, shape in self.list_released().items() if not _has_jax_copy(*self._before[name])}


def _take_digests(offer: Any) -> dict[str, str]:
    """Return digests of the tensors whose values can identify a parameter, which zeros and ones cannot."""
    if torch_module.loaded() is None:
        return {}
    values = leaves.leaves(offer).items()
    samples = {name: take_sample(each) for name, each in values if leaves.is_tensor(each) or type(each) is np.ndarray}
    return {name: sample.digest for name, sample in samples.items() if sample and sample.is_varied}


def _refer_to_originals(digests: Mapping[str, str], is_followed: Callable[[str], bool]) -> dict[str, Reference]:
    """Return references to the only parameters with some digests. Of several, any may be a teacher or a personal one."""
    tied = {digest for name, digest in digests.items() if not is_followed(name)}
    wanted = {name: digest for name, digest in digests.items() if digest not in tied}
    if not wanted:  # looking through all objects takes a tenth of a second
        return {}
    parameters: dict[str, list[Any]] = {}
    for parameter in find_instances(torch_module.loaded().nn.Parameter):
        if sample := take_sample(parameter):
            parameters.setdefault(sample.digest, []).append(parameter)
    matches = {name: parameters.get(digest, []) for name, digest in wanted.items()}
    return {name: weakref.ref(found[0]) for name, found in matches.items() if len(found) == 1}


def _refer_to(slot: leaves.Slot) -> Reference | None:
    value = slot.value
    if isinstance(value, float | np.floating):
        return partial(slot.container.get, slot.key) if isinstance(slot.container, dict) else None
    if leaves.dtype_code(value) not in FLOATS:
        return None
    if isinstance(value, np.ndarray) and leaves.is_tensor(value.base):
        value = value.base
    if not leaves.is_tensor(value):
        return weakref.ref(value)
    if not frozen.is_dense(value):
        return None
    # The tensors of a state dict are temporary, but their storage is the module's.
    storage = weakref.ref(value.untyped_storage())
    return partial(_view_storage, storage, value.dtype, value.storage_offset(), value.shape, value.stride())


def _view_storage(reference: Reference, dtype: Any, *position: Any) -> Any:
    storage = reference()
    if storage is None or not storage.nbytes():  # FSDP frees a storage by resizing it
        return None
    return torch_module.loaded().empty(0, dtype=dtype, device=storage.device).set_(storage, *position)


def _describe(tensor: Any) -> tuple[tuple[int, ...], object]:
    values = tensor if leaves.is_tensor(tensor) else foreign.to_numpy(tensor)
    return leaves.shape_of(tensor), leaves.checksum(values)


def _is_deleted(tensor: Any) -> bool:
    return foreign.is_jax_array(tensor) and bool(tensor.is_deleted())


def _has_jax_copy(shape: tuple[int, ...], checksum: object) -> bool:
    """Return whether JAX has an array with these values. A compiled step returns new arrays even for frozen layers."""
    arrays = sys.modules["jax"].live_arrays() if "jax" in sys.modules else ()
    alike = (array for array in arrays if array.shape == shape and leaves.dtype_code(array) in FLOATS)
    return any(_describe(array) == (shape, checksum) for array in alike)
