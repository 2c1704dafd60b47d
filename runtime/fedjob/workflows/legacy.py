"""The checkpoints that earlier releases wrote for a custom workflow, in today's form.  PURE"""

from __future__ import annotations

from typing import Any

from .state_codec import Packer

# The modules of fedjob 0.4 and earlier whose classes a checkpoint may name.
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


def upgrade_custom(stored: dict[str, Any], _: object) -> dict[str, Any]:
    """Return the fields of a `custom.Saved`. fedjob 0.2.0 stored those of the user's State instead."""
    if "fedjob_values" in stored:
        values = {name: _rename_modules(packed) for name, packed in stored["fedjob_values"].items()}
        return {**stored, "fedjob_values": values}
    common = {"round": stored["round"], "model": stored["model"]}
    packer = Packer({})
    packer.pack(stored["model"], "")
    arguments = packer.pack({name: value for name, value in stored.items() if name not in common}, "")
    trees = packer.trees[1:] if hasattr(stored["model"], "layout") else packer.trees
    return {**common, "fedjob_values": {"earlier": arguments}, "fedjob_trees": tuple(trees)}


def _rename_modules(packed: Any) -> Any:
    match packed:
        case ["named" | "enum" | "namedtuple" | "object" as kind, [str(module), str(path)], *parts]:
            return [kind, [_find_moved(module), path], *map(_rename_modules, parts)]
        case list():
            return list(map(_rename_modules, packed))
    return packed


def _find_moved(module: str) -> str:
    for old, new in _MOVED.items():
        if f"{module}.".startswith(f"fedjob.{old}."):
            return module.replace(f"fedjob.{old}", f"fedjob.{new}", 1)
    return module
