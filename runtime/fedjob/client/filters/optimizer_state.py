"""Whether an optimizer's state tells of tensors that `spec.model.exchange.include` keeps at the site.  PURE

Momentum is a mean of gradients, so the state of a tensor is as private as the tensor. An optimizer's state has no fixed
form: what cannot be traced to an exchanged tensor counts as that of an excluded one.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from ...api.globs import fits_name
from ...tensors import model_buffers
from ...tensors.safetensors import Layout, TensorSpec

_NUMBERED = re.compile(r"state/(\d{1,9})/")  # as in the `state_dict` of a PyTorch optimizer
_SETTINGS = re.compile(r"param_groups/.*|(.*/)?(step|count|lr)")


def untraced(state: Layout, params: Layout, include: Sequence[str]) -> str:
    """Return the name of a tensor of the state that may belong to an excluded tensor; "" if there is none.

    params: the tensors that are exchanged. State is traced by the name of its tensor within its own name. State that
    PyTorch has numbered must have the shapes of all exchanged weights, in their order.
    """
    unwanted = [pattern[1:] for pattern in include if pattern.startswith("!")]
    if not unwanted and (not include or "*" in include):
        return ""
    numbered: dict[int, list[TensorSpec]] = {}
    for spec in state.specs:
        names = _within(spec.name)
        if found := _NUMBERED.match(spec.name):
            numbered.setdefault(int(found[1]), []).append(spec)
        elif not spec.shape and _SETTINGS.fullmatch(spec.name):
            continue
        elif params.by_name.keys().isdisjoint(names) or _names_excluded(names, params, unwanted):
            return spec.name
    largest = [max(numbered[at], key=lambda spec: (spec.count, len(spec.shape))) for at in sorted(numbered)]
    weights = [spec.shape for spec in params.specs if spec.name not in model_buffers.names(params)]
    return largest[0].name if largest and [spec.shape for spec in largest] != weights else ""


def _within(name: str) -> list[str]:
    """Return all runs of a name's segments: the tensor's name may come before or after that of the state."""
    segments = name.split("/")
    return ["/".join(segments[a:b]) for a in range(len(segments)) for b in range(a + 1, len(segments) + 1)]


def _names_excluded(names: Sequence[str], params: Layout, unwanted: Sequence[str]) -> bool:
    """Return whether a pattern excludes a name around an exchanged one, such as `head/w` around `w`."""
    longest = max((name for name in names if name in params.by_name), key=len)
    return any(longest in name and fits_name(pattern, name) for name in names for pattern in unwanted)
