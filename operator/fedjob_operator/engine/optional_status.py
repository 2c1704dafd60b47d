"""The fields of a status that jobs can run without, if the CRDs are those of an earlier release.  PURE"""

from __future__ import annotations

import re
from typing import Final

from ..resources.plan import Manifest

# Without startWhen, a job starts with a quorum, as it did in the releases that lack the field.
_OPTIONAL_PATHS: Final = (
    "progress",
    "outputs",
    "failureValues",
    "decidedBy",
    "startWhen",
    "missingSites",
    "siteSummary.missing",
)
_UNDECLARED: Final = re.compile(r"\.status\.([\w.]+): field not declared in schema")


def find_undeclared(message: str) -> list[str]:
    """Return the paths of the status fields that the API server's error message calls undeclared."""
    return _UNDECLARED.findall(message)


def omit_undeclared(status: Manifest, message: str) -> Manifest:
    """Return a status without the optional fields that the API server's error message calls undeclared."""
    undeclared = find_undeclared(message)
    for path in _OPTIONAL_PATHS:
        if any(field == path or field.startswith(f"{path}.") for field in undeclared):
            status = _omit(status, path)
    return status


def _omit(fields: Manifest, path: str) -> Manifest:
    name, _, rest = path.partition(".")
    if rest and name in fields:
        return {**fields, name: _omit(fields[name], rest)}
    return {key: value for key, value in fields.items() if key != name}
