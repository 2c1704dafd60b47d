"""Server-side apply and merge patches: which manager owns which field of an object.  PURE

A field is the path to a value that is not a mapping. Lists are atomic, as no controller of a site shares one.
"""

from __future__ import annotations

import copy
from collections.abc import Iterator, Mapping
from typing import Any

Field = tuple[str, ...]
Owners = dict[str, set[Field]]  # by manager

_ABSENT = object()


class ConflictError(Exception):
    """Another manager owns a field, with another value."""


def apply(
    stored: Mapping[str, Any], owners: Owners, wanted: Mapping[str, Any], manager: str, *, force: bool
) -> tuple[dict[str, Any], Owners]:
    """Return an object and its owners after an apply. Raises ConflictError unless it is forced.

    The fields that the manager no longer wants are removed, unless another manager owns them too.
    """
    values = dict(_walk(wanted))
    changed = {field for field, value in values.items() if _look_up(stored, field) != value}
    changed -= {field for field in changed if values[field] == {} and isinstance(_look_up(stored, field), dict)}
    others = {name: fields for name, fields in owners.items() if name != manager}
    for name, fields in others.items():
        if not force and (contested := changed & fields):
            raise ConflictError(f'conflict with "{name}": .{".".join(min(contested))}')

    result = copy.deepcopy(dict(stored))
    shared = {field for fields in others.values() for field in fields}
    for field in owners.get(manager, set()) - values.keys() - shared:
        _remove(result, field)
    for field, value in values.items():
        _put(result, field, value)
    remaining = {name: fields - changed for name, fields in others.items()}
    return result, {name: fields for name, fields in {**remaining, manager: set(values)}.items() if fields}


def update(stored: Mapping[str, Any], owners: Owners, result: Mapping[str, Any], manager: str) -> Owners:
    """Return the owners after an object was written whole: the manager owns what it has changed."""
    values = dict(_walk(result))
    changed = {field for field, value in values.items() if _look_up(stored, field) != value}
    found = {name: (fields - changed) & values.keys() for name, fields in owners.items()}
    found[manager] = found.get(manager, set()) | changed
    return {name: fields for name, fields in found.items() if fields}


def merge(stored: Any, patch: Any) -> Any:
    """Return a value after a JSON merge patch (RFC 7386)."""
    if not isinstance(patch, Mapping):
        return patch
    result = dict(stored) if isinstance(stored, Mapping) else {}
    for key, value in patch.items():
        if value is None:
            result.pop(key, None)
        else:
            result[key] = merge(result.get(key), value)
    return result


def _walk(value: Mapping[str, Any], above: Field = ()) -> Iterator[tuple[Field, Any]]:
    for key, inner in value.items():
        if isinstance(inner, Mapping) and inner:
            yield from _walk(inner, (*above, key))
        elif inner is not None:
            yield (*above, key), inner


def _look_up(value: Any, field: Field) -> Any:
    for key in field:
        if not isinstance(value, Mapping) or key not in value:
            return _ABSENT
        value = value[key]
    return value


def _put(target: dict[str, Any], field: Field, value: Any) -> None:
    *above, last = field
    for key in above:
        if not isinstance(target.get(key), dict):
            target[key] = {}
        target = target[key]
    if value != {} or not isinstance(target.get(last), dict):  # an empty mapping takes nothing from other managers
        target[last] = copy.deepcopy(value)


def _remove(target: dict[str, Any], field: Field) -> None:
    """Remove a field, and the mappings above it that become empty."""
    key, *below = field
    inner = target.get(key)
    if isinstance(inner, dict):
        if below:
            _remove(inner, tuple(below))
        if not inner:
            del target[key]
    elif not below:
        target.pop(key, None)
