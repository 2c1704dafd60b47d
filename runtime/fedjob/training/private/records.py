"""The values inside a record or a batch, however the script nests them."""

from __future__ import annotations

import copy
import dataclasses
from collections.abc import Iterable, Iterator, Mapping, Sequence, Sized
from typing import Any

import numpy as np
import torch
from blake3 import blake3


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


def rank_by_unusualness(records: Sequence[Any]) -> list[int]:
    """Return the positions of records, ending with the one whose values or sizes are farthest from the others'."""
    profiles = [_profile(record) for record in records]
    width = min(map(len, profiles))
    table = np.nan_to_num(np.array([profile[:width] for profile in profiles]), nan=1e30, posinf=1e30, neginf=-1e30)
    deviations = abs(table - np.median(table, axis=0))
    scores = deviations / (deviations.mean(axis=0) + 1e-30)
    return list(np.argsort(scores.max(axis=1, initial=0), kind="stable"))


def _profile(record: Any) -> list[float]:
    """Return the size, the least and the greatest number of each value."""
    numbers: list[float] = []
    for value in list_values(record):
        if isinstance(value, torch.Tensor) and value.layout == torch.strided and not value.is_complex():
            value = value.detach().double().cpu().numpy()
        array = np.asarray(value) if isinstance(value, np.ndarray | np.generic | int | float) else None
        if array is not None and array.size and array.dtype.kind in "biuf":
            numbers += [array.size, float(array.min()), float(array.max())]
        else:
            numbers += [len(value) if isinstance(value, str | bytes) else 0, 0, 0]
    return numbers


def copy_record(record: Any) -> Any:
    """Return a deep copy. A row of a large tensor is copied alone, not with the storage that it is a view of."""
    clones = {id(tensor): tensor.detach().clone() for tensor in list_tensors(record)}
    return copy.deepcopy(record, clones)


def digest_record(record: Any) -> bytes | None:
    """Return a digest of a record's content, or None if it has a value whose content is unknown."""
    digest = blake3()
    for value in list_values(record):
        content = _read_bytes(value)
        if content is None:
            return None
        digest.update(len(content).to_bytes(8) + content)
    return digest.digest(length=16)


def digest_halves(record: Any) -> tuple[bytes, bytes] | None:
    """Return a digest of each half of a record's largest floating-point array; None without two such numbers."""
    arrays = [value for value in list_values(record) if _has_floats(value)]
    features = max(arrays, key=lambda array: array.nbytes, default=None)
    content = _read_bytes(features) if features is not None else None
    if features is None or content is None or len(content) < 2 * features.itemsize:
        return None
    middle = len(content) // features.itemsize // 2 * features.itemsize
    return blake3(content[:middle]).digest(length=16), blake3(content[middle:]).digest(length=16)


def _has_floats(value: Any) -> bool:
    if isinstance(value, torch.Tensor):
        return value.is_floating_point()
    return isinstance(value, np.ndarray) and value.dtype.kind == "f"


def _read_bytes(value: Any) -> bytes | None:
    if isinstance(value, torch.Tensor) and value.layout == torch.strided:
        return value.detach().cpu().flatten().clone().view(torch.uint8).numpy().tobytes()
    if isinstance(value, np.ndarray | np.generic) and not value.dtype.hasobject:
        return value.tobytes()
    if value is None or isinstance(value, str | bytes | int | float):
        return repr(value).encode()
    return None
