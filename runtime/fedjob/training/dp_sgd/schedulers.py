"""A pause of an optimizer's learning rate schedule, for iterations that take no step."""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

from torch.optim.lr_scheduler import LRScheduler


@contextmanager
def paused_schedule(optimizer: Any) -> Iterator[None]:
    """Let `step` of this optimizer's schedulers do nothing, and undo what the script itself sets in its groups."""
    with ExitStack() as undo:
        for group in optimizer.param_groups:
            undo.callback(group.update, dict(group))
        # An optimizer does not know its schedulers, so their classes are patched.
        for kind in _list_subclasses(LRScheduler):
            if (step := vars(kind).get("step")) is not None:
                undo.callback(setattr, kind, "step", step)
                kind.step = _skip_for(optimizer, step)
        yield


def _list_subclasses(kind: Any) -> set[Any]:
    return {kind}.union(*map(_list_subclasses, kind.__subclasses__()))


def _skip_for(optimizer: Any, step: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(step)
    def skipping_step(scheduler: Any, *args: Any, **kwargs: Any) -> Any:
        # The private optimizer, the original one and their wrappers share one list of groups.
        groups = getattr(getattr(scheduler, "optimizer", None), "param_groups", None)
        return None if groups is optimizer.param_groups else step(scheduler, *args, **kwargs)

    return skipping_step
