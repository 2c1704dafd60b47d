"""Every field that the digest of an assignment covers, by its path. The files and the query are left out.  PURE"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

from ...api import SiteJobSpec
from ..policy.approval import covered

# A mapping with other keys stays one value, so that a key of the job's author cannot pass for another path.
_PLAIN_KEY: Final = re.compile("[A-Za-z0-9_]{1,64}")
_DEPTH: Final = 4


@dataclass(frozen=True)
class Setting:
    """A field of an assignment. path: within its spec, such as workflow.rounds or trainer.env[0]. value: as JSON."""

    path: str
    value: Any
    is_default: bool


def list_settings(spec: SiteJobSpec) -> tuple[Setting, ...]:
    """Return the fields of an assignment, including those that this module does not know by name."""
    given = _by_path(covered(spec, with_defaults=False))
    everything = _by_path(covered(spec, with_defaults=True))
    return tuple(Setting(path, value, path not in given) for path, value in everything.items())


def _by_path(plain: dict[str, Any]) -> dict[str, Any]:
    plain["trainer"].pop("files", None)
    plain.pop("query", None)
    return {path: leaf for name, value in plain.items() for path, leaf in _flatten(name, value)}


def _flatten(path: str, value: Any) -> Iterator[tuple[str, Any]]:
    is_nested = bool(value) and path.count(".") < _DEPTH
    if is_nested and isinstance(value, dict) and all(map(_PLAIN_KEY.fullmatch, value)):
        for key, inner in value.items():
            yield from _flatten(f"{path}.{key}", inner)
    elif is_nested and isinstance(value, tuple) and all(isinstance(item, dict) for item in value):
        yield from ((f"{path}[{number}]", item) for number, item in enumerate(value))
    else:
        yield path, value
