"""The leaves of a script's nested dicts and lists: their names, and how to write and compare them."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, MutableMapping, MutableSequence
from typing import Any, NamedTuple

import numpy as np

from ...tensors import foreign, named_tuples, torch_module
from ...tensors.conversion import widened
from ...tensors.dtypes import CODES, FLOATS, numpy_code, numpy_dtype
from ...tensors.extents import extent_of, is_plain_tensor
from ...tensors.tree import blocks, in_memory
from ...transport.objects.chunks import digest
from . import frozen

_LEAST_TOLERANCE = 1e-5  # relative; allows for a conversion there and back, such as log and exp
_CONTAINERS = (Mapping, list, tuple)
_IMMUTABLE = "use a dict or a list, or take the params of fedjob.receive() without into="


class Slot(NamedTuple):
    """A value in a tree, with the container that has it under `key`."""

    container: Any
    key: Any
    value: Any


def slots(tree: Any, prefix: str = "") -> Iterator[tuple[str, Slot]]:
    """Yield every node below the root of a tree, with its name in a tensor file."""
    for label, key, child in _children(tree):
        yield prefix + label, Slot(tree, key, child)
        if _is_container(child):
            yield from slots(child, f"{prefix}{label}/")


def leaves(tree: Any, prefix: str = "") -> dict[str, Any]:
    """Return the values of a tree that are no containers, by their names in a tensor file."""
    found: dict[str, Any] = {}
    for label, _, child in _children(tree):
        if _is_container(child):
            found |= leaves(child, f"{prefix}{label}/")
        else:
            found[prefix + label] = child
    return found


def map_leaves(tree: Any, change: Callable[[str, Any], Any], name: str = "") -> Any:
    """Return a received tree with `change(name, value)` in place of each leaf."""
    if not _is_container(tree):
        return change(name, tree)
    prefix = f"{name}/" if name else ""
    children = {key: map_leaves(child, change, prefix + label) for label, key, child in _children(tree)}
    if isinstance(tree, tuple):
        return tuple.__new__(type(tree), children.values())
    return children if isinstance(tree, Mapping) else list(children.values())


def _is_container(value: Any) -> bool:
    return isinstance(value, _CONTAINERS)


def _children(node: Any) -> Iterator[tuple[str, Any, Any]]:
    """Yield the label, the key and the value of each item of a container."""
    if isinstance(node, Mapping):
        yield from ((str(key), key, child) for key, child in node.items())
    elif isinstance(node, tuple) and named_tuples.is_named(node):
        yield from zip(type(node)._fields, range(len(node)), node, strict=True)  # type: ignore[attr-defined]
    elif isinstance(node, list | tuple):
        yield from ((str(at), at, child) for at, child in enumerate(node))


def is_tensor(value: Any) -> bool:
    """Return whether a value is a torch tensor of any kind."""
    torch = torch_module.loaded()
    return torch is not None and isinstance(value, torch.Tensor)


def shape_of(value: Any) -> tuple[int, ...]:
    """Return the shape of a tensor, variable, number or list of numbers."""
    return tuple(value.shape if hasattr(value, "shape") else np.shape(value))


def is_immutable(value: Any) -> bool:
    """Return whether a value can only be replaced in its container, as a number or a JAX array."""
    if is_tensor(value) or foreign.is_variable(value):
        return False
    is_scalar = isinstance(value, np.generic)
    return is_scalar or _is_container(value) or foreign.is_jax_array(value) or not hasattr(value, "__setitem__")


def why_unwritable(slot: Slot) -> str:
    """Return why a slot cannot take new values, and the fix; "" if it can."""
    value = slot.value
    if is_immutable(value):
        if isinstance(slot.container, MutableMapping | MutableSequence):
            return ""
        return f"is immutable, and so is the {type(slot.container).__name__} that holds it; {_IMMUTABLE}"
    if is_tensor(value) and value.is_meta:
        return "is on the meta device, where it holds no data; load or initialize the model first"
    if (extent := extent_of(value)) and extent.repeats_elements:
        return "is an expanded view, whose elements share memory; give it memory of its own with clone() or copy()"
    if isinstance(value, np.ndarray) and not value.flags.writeable:
        return "is a read-only array; pass the arrays or variables that the model computes with"
    return ""


def write(slot: Slot, received: Any) -> Any:
    """Put received values into a slot; return what the slot then holds."""
    own = slot.value
    if is_immutable(own):
        new = foreign.to_jax(received, like=own) if foreign.is_jax_array(own) else received
        slot.container[slot.key] = new
        return new
    if is_tensor(own):
        own.detach().copy_(to_torch(received))
    elif foreign.is_variable(own):
        own.assign(foreign.to_numpy(received).astype(foreign.to_numpy(own).dtype))
    else:
        own[...] = foreign.to_numpy(received)
    return own


def to_torch(value: Any) -> Any:
    """Return a received value as a torch tensor."""
    torch = torch_module.loaded()
    if is_tensor(value):
        return value
    array = np.asarray(value)
    if not array.size:
        return torch.empty(array.shape, device="cpu")
    raw = torch.from_numpy(np.array(array.reshape(-1)).view(np.uint8))  # torch does not know NumPy's bfloat16
    return raw.view(getattr(torch, array.dtype.name)).reshape(array.shape)


def dtype_code(value: Any) -> str:
    """Return the safetensors code of a value's dtype; "" if it has none."""
    dtype = getattr(value, "dtype", "")
    if isinstance(dtype, np.dtype):
        return numpy_code(dtype) if dtype.isnative else ""
    return CODES.get(str(dtype).removeprefix("torch."), "")


def checksum(value: Any) -> object:
    """Return a checksum of a tensor or an array, computed on its device."""
    if is_tensor(value):
        return frozen.checksum(value.detach())
    return digest(np.ascontiguousarray(value).reshape(-1).view(np.uint8).data)


def are_close(own: Any, received: Any, narrowest: str = "F64") -> bool:
    """Return whether two tensors have the same numbers, apart from rounding to the narrower of their dtypes.

    narrowest: another dtype that the numbers may have passed through.
    """
    if shape_of(own) != shape_of(received):
        return False
    pair = in_memory([each if is_plain_tensor(each) else foreign.to_numpy(each) for each in (own, received)])
    ours, theirs = pair.layout.specs
    relative, absolute = _tolerances({ours.dtype, theirs.dtype, narrowest}) if ours.dtype in FLOATS else (0.0, 0.0)
    for block in blocks(ours):
        here, there = pair.read(ours, *block), pair.read(theirs, *block)
        if here.dtype == there.dtype and here.tobytes() == there.tobytes():
            continue
        here, there = widened(here).astype(np.float64), widened(there).astype(np.float64)
        largest = np.abs(there[np.isfinite(there)]).max(initial=0.0)
        if not np.allclose(here, there, rtol=0.0, atol=relative * largest + absolute, equal_nan=True):
            return False
    return True


def _tolerances(dtypes: set[str]) -> tuple[float, float]:
    """Return the relative and the absolute error of rounding to the least precise of some dtypes."""
    import ml_dtypes

    limits = [ml_dtypes.finfo(numpy_dtype(code)) for code in dtypes & FLOATS]  # type: ignore[no-untyped-call]
    relative = max(_LEAST_TOLERANCE, *(float(each.eps) for each in limits))
    return relative, max(float(each.smallest_subnormal) for each in limits)
