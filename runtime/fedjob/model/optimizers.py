"""The torch optimizer inside wrappers, such as those of Accelerate, Lightning Fabric and Opacus.  PURE"""

from __future__ import annotations

from typing import Any


def unwrap_optimizer(optimizer: Any) -> Any:
    """Return the outermost optimizer that runs step hooks: the argument itself, or the one that it wraps.

    Raises TypeError if there is none, or if a wrapper holds several.
    """
    current = optimizer
    visited = set[int]()
    while not _runs_hooks(current):
        visited.add(id(current))
        attributes = getattr(current, "__dict__", {}).values()
        inner = {id(each): each for each in attributes if _is_optimizer(each) and id(each) not in visited}
        if len(inner) != 1:
            raise TypeError(
                f"expected a torch optimizer or a wrapper around exactly one, got {type(optimizer).__name__}; "
                "pass the optimizer that updates the weights"
            )
        (current,) = inner.values()
    return current


def _runs_hooks(optimizer: Any) -> bool:
    # Wrappers inherit `register_step_pre_hook`, but skip `Optimizer.__init__`, which makes `step` run the hooks.
    has_registry = "_optimizer_step_pre_hooks" in getattr(optimizer, "__dict__", {})
    step = getattr(type(optimizer), "step", None)
    return has_registry and getattr(step, "hooked", False)


def _is_optimizer(value: Any) -> bool:
    return hasattr(type(value), "step") and hasattr(value, "param_groups")
