"""Names and uses of earlier releases, which keep working with a DeprecationWarning. docs/reference/versioning.md lists them."""

from __future__ import annotations

import dis
import importlib
import inspect
import itertools
import warnings
from collections.abc import Callable
from types import FrameType
from typing import Any

_IN_JOBFILE = (
    "CLUSTER_ONLY", "JobFileError", "Problem", "cluster_only", "inlined", "json_schema", "load", "loads", "reason",
    "to_yaml", "validate",
)  # fmt: skip

NAMES = {
    "fedjob.Context": "fedjob.Client",
    "fedjob.client.Context": "fedjob.client.Client",
    **{f"fedjob.api.{name}": f"fedjob.jobfile.{name}" for name in _IN_JOBFILE},
}
"""Former name -> current name."""

_MOVED = {
    "config": "api.config",
    "failure": "base.failure",
    "filters": "client.filters",
    "text": "base.text",
    "differential_privacy.accounting": "api.accounting",
    "workflows.statistics": "tabular.statistics.server",
    **{f"workflows.{name}": f"tabular.statistics.{name}" for name in ("quantiles", "summaries", "table_one")},
    **{name: f"privacy.{name}" for name in ("differential_privacy", "secure_aggregation")},
    **{name: f"server.{name}" for name in ("rounds", "state")},
    **{name: f"tabular.{name}" for name in ("boosted_trees", "regression")},
    **{name: f"transport.{name}" for name in ("objects", "wire")},
}


def find_moved(module: str) -> str:
    """Return the present name of a module whose class the checkpoint of a custom workflow names, up to fedjob 0.4."""
    for old, new in _MOVED.items():
        if f"{module}.".startswith(f"fedjob.{old}."):
            return module.replace(f"fedjob.{old}", f"fedjob.{new}", 1)
    return module


def names_in(module: str) -> list[str]:
    """Return the deprecated names of a module, for its `__all__`."""
    return [name for owner, _, name in (old.rpartition(".") for old in NAMES) if owner == module]


def forwarding(module: str) -> Callable[[str], Any]:
    """Return the `__getattr__` of a module. It imports on first use, as a name may have moved to a higher layer."""

    def forward(name: str) -> Any:
        old = f"{module}.{name}"
        if old not in NAMES:
            raise AttributeError(f"module {module!r} has no attribute {name!r}")
        if not _in_star_import(inspect.currentframe()):  # it fetches every name, whether the script uses it or not
            warn(old)
        owner, _, new = NAMES[old].rpartition(".")
        return getattr(importlib.import_module(owner), new)

    return forward


def _in_star_import(callee: FrameType | None) -> bool:
    """Return whether a function was called by `from … import *`."""
    frame = callee.f_back if callee else None
    while frame and frame.f_code.co_filename.startswith("<frozen importlib"):
        frame = frame.f_back
    if frame is None:
        return False
    begun = [one for one in dis.get_instructions(frame.f_code) if one.offset <= frame.f_lasti]
    # The statement loads ("*",), imports the module and copies its names; the last two steps fetch each name.
    last = [one for one in begun if one.opname != "EXTENDED_ARG"][-3:]
    return any(a.argval == ("*",) and b.opname == "IMPORT_NAME" for a, b in itertools.pairwise(last))


def warn(old: str, instead: str = "") -> None:
    """Warn of a deprecated name, or of another use if `instead` names its replacement.

    The warning is about the first line outside fedjob, as Python shows only those about the main script.
    """
    frame, level = inspect.currentframe(), 1
    while frame and frame.f_back and frame.f_globals.get("__name__", "").partition(".")[0] in ("fedjob", "importlib"):
        level += not frame.f_code.co_filename.startswith("<frozen importlib")  # `warnings` skips these itself
        frame = frame.f_back
    message = f"{old} is deprecated; use {instead or NAMES[old]}"
    warnings.warn(message, DeprecationWarning, stacklevel=level)
