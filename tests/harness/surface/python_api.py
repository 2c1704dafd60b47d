"""The public Python names, with their signatures."""

from __future__ import annotations

import dataclasses
import enum
import importlib
import inspect
import math
from collections.abc import Iterator
from types import ModuleType
from typing import Any

from pydantic import BaseModel

from fedjob.api import Workflow
from fedjob.base.signatures import signature_of
from fedjob.client import Client

from .snapshot import Entry

MODULES = (
    "fedjob", "fedjob.api", "fedjob.client", "fedjob.cluster", "fedjob.errors", "fedjob.hf", "fedjob.jobfile", "fedjob.lightning",
    "fedjob.model.task_kinds", "fedjob.nvflare", "fedjob.nvflare.fedprox", "fedjob.nvflare.rank_zero",
    "fedjob.nvflare.scaffold", "fedjob.split", "fedjob.telemetry.records", "fedjob.tensors.tree", "fedjob.testing",
    "fedjob.tracking", "fedjob.workflows.aggregation", "fedjob.workflows.peers", "fedjob.workflows.sampling",
    "fedjob.workflows.pooled_evaluation", "fedjob.workflows.profiles", "fedjob.workflows.site_differences",
    "fedjob.workflows.trees", "fedjob.results.trackers.plugin",
)  # fmt: skip
_PLAIN = (str, int, float, type(None))
# What a workflow tells the rest of fedjob.
_INTERNAL_OF_WORKFLOWS = {"traits", "fewest_sites_in_aggregate", "why_field_is_fixed", "note_on_change"}
_INTERNAL_OF_CLIENT = {"group", "repeats"}  # set by fedjob's own trainers


def entries() -> Iterator[Entry]:
    """Yield the names of the public modules. Those that a module takes from `fedjob` have their details there."""
    top = importlib.import_module("fedjob")
    for module in map(importlib.import_module, MODULES):
        for name in exported(module):
            thing, path = getattr(module, name), f"python {module.__name__}.{name}"
            if module is not top and name in top.__all__ and getattr(top, name) is thing:
                yield path, {"is": f"fedjob.{name}"}
            else:
                yield from described(path, thing)
    yield from described("python fedjob.run()", importlib.import_module("fedjob.notebook").CompleteRun)
    yield from described("python fedjob.compare()", importlib.import_module("fedjob.notebook").ComparedRuns)


def exported(module: ModuleType) -> list[str]:
    """Return `__all__`, or else the classes and functions that the module defines without an underscore."""
    own = (name for name, thing in vars(module).items() if getattr(thing, "__module__", "") == module.__name__)
    return getattr(module, "__all__", None) or [name for name in own if not name.startswith("_")]


def described(path: str, thing: Any) -> Iterator[Entry]:
    """Yield a function, a class with its members, or a constant."""
    if inspect.isfunction(thing):
        yield from _signature(path, thing)
    elif inspect.isclass(thing):
        yield from _class(path, thing)
    else:
        yield path, {"value": thing} if isinstance(thing, str | int) and not path.endswith("__version__") else {}


def _class(path: str, kind: type) -> Iterator[Entry]:
    own = [base for base in kind.__mro__ if base.__module__.startswith("fedjob")]
    members = {name for base in own for name in vars(base)}
    if issubclass(kind, BaseModel):  # the schemas have the bounds and defaults
        yield path, {"required": [name for name, field in kind.model_fields.items() if field.is_required()]}
        members = (members - set(dir(BaseModel))) | set(kind.model_fields)
    elif issubclass(kind, enum.Enum) or not inspect.isfunction(kind.__init__):
        yield path, {}
    else:
        yield from _signature(path, kind)
        members |= {field.name for field in dataclasses.fields(kind)} if dataclasses.is_dataclass(kind) else set()
    if issubclass(kind, Workflow):
        members -= _INTERNAL_OF_WORKFLOWS
    if issubclass(kind, Client):
        members -= _INTERNAL_OF_CLIENT
    if issubclass(kind, BaseException):
        yield from ((f"{path} is a {base.__name__}", {}) for base in kind.__mro__[1:-2])
    for name in sorted(name for name in members if not name.startswith("_")):
        member = getattr(kind, name, None)
        yield from described(f"{path}.{name}", None if inspect.isclass(member) else member)


def _signature(path: str, function: Any) -> Iterator[Entry]:
    parameters = signature_of(function).parameters.values()
    named = [p for p in parameters if p.kind not in (p.VAR_POSITIONAL, p.VAR_KEYWORD)]
    if inspect.isclass(function):  # only fedjob passes these
        named = [p for p in named if not p.name.startswith("_")]
    yield path, {"required": [p.name for p in named if p.default is p.empty]}
    for position, p in enumerate(named):
        facts = {} if p.kind is p.KEYWORD_ONLY else {"position": position}
        if p.name != "self":
            is_plain = isinstance(p.default, _PLAIN) and p.default is not math.nan  # NaN would never equal itself
            yield f"{path}({p.name})", facts | ({"default": p.default} if is_plain else {})
