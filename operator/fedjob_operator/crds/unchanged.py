"""CEL expressions for fields that an update leaves unchanged, generated from the models.  PURE

An absent field equals its default. Objects are compared field by field, because the API server fills in defaults only
where their parent exists: a patch of `spec.server.storage.size` also adds `spec.server.aggregators`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from pydantic import BaseModel

from fedjob.api.v1alpha1.fields import FORMER_DEFAULT
from fedjob.jobfile import inlined
from fedjob.jobfile.schema import Schema
from fedjob.jobfile.variants import VARIANTS

_DEFAULTS: Final[Mapping[str, object]] = {  # that the schema lacks
    "evaluateOnly": False,  # of a site
    "model.masterWeights": True,
    "trainer.command": ["python", "train.py"],
    "workflow.maxExamples": 10**9,  # earlier definitions stored it
}
_HAS_NEW_DEFAULTS: Final = "oldSelf.?status.?defaultsVersion.hasValue()"
_RESERVED: Final = frozenset({"namespace"})  # words of CEL


def unchanged(model: type[BaseModel], *paths: str) -> str:
    """Return an expression, for the root of a resource, that holds if no field at or below `paths` of its spec changes.

    Values are compared within lists, because the API server cannot bound the cost of comparing optional values.
    """
    spec, found = inlined(model)["properties"]["spec"], list[str]()
    for path in paths:
        node, by_type = spec, dict[str, Schema]()
        for name in path.split("."):
            node, by_type = node["properties"][name], _having(node.get(VARIANTS, by_type), name)
        found += _values(node, "@", path, by_type)
    return " && ".join(
        f"[{value.replace('@', 'self.spec')}] == [{value.replace('@', 'oldSelf.spec')}]" for value in found
    )


def _having(by_type: Mapping[str, Schema], name: str) -> dict[str, Schema]:
    """Return a field's schema in each type of workflow that has it."""
    return {kind: own["properties"][name] for kind, own in by_type.items() if name in own["properties"]}


def _values(node: Schema, root: str, path: str, by_type: Mapping[str, Schema]) -> Iterator[str]:
    """Yield an expression for each value at or below `path`. by_type: this node in each type of workflow that has it."""
    by_type = node.get(VARIANTS, by_type)
    if "properties" in node:
        for name, inner in node["properties"].items():
            yield from _values(inner, root, f"{path}.{name}", _having(by_type, name))
        return
    value = root + "".join(f".?__{name}__" if name in _RESERVED else f".?{name}" for name in path.split("."))
    if path == "sites":
        # An empty `resources` of a site is not its default, which is the trainer's.
        fields = [each for name, inner in node["items"]["properties"].items() for each in _values(inner, "s", name, {})]
        yield f"{root}.sites.map(s, [{', '.join(f'dyn({each})' for each in (*fields, 'has(s.resources)'))}])"
    elif node.get("additionalProperties") == {}:
        yield f"{value}.optMap(v, dyn(v)).orValue({{}})"
    elif "additionalProperties" in node:
        yield f"{value}.orValue({{}})"
    elif former := [each[FORMER_DEFAULT] for each in (node, *by_type.values()) if FORMER_DEFAULT in each]:
        # Today's default depends on the job. Earlier definitions stored theirs in the jobs that still have it.
        default = f"{_HAS_NEW_DEFAULTS} ? optional.none() : optional.of({_literal(former[0])})"
        if unchanged := [kind for kind, own in by_type.items() if own.get("default") is not None]:
            default = f"{root}.workflow.type in {unchanged} ? optional.of({_default(node, root, by_type)}) : {default}"
        yield f"{value}.or({default})"
    else:
        default = _literal(_DEFAULTS[path]) if path in _DEFAULTS else _default(node, root, by_type)
        yield f"{value}.orValue({default})" if default else value


def _default(node: Schema, root: str, by_type: Mapping[str, Schema]) -> str:
    """Return an expression for a field's default, which may depend on the type of workflow; "" without one."""
    if node.get("default") is not None:
        return _literal(node["default"])
    types: dict[str, list[str]] = {}
    for kind, own in by_type.items():
        if own.get("default") is not None:
            default = float(own["default"]) if node["type"] == "number" else own["default"]
            types.setdefault(_literal(default), []).append(kind)
    *rare, usual = sorted(types, key=lambda literal: len(types[literal])) or [""]
    return "".join(f"{root}.workflow.type in {types[literal]} ? {literal} : " for literal in rare) + usual


def _literal(value: object) -> str:
    return str(value).lower() if isinstance(value, bool) else repr(value)
