"""The state of fused optimizers, which pair its elements with a weight's by their place in memory.

A state that was sent or kept returns in row-major order, and `load_state_dict` leaves it so. For a channels_last
weight, the next step would be wrong on the CPU and raise on CUDA.
"""

from __future__ import annotations

import functools
from typing import Any


@functools.cache
def keep_strides() -> None:
    """Give the state of every fused optimizer in this process the strides of its weights, before each step."""
    from torch.optim.optimizer import register_optimizer_step_pre_hook

    register_optimizer_step_pre_hook(_restride)


def _restride(optimizer: Any, *_: Any) -> None:
    weights = (w for group in optimizer.param_groups if group.get("fused") for w in group["params"])
    for w in (w for w in weights if not w.is_contiguous()):
        state = optimizer.state.get(w, {})
        for name, value in state.items():
            if getattr(value, "shape", None) == w.shape and value.stride() != w.stride():
                state[name] = w.detach().to(value.dtype, copy=True).copy_(value)
