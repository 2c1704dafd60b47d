"""Values that cannot be sent as tensors: the reason for each, and what to send instead.  PURE

Values that would arrive altered are rejected too, such as a masked array, which would lose its mask.
"""

from __future__ import annotations

import dataclasses
import sys
from typing import Any

import numpy as np

from . import named_tuples
from .dtypes import CODES, numpy_code

_DENSE = f"send a dense tensor of {', '.join(CODES)}"
_INSTEAD = {  # by class name: the libraries need not be installed
    "DTensor": "it is sharded across devices; send value.full_tensor()",
    "FakeTensor": "it holds no data; create the model outside FakeTensorMode",
    "MaskedTensor": "its mask would be lost; send value.to_tensor(0)",
    "MaskedArray": "its mask would be lost; send value.filled(0)",
    "NestedTensor": "its rows differ in length; send torch.nested.to_padded_tensor(value, 0.0)",
    "DataFrame": "send value.to_numpy()",
    "Series": "send value.to_numpy()",
}
_PLAIN_ARRAYS = (np.ndarray, np.memmap)


def tensor(torch: Any, value: Any) -> str:
    """Return why a torch tensor cannot be sent, and the remedy; "" if it can. Reads no elements."""
    kind = type(value).__name__
    if torch.nn.parameter.is_lazy(value):
        return f"{_a(kind)} cannot be sent: it has no shape yet; run one batch through the model first"
    if type(value).__torch_dispatch__ is not torch.Tensor.__torch_dispatch__:  # a wrapper: its own storage has no data
        instead = _INSTEAD.get(kind, "send the plain tensors it consists of")
        return f"{_a(kind)} cannot be sent: {instead}"
    if value.is_nested:
        return f"a nested tensor cannot be sent: {_INSTEAD['NestedTensor']}"
    advice = _tensor_advice(torch, value)
    return advice and f"a {value.layout} tensor of {value.dtype} on {value.device} cannot be sent: {advice}"


def _tensor_advice(torch: Any, value: Any) -> str:
    if value.layout != torch.strided:
        return "send value.to_dense()"
    if value.is_meta:
        return "it holds no data; load or initialize the model first"
    if value.is_quantized:
        return "send value.dequantize()"
    if value.is_complex():
        return "send torch.view_as_real(value)"
    if str(value.dtype).removeprefix("torch.") not in CODES:
        return _DENSE
    reach = value.storage_offset() + _count_spanned(value)
    if value.numel() and value.untyped_storage().nbytes() < reach * value.element_size():
        return "its storage was freed; gather the full parameters first (FSDP: full_state_dict)"
    return ""


def _count_spanned(value: Any) -> int:
    """Return the number of elements in a tensor's storage from its first to its last."""
    if value.is_contiguous():
        return int(value.numel())
    return int(sum((n - 1) * step for n, step in zip(value.shape, value.stride(), strict=True))) + 1


def other(value: Any) -> str:
    """Return why a value other than a torch tensor cannot be sent, and the remedy; "" if it can."""
    kind = type(value).__name__
    if isinstance(value, np.ndarray | np.generic):
        return _array(value, kind)
    if type(value) is int:
        fits = -(1 << 63) <= value < 1 << 63
        return "" if fits else f"an integer of {value.bit_length()} bits does not fit in int64"
    if type(value) is float:
        return ""
    return f"{_a(kind)} cannot be sent: {_advice(value, kind)}"


def container(value: list[Any] | tuple[Any, ...]) -> str:
    """Return why a list or tuple cannot be sent: it is a subclass. "" if it can."""
    if type(value) in (list, tuple):
        return ""
    plain = "list" if isinstance(value, list) else "tuple"
    return f"{_a(type(value).__name__)} cannot be sent: it would arrive as a {plain}; send {plain}(value)"


def named_tuple(value: Any) -> str:
    """Return why a named tuple cannot be sent: the receiver could not find its class. "" if it can."""
    kind = type(value)
    if named_tuples.name_of(kind):
        return ""
    step = "define its class at module level, or send value._asdict()"
    return f"{_a(kind.__name__)} cannot be sent: its class cannot be found by name; {step}"


def _array(value: Any, kind: str) -> str:
    dtype = value.dtype
    if not numpy_code(dtype):
        return f"dtype {dtype} cannot be sent: {_dtype_advice(dtype)}"
    if isinstance(value, np.ndarray) and type(value) not in _PLAIN_ARRAYS:
        instead = _INSTEAD.get(kind, "it would arrive as a plain array; send numpy.array(value)")
        return f"{_a(kind)} cannot be sent: {instead}"
    return ""


def _dtype_advice(dtype: np.dtype[Any]) -> str:
    if dtype.names:
        return "send each field as a separate array"
    if dtype.kind == "O":
        return "its items are Python objects; send a numeric array"
    if dtype.kind in "mM":
        return "send value.astype('int64')"
    if dtype.kind == "c":
        return "send value.real and value.imag"
    if dtype.kind == "f":
        return "send value.astype('float64')"
    return f"expected one of {', '.join(CODES)}"


def _advice(value: Any, kind: str) -> str:
    if kind in _INSTEAD:
        return _INSTEAD[kind]
    if isinstance(value, bool | int | float | str):
        return f"it would arrive as a plain {_plain(value)}; send {_plain(value)}(value)"
    if isinstance(value, complex):
        return "send value.real and value.imag"
    if hasattr(value, "state_dict"):
        return "send value.state_dict()"
    if _is_pytree(value):
        return "send jax.tree.leaves(value), and restore it with jax.tree.unflatten"
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return "send its fields as a dict"
    if hasattr(value, "__array__") or hasattr(value, "__dlpack__"):
        return "send numpy.asarray(value)"
    return "send tensors, arrays, numbers or strings"


def _is_pytree(value: Any) -> bool:
    """Return whether JAX knows a value as a container, such as a module of Equinox."""
    tree_util = sys.modules.get("jax.tree_util")
    return tree_util is not None and not tree_util.all_leaves([value])


def _plain(value: Any) -> str:
    return next(kind.__name__ for kind in (int, float, str) if isinstance(value, kind))


def _a(kind: str) -> str:
    return f"{'an' if kind.lower().startswith(('a', 'e', 'i', 'o', 'un')) else 'a'} {kind}"
