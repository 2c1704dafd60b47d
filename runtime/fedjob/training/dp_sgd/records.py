"""The values inside a record or a batch, however the script nests them."""

from __future__ import annotations

import copy
import dataclasses
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sized
from typing import Any

import numpy as np
import torch
from blake3 import blake3

_LEAST_FEATURES = 4  # with fewer, different people are often equal in all of them


def list_values(record: Any) -> Iterator[Any]:
    """Yield the tensors, arrays, numbers and other objects in nested sequences, mappings and dataclasses."""
    if isinstance(record, torch.Tensor):  # the usual case, ahead of the slower tests
        yield record
        return
    if isinstance(record, Mapping):
        parts = list(record.values())
    elif isinstance(record, list | tuple):
        parts = list(record)
    elif dataclasses.is_dataclass(record) and not isinstance(record, type):
        parts = [getattr(record, field.name, None) for field in dataclasses.fields(record)]
    else:
        yield record
        return
    for part in parts:
        yield from list_values(part)


def list_tensors(record: Any) -> list[torch.Tensor]:
    """Return the tensors among `list_values`."""
    return [value for value in list_values(record) if isinstance(value, torch.Tensor)]


def list_operands(values: Iterable[Any]) -> list[torch.Tensor]:
    """Return the tensors among the arguments or results of an operation. Faster than `list_tensors`."""
    tensors = []
    for value in values:
        if isinstance(value, torch.Tensor):
            tensors.append(value)
        elif isinstance(value, (list, tuple)):
            tensors += list_operands(value)
    return tensors


def list_shapes(record: Any) -> tuple[tuple[int, ...], ...]:
    """Return the shape of each value; the length stands for the shape of a text."""
    shapes = []
    for value in list_values(record):
        if isinstance(value, torch.Tensor | np.ndarray):
            shapes.append(tuple(value.shape))
        else:
            shapes.append((len(value),) if isinstance(value, Sized) else ())
    return tuple(shapes)


def copy_record(record: Any) -> Any:
    """Return a deep copy. A row of a large tensor is copied alone, not with the storage that it is a view of."""
    clones = {id(tensor): tensor.detach().clone() for tensor in list_tensors(record)}
    return copy.deepcopy(record, clones)


def read_values(record: Any) -> list[Any]:
    """Return `list_values`, with NumPy arrays in place of dense tensors and of NumPy's scalars."""
    values = []
    for value in list_values(record):
        if isinstance(value, torch.Tensor) and value.layout == torch.strided:
            numpy_lacks_dtype = value.is_floating_point() and value.element_size() < 4
            values.append((value.float() if numpy_lacks_dtype else value).numpy(force=True))
        else:
            values.append(np.asarray(value) if isinstance(value, np.generic) else value)
    return values


def digest_values(values: Iterable[Any]) -> bytes | None:
    """Return a digest of `read_values`, or None if the content of one is unknown."""
    digest = blake3()
    for value in values:
        if isinstance(value, np.ndarray) and not value.dtype.hasobject:
            content = value.tobytes()
        elif value is None or isinstance(value, str | bytes | int | float):
            content = repr(value).encode()
        else:
            return None
        digest.update(len(content).to_bytes(8) + content)
    return digest.digest(length=16)


def digest_halves(values: Iterable[Any]) -> tuple[bytes, bytes] | None:
    """Return a digest of each half of the largest floating-point array; None if it has too few numbers."""
    arrays = [value.ravel() for value in values if isinstance(value, np.ndarray) and value.dtype.kind == "f"]
    features = max(arrays, key=len, default=np.empty(0))
    if len(features) < _LEAST_FEATURES:
        return None
    first, second = (blake3(half.tobytes()).digest(length=16) for half in np.array_split(features, 2))
    return first, second


def locate_record(record: Any) -> Hashable:
    """Return the addresses of a record that has only arrays, else the identity of its container; None for a value.

    A record with other values too may share an array rightly, as a placeholder or a row of a lookup table.
    """
    addresses = []
    for value in list_values(record):
        if isinstance(value, torch.Tensor) and value.numel():
            addresses.append(value.data_ptr())
        elif isinstance(value, np.ndarray) and value.size:
            addresses.append(value.ctypes.data)
        else:
            return id(record) if isinstance(record, dict | list | tuple) else None
    return tuple(addresses)
