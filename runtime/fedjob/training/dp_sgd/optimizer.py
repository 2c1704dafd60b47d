"""The optimizer of private training: Opacus's gradients and clipping, with fedjob's noise and divisor."""

from __future__ import annotations

import logging
import weakref
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import torch
from opacus.optimizers import DPOptimizer

from ...api.config import Noise
from ...errors import LocalProtocolError
from . import support
from .layers import TWICE, GradientHooks
from .noise_supply import NoiseSupply

log = logging.getLogger("fedjob")
_stepping: weakref.WeakKeyDictionary[Any, bool] = weakref.WeakKeyDictionary()  # by each optimizer that was wrapped

_DIRECT = "step() of the original optimizer would train without noise; use the one that fedjob.private returned"
_USED = (
    "private(): the optimizer has state from steps without noise, which would reach the update; pass a new one, and "
    "load kept state into the one that fedjob.private returns"
)
_SCALER = "a GradScaler skips steps depending on the data; use torch.autocast with bfloat16, and no scaler"
_NO_GRADIENT = "step() without gradients: call backward() after zero_grad(), and before step()"
_UNFINISHED = (
    "{} ran in training mode without a backward pass, or is used outside the forward() of its layer, so its gradient "
    "is not known for each record; run other forward passes within torch.no_grad()"
)
_OTHER_ROWS = (
    "{} got inputs of {} rows, but the private loader's batch has {}; pass the model that batch and no other data, and "
    "keep one record in each row of the first dimension of every trained layer's input. For position "
    "embeddings, pass position_ids with a row for each record, or freeze them. For attention and recurrent layers, "
    "set batch_first=True"
)


class PrivateOptimizer(DPOptimizer):  # type: ignore[misc]
    """Stands in for the script's optimizer. take: is called for each `step`, and decides what it does."""

    _step_supports_amp_scaling = True  # so a GradScaler calls `step`, which refuses it

    def __init__(
        self, model: Any, optimizer: Any, noise: Noise, loss_reduction: str, take: Callable[[PrivateOptimizer], None]
    ) -> None:
        original = optimizer.original_optimizer if isinstance(optimizer, PrivateOptimizer) else optimizer
        support.check(model, original)
        _claim(original)
        super().__init__(
            original,
            noise_multiplier=noise.multiplier,
            max_grad_norm=noise.clip,
            expected_batch_size=noise.batch_size,
            loss_reduction=loss_reduction,
        )
        self.model, self._take = model, take
        self._hooks: Any = None
        self._sums: dict[Any, torch.Tensor] = {}  # of clipped gradients, over the parts of a sample
        self._told = False
        self._noise = NoiseSupply()

    def register_step_pre_hook(self, hook: Any) -> Any:
        """Run a hook once the gradients are noised, as for the term of FedProx."""
        return self.original_optimizer.register_step_pre_hook(hook)

    def register_step_post_hook(self, hook: Any) -> Any:
        """Run a hook after the weights have changed."""
        return self.original_optimizer.register_step_post_hook(hook)

    def step(self, closure: Callable[[], Any] | None = None) -> Any:
        """Take the step for the loader's latest batch. Raises LocalProtocolError if it would not be private."""
        if hasattr(self, "found_inf"):
            raise LocalProtocolError(_SCALER)
        with torch.enable_grad():
            loss = closure() if closure is not None else None
        self._take(self)
        return loss

    @contextmanager
    def hooked(self) -> Iterator[None]:
        """Put Opacus's hooks on the module's own layers, so that the names in its state dict stay the same."""
        support.check(self.model, self.original_optimizer)
        self._hooks = GradientHooks(self.model, loss_reduction=self.loss_reduction)
        try:
            yield
        finally:
            self.clear()
            self._hooks.cleanup()
            self._noise.close()

    @contextmanager
    def recording(self) -> Iterator[None]:
        """Record the gradient of each record."""
        self.clear()
        self._hooks.enable_hooks()
        try:
            yield
        finally:
            self._hooks.disable_hooks()

    def begin_sample(self) -> None:
        """Start a new sum, and draw its noise while the script computes the gradients."""
        self._sums = {}
        self._noise.prepare(sum(weight.numel() for weight in self.params))

    def collect(self, rows: int) -> bool:
        """Give each weight a `grad_sample` with a finite gradient for each row. Return whether all were finite.

        A row with NaN or infinity counts as zero, because it would pass the clip.
        """
        self._complete_gradients(rows)
        by_weight = [each.reshape(rows, -1).norm(dim=1).cpu().double() for each in self.grad_samples]
        norms = torch.stack(by_weight).norm(dim=0)
        if (bad := ~norms.isfinite()).any():
            for each in self.grad_samples:
                each[bad.to(each.device)] = 0
            if not self._told:
                self._told = True
                log.warning("a record's gradient has NaN or infinity; such records count as zero")
        return not bad.any()

    def accumulate(self) -> None:
        """Clip the collected gradients, and add them to the sum."""
        with ExitStack() as exact:  # a rounded sum could move by more than `clip` for one record
            for device in {weight.device.type for weight in self.params}:
                exact.enter_context(torch.autocast(device, enabled=False))
            self.clip_and_accumulate()
        self._sums = {w: w.summed_grad + self._sums.get(w, 0) for w in self.params}

    def release(self) -> None:
        """Step with the noised sum. The divisor is the expected size of a batch, whatever the data set's size."""
        sigma = self.noise_multiplier * self.max_grad_norm
        divisor = self.expected_batch_size if self.loss_reduction == "mean" else 1
        sums, self._sums = self._sums, {}
        for weight in self.params:
            flat = sums.pop(weight).reshape(-1) if weight in sums else weight.new_zeros(weight.numel())
            on_host = flat.cpu()
            self._noise.add_to(on_host.numpy(), sigma, divisor)
            weight.grad = torch.empty_like(weight).copy_(on_host.view(weight.shape))
        _stepping[self.original_optimizer] = True
        try:
            self.original_optimizer.step()
        finally:
            _stepping[self.original_optimizer] = False

    def _complete_gradients(self, rows: int) -> None:
        """Leave each weight with a gradient for each row, in its own dtype: zeros if the batch did not use it."""
        names = {weight: name for name, weight in self.model.named_parameters()}
        for weight in self.params:
            found = getattr(weight, "grad_sample", None)
            if isinstance(found, list):
                raise LocalProtocolError(TWICE)
            if found is None and weight.grad is not None and weight.grad.to_dense().any():
                raise LocalProtocolError(_UNFINISHED.format(names[weight]))
            if found is not None and len(found) != rows:
                raise LocalProtocolError(_OTHER_ROWS.format(names[weight], len(found), rows))
        if all(getattr(weight, "grad_sample", None) is None for weight in self.params):
            raise LocalProtocolError(_NO_GRADIENT)
        for weight in self.params:
            found = getattr(weight, "grad_sample", None)
            weight.grad_sample = weight.new_zeros(rows, *weight.shape) if found is None else found.to(weight.dtype)

    def clear(self) -> None:
        """Forget all gradients without noise, and forward passes without a backward pass."""
        for weight in self.model.parameters():
            weight.grad = weight.grad_sample = weight.summed_grad = None
            weight._forward_counter = 0
            vars(weight).pop("_current_grad_sample", None)
        for layer in self.model.modules():
            vars(layer).pop("activations", None)
            vars(layer).pop("max_batch_len", None)


def _claim(optimizer: Any) -> None:
    """Let an optimizer take private steps only, so that its state stays private too."""
    if optimizer in _stepping:
        return
    if any(state and float(state.get("step", 1)) for state in optimizer.state.values()):
        raise ValueError(_USED)
    _stepping[optimizer] = False
    optimizer.register_step_pre_hook(_refuse_direct_step)


def _refuse_direct_step(optimizer: Any, *_: Any) -> None:
    if not _stepping[optimizer]:
        raise LocalProtocolError(_DIRECT)
