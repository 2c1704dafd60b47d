"""The global state of libraries that decides what a script computes, above all their random generators."""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

Undo = Callable[..., object]
"""Gets a function that restores some state, and its arguments."""


def set_aside() -> ExitStack:
    """Give the imported libraries the state of a new process. Closing the result restores what they had."""
    restore = ExitStack()
    for name, reset in _RESETS.items():
        if (module := sys.modules.get(name)) is not None:
            reset(module, restore.callback)
    return restore


def _reset_random(random: Any, undo: Undo) -> None:
    undo(random.setstate, random.getstate())
    random.seed()


def _reset_numpy(random: Any, undo: Undo) -> None:
    undo(random.set_state, random.get_state(legacy=False))
    undo(random.set_bit_generator, random.get_bit_generator())
    random.set_bit_generator(random.MT19937())


def _reset_torch(torch: Any, undo: Undo) -> None:
    undo(torch.set_rng_state, torch.get_rng_state())
    if torch.cuda.is_initialized():
        undo(torch.cuda.set_rng_state_all, torch.cuda.get_rng_state_all())
    if torch.backends.mps.is_available():
        undo(torch.mps.set_rng_state, torch.mps.get_rng_state())
    undo(torch.manual_seed, torch.initial_seed())  # for a GPU that the site has not used yet
    torch.seed()
    undo(torch.set_default_dtype, torch.get_default_dtype())
    torch.set_default_dtype(torch.float32)


def _reset_keras(state: Any, undo: Undo) -> None:
    """Keras keeps its seed here, and the counters from which layers get their names."""
    _replace(state, "GLOBAL_STATE_TRACKER", type(state.GLOBAL_STATE_TRACKER)(), undo)


def _reset_monai_transforms(transform: Any, undo: Undo) -> None:
    _replace(transform.Randomizable, "R", type(transform.Randomizable.R)(), undo)


def _reset_accelerate(state: Any, undo: Undo) -> None:
    for singleton in (state.PartialState, state.AcceleratorState, state.GradientState):
        _replace(singleton, "_shared_state", {}, undo)


def _reset_flags(flags: Any, undo: Undo) -> None:
    for flag in {id(flag): flag for flag in map(flags.FLAGS.__getitem__, flags.FLAGS)}.values():
        undo(vars(flag).update, dict(vars(flag)))
        if flag.present:
            flag.unparse()


def _replace(owner: object, name: str, value: object, undo: Undo) -> None:
    undo(setattr, owner, name, getattr(owner, name, None))
    setattr(owner, name, value)


_RESETS: dict[str, Callable[[Any, Undo], None]] = {
    "random": _reset_random,
    "numpy.random": _reset_numpy,
    "torch": _reset_torch,
    "keras.src.backend.common.global_state": _reset_keras,
    "monai.transforms.transform": _reset_monai_transforms,
    "monai.utils.misc": lambda module, undo: _replace(module, "_seed", None, undo),
    "accelerate.state": _reset_accelerate,
    "absl.flags": _reset_flags,
    "fedjob.nvflare.scaffold": lambda module, undo: _replace(module, "_own", {}, undo),
}
