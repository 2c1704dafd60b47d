"""The policy in the file of a site on one machine, which is the chart's values with `engine` and shorter forms.  PURE"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

STATE_CLAIM, AUDIT_CLAIM, OUTPUTS_CLAIM = "state", "audit", "outputs"
GPU_NODE_LABELS: Final = {"fedjob.dev/machine": ["this"]}  # of the one node that such a site has


def name_data_claim(data: str) -> str:
    """Return the claim of an entry of `data` that has a path instead."""
    return f"data-{data}"


def as_chart_values(values: Mapping[str, Any]) -> dict[str, Any]:
    """Return a machine's values as the chart would have them. What has a wrong type stays, for validation to name.

    A machine always has folders for state, audit logs and outputs.
    """
    policy = values.get("policy", {})
    policy = _with_default(policy, "pods", "stateClaim", STATE_CLAIM)
    policy = _with_default(policy, "audit", "claim", AUDIT_CLAIM)
    policy = _with_default(policy, "outputs", "claim", OUTPUTS_CLAIM)
    if isinstance(gpu_type := values.get("gpuType"), str):
        policy = _with_default(policy, "pods", "gpuTypes", [{"name": gpu_type, "nodeLabels": GPU_NODE_LABELS}])
    console_url = values["console"].get("url") if isinstance(values.get("console"), dict) else None
    if console_url and isinstance(policy, dict) and policy.get("webhook"):
        policy = _with_default(policy, "webhook", "consoleUrl", console_url)
    data = values.get("data", [])
    return {**values, "policy": policy, "data": list(map(_with_claim, data)) if isinstance(data, list) else data}


def _with_default(policy: Any, section: str, field: str, default: Any) -> Any:
    if not isinstance(policy, dict) or not isinstance(policy.get(section, {}), dict):
        return policy
    return {**policy, section: {field: default, **policy.get(section, {})}}


def _with_claim(entry: Any) -> Any:
    if not isinstance(entry, dict) or "path" not in entry:
        return entry
    others = {field: value for field, value in entry.items() if field != "path"}
    return {"claim": name_data_claim(str(entry.get("name"))), **others}
