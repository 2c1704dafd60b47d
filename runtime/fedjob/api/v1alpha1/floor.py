"""The merge of a stored policy's `floor` into its `limits`, which then allow exactly what both allow.  PURE"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Final

from fedjob.api.quantity import number
from fedjob.api.v1alpha1.fields import Part
from fedjob.api.v1alpha1.job import Toleration

if TYPE_CHECKING:
    from fedjob.api.v1alpha1.policy import Limits


def merge_floor(limits: Limits, floor: Limits) -> Limits:
    """Return the limits with the stricter value of each field that both set."""
    pod = _merge_group(limits.pod, floor.pod)
    exchange = _merge_group(limits.exchange, floor.exchange)
    return limits.model_copy(update={"pod": pod, "exchange": exchange})


def _merge_group[Group: Part](limits: Group, floor: Group) -> Group:
    merged = _find_set_fields(limits)
    for name, value in _find_set_fields(floor).items():
        merged[name] = STRICTER[name](merged[name], value) if name in merged else value
    return limits.model_copy(update=merged)


def _find_set_fields(group: Part) -> dict[str, Any]:
    """Return the fields that a policy sets. An empty list allows nothing, but an unset one leaves it to the other."""
    return {name: value for name, value in group if name in group.model_fields_set and value is not None}


def _prefer(*strictest_first: str) -> Callable[[str, str], str]:
    return lambda one, other: min(one, other, key=strictest_first.index)


def _choose_lower_amounts(one: Mapping[str, str], other: Mapping[str, str]) -> dict[str, str]:
    shared = {name: min(one[name], other[name], key=number) for name in one if name in other}
    return {**one, **other, **shared}


def _intersect_names(one: tuple[str, ...], other: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(name for name in one if name in other)


def _intersect_tolerations(one: tuple[Toleration, ...], other: tuple[Toleration, ...]) -> tuple[Toleration, ...]:
    """Return entries that cover what both lists cover. An entry covers narrower ones too, so each pair is combined."""
    combined = (_narrow(first, second) for first in one for second in other)
    return tuple(dict.fromkeys(each for each in combined if each is not None))


def _narrow(first: Toleration, second: Toleration) -> Toleration | None:
    """Return the widest toleration that both cover, None if there is none."""
    keys = {first.key, second.key} - {None}
    effects = {first.effect, second.effect} - {None}
    values = {each.value or "" for each in (first, second) if each.operator == "Equal"}
    if max(len(keys), len(effects), len(values)) > 1:
        return None
    narrower = first if first.operator == "Equal" else second
    return narrower.model_copy(update={"key": first.key or second.key, "effect": first.effect or second.effect})


STRICTER: Final[dict[str, Callable[[Any, Any], Any]]] = {
    "max_per_job": _choose_lower_amounts,
    "priority_class_names": _intersect_names,
    "queue_names": _intersect_names,
    "tolerations": _intersect_tolerations,
    "max_rounds": min,
    "max_norm": min,
    "last_words": _prefer("ExitCode", "Location", "Full"),
    "script_log": _prefer("Withhold", "Send"),
    "lossless_deltas": _prefer("Forbid", "Allow"),
    "min_count": max,
    "pooled_thresholds": _prefer("Forbid", "Allow"),
    "min_sites": max,
    "metrics": _prefer("Withhold", "Send"),
    "peer_encryption": _prefer("Required", "Preferred"),
    "secure_aggregation": _prefer("Required", "Optional"),
    "accept": _intersect_names,
}
"""For each field of the limits, the function that returns the stricter of two values."""
