"""What the checkpoints of earlier releases hold, in today's form.  PURE"""

from __future__ import annotations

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
