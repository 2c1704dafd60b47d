"""State dicts of plain values and tensors, which a site can save and load without running code."""

from __future__ import annotations

from collections import Counter, OrderedDict, defaultdict, deque
from pathlib import Path
from typing import Any

import numpy as np
import torch

_MAPPINGS = (dict, OrderedDict, Counter)
_KIND = "__fedjob_kind__"
_FACTORIES = {each.__name__: each for each in (int, float, list, dict, set)}
_LEAVES = (type(None), bool, int, float, complex, str, bytes, torch.dtype, torch.device, torch.Size)


def is_plain(value: Any) -> bool:
    """Return whether a safe `torch.load` reads a value, once NumPy's numbers are Python's."""
    if type(value) in _MAPPINGS:
        return all(map(is_plain, (*value, *value.values())))
    if type(value) in (list, tuple, set):
        return all(map(is_plain, value))
    return type(value) in _LEAVES or isinstance(value, torch.Tensor | np.generic)


def same(one: Any, other: Any) -> bool:
    """Return whether two plain values are equal. A list equals a tuple, and NaN itself."""
    if isinstance(one, dict) and isinstance(other, dict):
        return one.keys() == other.keys() and all(same(value, other[key]) for key, value in one.items())
    if isinstance(one, list | tuple) and isinstance(other, list | tuple):
        return len(one) == len(other) and all(map(same, one, other, strict=True))
    if isinstance(one, torch.Tensor) and isinstance(other, torch.Tensor):
        return torch.equal(one.cpu(), other.cpu())
    if isinstance(one, torch.Tensor) or isinstance(other, torch.Tensor):
        return False
    return bool(one == other or (one != one and other != other))


def merged(saved: Any, old: Any, new: Any) -> dict[str, Any]:
    """Return a saved state dict with the entries that the script has changed.

    old, new: the state dict of the object as the script built it then, and as it builds it now.
    """
    return {**saved, **{key: value for key, value in new.items() if key not in old or not same(value, old[key])}}


def encoded(value: Any) -> Any:
    """Return a state dict as plain values. Raises TypeError, with the name of a type that has no such form."""
    kind = type(value)
    if kind in _MAPPINGS:
        return kind({encoded(key): encoded(each) for key, each in value.items()})
    if kind in (list, tuple, set):
        return kind(map(encoded, value))
    if isinstance(value, np.generic):
        return value.item()
    if kind is np.ndarray and value.dtype.kind in "biuf":
        return {_KIND: "array", "value": torch.tensor(value.copy(), device="cpu")}
    if kind is deque:
        return {_KIND: "deque", "value": encoded(list(value)), "maxlen": value.maxlen}
    if kind is defaultdict and value.default_factory in _FACTORIES.values():
        return {_KIND: "defaultdict", "value": encoded(dict(value)), "factory": value.default_factory.__name__}
    if isinstance(value, Path):
        return {_KIND: "path", "value": str(value)}
    if not is_plain(value):
        raise TypeError(kind.__name__)
    return value


def decoded(value: Any) -> Any:
    """Return the state dict that `encoded` was given."""
    kind = type(value)
    if kind in (list, tuple):
        return kind(map(decoded, value))
    if kind not in _MAPPINGS:
        return value
    match value.get(_KIND):
        case "array":
            return value["value"].numpy()
        case "deque":
            return deque(decoded(value["value"]), value["maxlen"])
        case "defaultdict":
            return defaultdict(_FACTORIES[value["factory"]], decoded(value["value"]))
        case "path":
            return Path(value["value"])
    return kind({key: decoded(each) for key, each in value.items()})
