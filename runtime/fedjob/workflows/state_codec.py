"""Python values as JSON and a list of trees, from which they come back equal in value and type.  PURE

None, bools, numbers and text are themselves; any other value is a list that begins with its kind. A mutable value that
occurs twice comes back as one object. Classes and functions are stored by name, and never imported.
"""

from __future__ import annotations

import sys
from base64 import b64decode, b64encode
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from copy import deepcopy
from dataclasses import MISSING, fields, is_dataclass
from enum import Enum
from fractions import Fraction
from functools import partial, reduce
from types import BuiltinFunctionType
from typing import Any

import numpy as np
from pydantic import BaseModel

from ..tensors.tree import LazyTree, Tree, in_memory
from .siblings import SIBLINGS

_INLINE_BYTES = 1 << 16  # a larger array gets a file
_DEPTH = 100
_SEQUENCES = {kind.__name__: kind for kind in (list, tuple, set, frozenset)}
_MAPPINGS = {kind.__name__: kind for kind in (dict, OrderedDict, Counter)}
_LIBRARIES = ("builtins", "collections", "fedjob", "numpy")
_PLAIN_DTYPE_KINDS = "biufcmMSU"  # numbers, times and text, which their bytes and `dtype.str` describe completely

_PackPart = Callable[..., Any]  # packs a part of a value, given the part and optionally its place, such as "[3]"


class NotStorable(ValueError):  # noqa: N818
    """A value would not come back equal. The message begins with its place."""


class Packer:
    """Packs values of one checkpoint. names: what the user's file defines."""

    def __init__(self, names: Mapping[str, Any]) -> None:
        self._names = names
        self.trees: list[Tree] = []
        self._seen: dict[int, tuple[int, Any]] = {}  # the value is kept, so that its id stays its own

    def pack(self, value: Any, place: str, depth: int = 0) -> Any:
        """Return a value as JSON. place: its name, for messages. Raises NotStorable."""
        if value is None or type(value) in (bool, int, float, str):
            return value
        if id(value) in self._seen:
            return ["same", self._seen[id(value)][0]]
        if depth > _DEPTH:
            raise NotStorable(f"{place[:60]} contains itself")
        packed = self._packed(value, place, lambda part, step="": self.pack(part, place + step, depth + 1))
        self._seen[id(value)] = len(self._seen), value
        return packed

    def _packed(self, value: Any, place: str, pack_part: _PackPart) -> list[Any]:
        """Return a value as a list that begins with its kind. The first packer that knows its type decides."""
        if _is_tree(value):
            self.trees.append(value)
            return ["tree", len(self.trees) - 1]
        for pack_if_known in (self._pack_container, self._pack_data, self._pack_by_name):
            packed = pack_if_known(value, pack_part)
            if packed is not None:
                return packed
        raise NotStorable(f"{place} is a {type(value).__name__}, which a checkpoint cannot hold")

    def _pack_container(self, value: Any, pack_part: _PackPart) -> list[Any] | None:
        """Pack a container of the standard library, but no subclass of one. Return None for any other value."""
        kind = type(value)
        if kind in _SEQUENCES.values():
            return [kind.__name__, _pack_items(value, pack_part)]
        if kind in _MAPPINGS.values():
            return [kind.__name__, _pack_pairs(value, pack_part)]
        if kind is deque:
            return ["deque", _pack_items(value, pack_part), value.maxlen]
        if kind is defaultdict:
            factory = value.default_factory
            is_named = factory is None or self._name(factory) is not None
            # A lambda cannot be found again by its name, so the value that it returns stands in for it.
            default = factory if is_named else factory()
            return ["defaultdict", is_named, pack_part(default), _pack_pairs(value, pack_part)]
        return None

    def _pack_data(self, value: Any, pack_part: _PackPart) -> list[Any] | None:
        """Pack a range, a number that JSON lacks, bytes or a value of NumPy. Return None for any other value."""
        kind = type(value)
        if kind is range:
            return ["range", [value.start, value.stop, value.step]]
        if kind is complex:
            return ["complex", [value.real, value.imag]]
        if kind is Fraction:
            return ["Fraction", [value.numerator, value.denominator]]
        if kind is bytes:
            return ["bytes", b64encode(value).decode()]
        if kind is np.ndarray and value.dtype.kind in _PLAIN_DTYPE_KINDS:
            return ["array", value.dtype.str, value.shape, self._data(value)]
        if isinstance(value, np.generic) and value.dtype.kind in _PLAIN_DTYPE_KINDS:
            return ["scalar", value.dtype.str, value.shape, self._data(value)]
        if kind is np.random.Generator:
            return ["generator", pack_part(value.bit_generator.state)]
        return None

    def _pack_by_name(self, value: Any, pack_part: _PackPart) -> list[Any] | None:
        """Pack a function, a class or an instance of a class. Return None if no name leads back to it."""
        if callable(value) and (own_name := self._name(value)):
            return ["named", own_name]
        class_name = self._name(type(value))
        if class_name is None:
            return None
        if isinstance(value, Enum):
            return ["enum", class_name, pack_part(value.value)]
        if isinstance(value, tuple) and hasattr(type(value), "_fields"):
            return ["namedtuple", class_name, _pack_items(value, pack_part)]
        module, _ = class_name
        attributes = _attributes(value, own=not module or module.startswith("./"))
        if attributes is None:
            return None
        return ["object", class_name, [[key, pack_part(each, f".{key}")] for key, each in attributes.items()]]

    def _data(self, array: Any) -> str | int:
        if len(data := np.asarray(array).tobytes()) <= _INLINE_BYTES:
            return b64encode(data).decode()
        self.trees.append(in_memory(np.frombuffer(data, np.uint8)))
        return len(self.trees) - 1

    def _name(self, thing: Any) -> list[str] | None:
        """Return the module ("": the user's file) and the name by which a class or a function is found again."""
        path = getattr(thing, "__qualname__", "")
        for module in ("", getattr(thing, "__module__", None) or "", *self._names.get(SIBLINGS, ())):
            if _lookup(self._names, module, path) is thing:
                return [module, path]
        return next(
            (["", name] for name, each in self._names.items() if each is thing and isinstance(each, type)), None
        )


def _is_tree(value: Any) -> bool:
    return not isinstance(value, type) and hasattr(value, "layout") and hasattr(value, "read")


def _pack_items(values: Iterable[Any], pack_part: _PackPart) -> list[Any]:
    return [pack_part(each, f"[{at}]") for at, each in enumerate(values)]


def _pack_pairs(values: Mapping[Any, Any], pack_part: _PackPart) -> list[Any]:
    return [[pack_part(key), pack_part(each, f"[{key!r}]")] for key, each in values.items()]


def _attributes(value: Any, *, own: bool) -> dict[str, Any] | None:
    """Return all that an object consists of; None if that is unknown. own: the user's files name its class."""
    if isinstance(value, type):
        return None
    if isinstance(value, BaseModel):
        return dict(value)
    if is_dataclass(value):
        return {f.name: getattr(value, f.name) for f in fields(value)} | getattr(value, "__dict__", {})
    bases = type(value).__mro__[:-1]
    is_compiled = any(isinstance(vars(base).get("__new__"), BuiltinFunctionType) for base in bases)
    if is_compiled or not hasattr(value, "__dict__"):  # its attributes are not all of its state
        return None
    plain = all(base.__module__ == type(value).__module__ and "__slots__" not in vars(base) for base in bases)
    return dict(vars(value)) if own and plain and not type(value).__module__.startswith(_LIBRARIES) else None


def _lookup(names: Mapping[str, Any], module: str, path: str) -> Any:
    if module in names.get(SIBLINGS, ()):
        names = vars(names[SIBLINGS][module])
    elif module:
        if module.partition(".")[0] not in _LIBRARIES or module not in sys.modules:
            return None
        names = vars(sys.modules[module])
    first, *rest = path.split(".")
    start = names.get(first)
    return reduce(lambda owner, name: getattr(owner, name, None), rest, start)


class Unpacker:
    """Returns values in the order in which they were packed. Raises NotStorable if the user's file lacks a class."""

    def __init__(self, names: Mapping[str, Any], trees: Sequence[Tree]) -> None:
        self._names, self._trees = names, trees
        self._seen: list[Any] = []

    def unpack(self, packed: Any) -> Any:
        """Return the value of what `Packer.pack` returned."""
        if not isinstance(packed, list):
            return packed
        if packed[0] == "same":
            return self._seen[packed[1]]
        value = self._unpacked(packed)
        self._seen.append(value)
        return value

    def _unpacked(self, packed: list[Any]) -> Any:
        match packed:
            case ["tree", at]:
                return as_lazy(self._trees[at])
            case [kind, items] if kind in _SEQUENCES:
                return _SEQUENCES[kind](map(self.unpack, items))
            case [kind, pairs] if kind in _MAPPINGS:
                return _MAPPINGS[kind](self._dict(pairs))
            case ["defaultdict", named, factory, pairs]:
                made = self.unpack(factory)
                return defaultdict(made if named else partial(deepcopy, made), self._dict(pairs))
            case ["deque", items, most]:
                return deque(map(self.unpack, items), most)
            case ["range" | "complex" | "Fraction" as kind, parts]:
                return {"range": range, "complex": complex, "Fraction": Fraction}[kind](*parts)
            case ["bytes", text]:
                return b64decode(text)
            case ["array" | "scalar" as kind, dtype, shape, data]:
                array = np.ndarray(shape, dtype, bytearray(self._data(data)))
                return array if kind == "array" else array[()]
            case ["generator", state]:
                state = self.unpack(state)
                bits = getattr(np.random, state["bit_generator"])()
                bits.state = state
                return np.random.Generator(bits)
            case ["named", name]:
                return self._named(name)
            case ["enum", name, value]:
                return self._named(name)(self.unpack(value))
            case ["namedtuple", name, items]:
                return self._named(name)(*map(self.unpack, items))
            case ["object", name, pairs]:
                return rebuilt(self._named(name), self._dict(pairs))
        raise NotStorable(f"it has a value of the unknown kind {packed[0]!r}")

    def _dict(self, pairs: Iterable[Any]) -> dict[Any, Any]:
        return {self.unpack(key): self.unpack(value) for key, value in pairs}

    def _data(self, data: str | int) -> bytes:
        if isinstance(data, str):
            return b64decode(data)
        (spec,) = self._trees[data].layout.specs
        return self._trees[data].read(spec, 0, spec.count).tobytes()

    def _named(self, name: Sequence[str]) -> Any:
        if (found := _lookup(self._names, *name)) is None:
            raise NotStorable(f"it needs {name[1]}, which the file no longer defines")
        return found


def rebuilt(kind: Any, values: dict[str, Any]) -> Any:
    """Return an object with these attributes, without running its constructor again. New fields get their defaults."""
    if issubclass(kind, BaseModel):
        return kind.model_construct(**values)
    for field in (field for field in (fields(kind) if is_dataclass(kind) else ()) if field.name not in values):
        if field.default is MISSING and field.default_factory is MISSING:
            raise NotStorable(f"it lacks {kind.__name__}.{field.name}; give that field a default")
        values[field.name] = field.default if field.default_factory is MISSING else field.default_factory()
    made = object.__new__(kind)
    for name, value in values.items():
        if hasattr(made, "__dict__") or hasattr(kind, name):
            object.__setattr__(made, name, value)
    return made


def as_lazy(tree: Tree) -> LazyTree:
    """Return a tree that follows its tensors into each checkpoint: the file that it has now may be deleted."""
    return tree if isinstance(tree, LazyTree) else LazyTree(tree.layout, tree.read, tree)
