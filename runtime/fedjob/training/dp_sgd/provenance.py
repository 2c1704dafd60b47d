"""Evidence that an update is the received model after private steps, and nothing else.

Tensors are matched by their values, so a script may send a copy, a part, a list or a difference.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

import numpy as np
import torch

from ...client.weights.frozen import checksum, tensors
from ...model.description import listed
from ...tensors.dtypes import FLOATS
from ...tensors.tree import Tree, blocks
from .rejection import reject

Sums = Mapping[str, tuple[str, int]]  # tensor name -> checksum

_CHANGED = (
    "{} changed outside the private optimizer, so epsilon would not cover the update; between fedjob.receive() and "
    "fedjob.send(), only its step() may change the model's parameters and buffers. A frozen BatchNorm must stay in "
    "eval() mode, and an Embedding must have no max_norm"
)
_FOREIGN = (
    "{} changed after fedjob.private(), but not by a private step or to a value of the received model; a tensor that "
    "stays at the site shapes the update too. Load it before fedjob.private(), and train it with the private optimizer"
)
_NOT_TRAINED = (
    "the sent {} is not what private steps have made of the received model; load the received model before the first "
    "step, and send the module's tensors as they are after the last"
)


class Provenance:
    """The checksums of a module's tensors, from the start of a round to its latest step."""

    def __init__(self) -> None:
        self._model: Any = None
        self._known: Sums = {}  # as adopted, or after the latest private step
        self._start: Sums | None = None  # before the round's first step
        self._new: list[str] = []  # tensors that differed from the known ones then, until `check` has explained them
        self._kept: set[tuple[str, int]] = set()
        self._trained: set[str] = set()  # in this round

    def adopt(self, model: Any) -> None:
        """Take a module as it is, unless it is known already, or another has begun the round."""
        if model is not self._model and self._start is None:
            self._model, self._known = model, _sums(model)

    def adopt_changes(self, model: Any) -> None:
        """Take a module as it is now, in a fork that sends nothing."""
        self._model, self._known = model, _sums(model)

    def begin(self, keep: Any) -> None:
        """Start a round. keep: the script's kept state, from which it may restore tensors."""
        self._known = {name: found for name, found in self._known.items() if name not in self._new}
        self._start, self._kept = None, set(map(checksum, _leaves(keep)))
        self._trained = set()

    def before_step(self, model: Any) -> None:
        """Raise LocalProtocolError if the module has changed since the round's previous step."""
        now = _sums(model)
        changed = [name for name, found in now.items() if found != self._known.get(name)]
        if self._start is None:
            self._start, self._new = now, [name for name in changed if now[name] not in self._kept]
        elif changed:
            raise reject(_CHANGED.format(listed(changed)))
        self._model, self._known = model, now

    def after_step(self, trained: Iterable[Any]) -> None:
        """Note the result of a private step on these parameters."""
        own, stepped = tensors(self._model), set(trained)
        self._known = {name: checksum(each) for name, each in own.items()}
        self._trained |= {name for name, each in own.items() if each in stepped}

    def check(self, params: Tree, received: Tree) -> None:
        """Raise LocalProtocolError unless the round began with the received model, and params are its result."""
        self.before_step(self._model)
        assert self._start is not None
        own, loaded = tensors(self._model), set[str]()
        for name in received.layout.by_name:
            before = _tensor(received, name)
            alike = {n: each for n, each in own.items() if each.shape == before.shape}
            sums = {dtype: checksum(before.to(dtype)) for dtype in {each.dtype for each in alike.values()}}
            holders = {n: each for n, each in alike.items() if self._start.get(n) == sums[each.dtype]}
            loaded |= holders.keys()
            if name in params.layout.by_name:
                sent = _tensor(params, name)
                if not any(_follows(sent, each, before) for each in self._list_sources(name, holders, before)):
                    raise reject(_NOT_TRAINED.format(name))
        if foreign := [name for name in self._new if name not in loaded]:
            raise reject(_FOREIGN.format(listed(foreign)))
        self._new = []

    def _list_sources(self, name: str, holders: Mapping[str, torch.Tensor], before: torch.Tensor) -> list[torch.Tensor]:
        """Return what may be sent under a name. holders: the module's tensors that began with the received value.

        A trained tensor must not return as it was received: the script could choose that by its data, without noise.
        """
        if name in holders:
            return [holders[name]]
        # The script has renamed the tensor, or has not loaded it.
        is_trained = name in self._trained or (holders and holders.keys() <= self._trained)
        return list(holders.values()) if is_trained else [*holders.values(), before]


def _sums(model: Any) -> Sums:
    return {name: checksum(each) for name, each in tensors(model).items()}


def _leaves(tree: Any) -> list[torch.Tensor]:
    if isinstance(tree, Mapping | list | tuple):
        return [leaf for each in (tree.values() if isinstance(tree, Mapping) else tree) for leaf in _leaves(each)]
    return (
        [torch.as_tensor(tree, device=getattr(tree, "device", "cpu"))]
        if isinstance(tree, torch.Tensor | np.ndarray)
        else []
    )


def _tensor(tree: Tree, name: str) -> torch.Tensor:
    spec = tree.layout.by_name[name]
    flat = np.concatenate([tree.read(spec, *at) for at in blocks(spec)] or [np.empty(0)])
    narrow = spec.dtype in FLOATS and flat.itemsize < 4  # torch takes no bfloat16 from numpy
    return torch.from_numpy(flat.astype(np.float32) if narrow else flat).reshape(spec.shape)


def _follows(sent: torch.Tensor, own: torch.Tensor, before: torch.Tensor) -> bool:
    """Return whether a sent tensor is the module's, or its difference from the received one."""
    own = own.detach().cpu()
    return _equal(sent, own) or (own.dtype != torch.bool and _equal(sent, own - before.to(own.dtype)))


def _equal(sent: torch.Tensor, own: torch.Tensor) -> bool:
    return sent.shape == own.shape and torch.allclose(sent, own.to(sent.dtype), 0, 0, equal_nan=True)
