"""The script's calls of torch between a batch and its step.

Probes compare a few batches, so they can miss what only a rare record brings out. The two such cases in torch's own
losses, class weights and ignored targets, are handled here in a way that does not depend on the records.
"""

from __future__ import annotations

import weakref
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

import torch
from torch.nn import functional
from torch.overrides import TorchFunctionMode

from ...client.weights.frozen import checksum
from ...errors import LocalProtocolError
from .rejection import reject

_MARK = "fedjob"  # in the metadata of a node of the autograd graph: why it must not be part of the loss
_WEIGHTED_MEAN = (
    "with class weights, {} divides by a total that depends on all records of the batch; use reduction='none', and "
    "take the mean over the records yourself"
)
_LEARNS_OUTSIDE = (
    "the loss depends on a tensor of shape {} that requires a gradient and has changed, but is not in the private "
    "optimizer; trained without noise, it carries records into the update. Add it to the model and its optimizer, or "
    "keep it constant"
)
_EVAL = "{} is in eval() mode, in which Opacus records no gradients; call model.train() before the pass"


class OutsideLeaves:
    """The tensors that get a gradient from the loss, but no private step. They may stay, but must not change."""

    def __init__(self) -> None:
        self._seen: dict[int, tuple[int, tuple[str, int]]] = {}  # id -> version, checksum

    def check(self, leaf: torch.Tensor) -> None:
        """Raise LocalProtocolError if the tensor has changed since an earlier backward pass."""
        now = leaf._version, checksum(leaf)
        if id(leaf) not in self._seen:
            self._seen[id(leaf)] = now
            weakref.finalize(leaf, self._seen.pop, id(leaf))
        elif now != self._seen[id(leaf)]:
            raise reject(_LEARNS_OUTSIDE.format(list(leaf.shape)))


class LossWatch(TorchFunctionMode):
    """Sees the script's calls for one batch. trained: the private optimizer's parameters. rows: of the batch."""

    def __init__(self, model: torch.nn.Module, trained: Sequence[Any], outside: OutsideLeaves, rows: int) -> None:
        super().__init__()
        self._model, self._trained, self._outside, self._rows = model, set(trained), outside, rows
        self.backward_ran = False
        self.calls: set[str] = set()  # the functions called before the backward pass

    def __torch_function__(
        self, func: Callable[..., Any], types: Any, args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None
    ) -> Any:
        kwargs = kwargs or {}
        if not self.backward_ran:
            self.calls.add(getattr(func, "__name__", ""))
        if func is torch.Tensor.backward or func is torch.autograd.backward:
            for loss in args[0] if isinstance(args[0], tuple | list) else args[:1]:
                self._check(loss.grad_fn)
            self.backward_ran = True
        elif _is_mean_over_targets(func, args, kwargs):
            return self._average(func, args[0], args[1], kwargs)
        return func(*args, **kwargs)

    def _average(self, func: Callable[..., Any], scores: Any, targets: Any, kwargs: Mapping[str, Any]) -> Any:
        """Return the mean over the records of the loss that each record would have alone.

        Torch divides by the batch's number of targets that are not ignored. To reject that only when such a target is
        sampled would tell the server about one record.
        """
        if kwargs["weight"] is not None:
            loss = func(scores, targets, **kwargs)
            # A loss that is only logged does no harm, so the error waits for the backward pass.
            loss.grad_fn.metadata[_MARK] = _WEIGHTED_MEAN.format(func.__name__)
            return loss
        counted = targets != kwargs["ignore_index"]
        if counted.all() or targets.numel() % self._rows:
            return func(scores, targets, **kwargs)
        losses = func(scores, targets, **{**kwargs, "reduction": "none"})
        totals = losses.reshape(self._rows, -1).sum(1)
        counts = counted.reshape(self._rows, -1).sum(1)
        return (totals / counts.clamp(min=1)).mean()

    def _check(self, root: Any) -> None:
        for node in _graph(root):
            if why := node.metadata.get(_MARK):
                raise LocalProtocolError(why)
            leaf = getattr(node, "variable", None)
            if leaf is not None and leaf not in self._trained:
                self._outside.check(leaf)
        for name, layer in self._model.named_modules():
            if not layer.training and not self._trained.isdisjoint(layer.parameters(recurse=False)):
                raise LocalProtocolError(_EVAL.format(name or "the model"))


def _is_mean_over_targets(func: Callable[..., Any], args: Sequence[Any], kwargs: Mapping[str, Any]) -> bool:
    """Return whether a call is a differentiable loss that averages over class indices."""
    if func is not functional.cross_entropy and func is not functional.nll_loss:
        return False
    is_mean = kwargs["reduction"] == "mean" and kwargs["size_average"] is not False and kwargs["reduce"] is not False
    return is_mean and torch.is_grad_enabled() and args[0].requires_grad and not args[1].is_floating_point()


def _graph(root: Any) -> Iterator[Any]:
    seen, left = {None}, [root]
    while left:
        if (node := left.pop()) not in seen:
            seen.add(node)
            yield node
            left.extend(parent for parent, _ in node.next_functions)
