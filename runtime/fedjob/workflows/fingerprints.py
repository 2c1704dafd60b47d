"""Whether a value of a custom workflow has changed, also if no checkpoint can hold it.  PURE"""

from __future__ import annotations

import hashlib
import io
import itertools
import pickle
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from types import ModuleType, SimpleNamespace
from typing import Any

import numpy as np

from .state_codec import NotStorable, Packer


def take_fingerprint(value: Any, names: Mapping[str, Any]) -> Any:
    """Return something that compares equal, within this process, for as long as the value stays the same."""
    try:
        return _Fingerprint(names).pack(value, "")
    except Exception:  # noqa: BLE001 - it contains itself, or is a package's proxy that raises on any access
        return [_Identity(value), _hash_state(value)]


class _Fingerprint(Packer):
    """Packs any value, only to see whether it changes."""

    def _packed(self, value: Any, place: str, part: Callable[..., Any]) -> list[Any]:
        is_at_rest = isinstance(value, io.IOBase) and (value.closed or not value.readable())  # such as a log file
        if isinstance(value, itertools.count):  # many packages number their objects with one
            return [_Identity(value), repr(value)]
        if isinstance(value, Iterator) and not is_at_rest:
            return [object()]  # it may have advanced
        with suppress(NotStorable):
            packed = super()._packed(value, place, part)
            return [_Identity(value)] if packed[0] == "tree" else packed
        return [_Identity(value), _hash_state(value)]

    def _data(self, array: Any) -> str:
        return hashlib.sha256(np.asarray(array).tobytes()).hexdigest()


class _Identity:
    def __init__(self, value: Any) -> None:
        self.value = value

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Identity) and other.value is self.value

    def __hash__(self) -> int:
        return id(self.value)


class _StatePickler(pickle.Pickler):
    def persistent_id(self, value: Any) -> int | None:
        """Stop at code and at fedjob's objects, such as trees and peers."""
        is_code = isinstance(value, ModuleType) or (callable(value) and hasattr(value, "__qualname__"))
        return 0 if is_code or type(value).__module__.startswith("fedjob.") else None


def _hash_state(value: Any) -> str:
    """Return a digest of the state of a package's object, such as an optimizer. Nothing ever reads the pickle."""
    digest = hashlib.sha256()
    with suppress(Exception):  # it has a lock or a file, so only its identity counts
        _StatePickler(SimpleNamespace(write=digest.update)).dump(value)
    return digest.hexdigest()
