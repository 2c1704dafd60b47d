"""Zero-copy access to the bytes of live tensors and arrays.  PURE

Non-contiguous tensors are gathered and GPU tensors are staged one chunk at a time; no tensor is ever copied
as a whole. Only JAX arrays and Keras variables on an accelerator are, as their libraries do it.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, NamedTuple

import numpy as np

from ..errors import CodecError
from . import foreign, torch_module, unsupported
from .dtypes import CODES, Bytes, numpy_code
from .extents import address_of

_FORMS = {int: "int", float: "float"}


class Leaf(NamedTuple):
    """A tensor of a tree.

    form: torch, numpy, int, float or scalar. source: returns its bytes [start, stop). memory: equal for
    tensors that share memory.
    """

    dtype: str
    shape: tuple[int, ...]
    form: str
    source: Callable[[int, int], Bytes]
    memory: Any = None


def leaf(value: Any, path: tuple[str, ...]) -> Leaf:
    """Return a value as a leaf. path: its place in the tree. Raises CodecError, with a remedy, if it cannot be sent."""
    torch = torch_module.loaded()
    if foreign.is_jax_array(value) or foreign.is_variable(value):
        value = _on_host(value, path)
    is_tensor = torch is not None and isinstance(value, torch.Tensor)
    if why := unsupported.tensor(torch, value) if is_tensor else unsupported.other(value):
        raise CodecError(f"{where(path)}: {why}")
    return _torch_leaf(value) if is_tensor else _numpy_leaf(value)


def _on_host(value: Any, path: tuple[str, ...]) -> Any:
    try:
        return foreign.to_numpy(value)
    except (RuntimeError, TypeError, ValueError) as e:  # such as a donated JAX array, or a random key
        raise CodecError(f"{where(path)}: cannot be read as a NumPy array: {e}") from e


def _numpy_leaf(value: Any) -> Leaf:
    """Describe an array, or a numpy or Python number."""
    form = "scalar" if isinstance(value, np.generic) else _FORMS.get(type(value), "numpy")
    array = np.asarray(value, dtype=np.int64 if form == "int" else None)
    if not array.dtype.isnative:
        array = array.astype(array.dtype.newbyteorder("<"))
    code = numpy_code(array.dtype)
    is_array = form == "numpy" and array.size > 1
    memory = (address_of(array), code, array.shape, array.strides) if is_array else None
    return Leaf(code, array.shape, form, partial(_read_array, array), memory)


def _read_array(array: Any, start: int, stop: int) -> Bytes:
    if array.flags.c_contiguous:
        return array.reshape(-1).view(np.uint8).data[start:stop]  # type: ignore[no-any-return]
    item = array.itemsize
    a, b = start // item, -(-stop // item)
    gathered = np.concatenate(list(_gather(array, a, b)) or [array.reshape(-1)]).view(np.uint8)
    return gathered[start - a * item : stop - a * item].data


def _torch_leaf(tensor: Any) -> Leaf:
    code = CODES[str(tensor.dtype).removeprefix("torch.")]
    live = tensor.detach().resolve_neg()
    shape = tuple(live.shape)
    torch_module.synchronize(live)
    # Identifies tied weights, which `state_dict` returns under two names.
    memory = (live.device, live.data_ptr(), code, shape, live.stride()) if live.numel() else None
    return Leaf(code, shape, "torch", partial(_read_tensor, live), memory)


def _read_tensor(live: Any, start: int, stop: int) -> Bytes:
    if live.is_cpu and live.is_contiguous():
        return torch_module.view_bytes(live)[start:stop]
    torch = torch_module.loaded()
    item = live.element_size()
    a, b = start // item, -(-stop // item)
    if live.is_contiguous():
        # A tensor of one element counts as contiguous whatever its strides are.
        elements = live.as_strided((live.numel(),), (1,))[a:b]
    else:
        elements = torch.cat(list(_gather(live, a, b)))
    data = elements.view(torch.uint8)[start - a * item : stop - a * item]
    if live.is_cuda:
        # Pinned memory allows copies at full bus speed; torch's caching allocator reuses it for each chunk.
        staged = torch.empty(data.numel(), dtype=torch.uint8, pin_memory=True, device="cpu")
        staged.copy_(data)
        data = staged
    return torch_module.view_bytes(data.cpu())


def _gather(tensor: Any, a: int, b: int) -> Iterator[Any]:
    """Yield elements [a, b) of a non-contiguous tensor or array in row-major order, as flat slices.

    Whole rows are copied together; partial rows recurse into their sub-rows, so that nothing outside [a, b)
    is copied.
    """
    if tensor.ndim <= 1:
        yield tensor.reshape(-1)[a:b]
        return
    row = math.prod(tensor.shape[1:])
    first, last = -(-a // row), b // row
    if first > last:  # [a, b) lies within one row
        yield from _gather(tensor[last], a - last * row, b - last * row)
        return
    if a < first * row:
        yield from _gather(tensor[first - 1], a - (first - 1) * row, row)
    if first < last:
        yield tensor[first:last].reshape(-1)
    if last * row < b:
        yield from _gather(tensor[last], 0, b - last * row)


def plain_bytes(value: Any) -> int:
    """Return the size of a plain tensor or array in bytes; 0 for any other value, which is not inspected."""
    torch = torch_module.loaded()
    if torch is not None and type(value) in (torch.Tensor, torch.nn.Parameter):
        return int(value.numel() * value.element_size())
    return value.nbytes if type(value) is np.ndarray else 0


def where(path: Sequence[str]) -> str:
    """Format a place in a tree for a message."""
    return "/".join(path) or "the value itself"
