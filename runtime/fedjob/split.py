"""Split learning with PyTorch: autograd across the cut.

    with fedjob.receive(into=model).cut as cut:
        if cut.is_top:
            fedjob.split.serve(cut, model.top, optimizer.step)
        else:
            model.top = fedjob.split.Remote(cut)
            ...                                    # train as usual

A forward pass sends {"inputs", "wanted", "training", "learns", "autocast"} and gets the output. Its backward pass sends
{"gradient"} and gets the gradients of the inputs. Under a GradScaler it adds "scale", and the top steps only once the
scaler's update has sent {"step"}; None in place of the gradients then stands for an overflow.
"""

from __future__ import annotations

import contextlib
import math
from collections.abc import Callable, Iterable, Sequence
from typing import Any

import torch
from torch.autograd.function import once_differentiable

from .errors import LocalProtocolError, RoundRestarted
from .model.cut import Batch, Cut
from .training import loss_scaling

__all__ = ["Remote", "serve"]

_HALVES = {"torch.float16": torch.float16, "torch.bfloat16": torch.bfloat16}
_FIRST_SCALE = 2.0**16  # as that of GradScaler


class Remote(torch.nn.Module):
    """At a bottom: stands for the top's module. It takes tensors and returns one, on the device of the first.

    The top keeps the graph of the last forward pass only, so the backward pass must come before the next one.
    """

    def __init__(self, cut: Cut) -> None:
        super().__init__()
        self.cut = cut
        self.calls = 0
        loss_scaling.install()

    def forward(self, *inputs: torch.Tensor) -> Any:
        """Return the output of the top's module, which is in training mode and under autocast if this one is."""
        # Stands for the top's weights: they need a backward pass even if the bottom is frozen.
        weights = torch.empty(0, requires_grad=torch.is_grad_enabled(), device="cpu")
        return _Across.apply(self, weights, *inputs)


class _Across(torch.autograd.Function):
    @staticmethod
    def forward(ctx: Any, remote: Remote, weights: torch.Tensor, *inputs: torch.Tensor) -> Any:
        remote.calls += 1
        ctx.remote, ctx.call, ctx.scaler = remote, remote.calls, None  # `loss_scaling` sets the scaler
        ctx.inputs = [(each.shape, each.dtype, each.device, each.requires_grad) for each in inputs]
        sent = {"inputs": [each.detach() for each in inputs], "wanted": [each.requires_grad for each in inputs]}
        mode = {"training": remote.training, "learns": weights.requires_grad}
        return remote.cut.call({**sent, **mode, "autocast": str(_autocast(inputs[0].device))}).to(inputs[0].device)

    @staticmethod
    @once_differentiable
    def backward(ctx: Any, gradient: torch.Tensor) -> Any:
        if ctx.call != ctx.remote.calls:
            raise LocalProtocolError("the top no longer has this graph; call backward() once, before the next forward")
        ctx.remote.calls += 1
        found = ctx.remote.cut.call({"gradient": gradient}) if ctx.scaler is None else _scaled_call(ctx, gradient)
        pairs = zip(found, ctx.inputs, strict=True)
        return None, None, *(each if each is None else each.to(device) for each, (_, _, device, _) in pairs)


def _scaled_call(ctx: Any, gradient: torch.Tensor) -> list[Any]:
    """Return the scaled gradients of the inputs; NaN after an overflow, so that the scaler skips the step."""
    cut = ctx.remote.cut

    def tell(steps: bool) -> None:
        with contextlib.suppress(RoundRestarted):  # the next batch raises it
            cut.call({"step": steps})

    # The scale travels as text, which `exchange.dtype` does not round.
    found = cut.call(
        {"gradient": _packed(gradient) if _finite([gradient]) else None, "scale": str(ctx.scaler.get_scale())}
    )
    loss_scaling.awaited[ctx.scaler] = found is None, tell
    if found is not None:
        return [each and _unpacked(*each) for each in found]
    return [
        torch.full(shape, math.nan, dtype=dtype, device=device) if wanted else None
        for shape, dtype, device, wanted in ctx.inputs
    ]


def serve(cut: Cut, module: torch.nn.Module, step: Callable[[], object]) -> None:
    """At the top: run `module` for the `Remote` of each bottom, until all have finished. Raises RoundRestarted.

    It runs under the autocast around this call, else under that of the bottom.
    step: called after each backward pass, with the unscaled gradients of that batch in the module; such as
    `optimizer.step`. It is not called for a batch that the bottom's GradScaler skips.
    """
    loss_scaling.install()
    top = _Top(module)
    with torch.autocast(top.device.type, enabled=False) if top.autocast else contextlib.nullcontext():
        for batch in cut.batches():
            while batch.open:  # another forward pass may come in place of the backward pass
                if top.take(batch):
                    with loss_scaling.already_unscaled():
                        step()


class _Top:
    """The top's module during one call of `serve`. autocast: the dtype of the autocast around that, if any."""

    def __init__(self, module: torch.nn.Module) -> None:
        self._module, state = module, module.state_dict().values()
        self.device, self._dtypes = next(iter(state)).device, {getattr(each, "dtype", None) for each in state}
        self.autocast = _autocast(self.device)
        self._scale = _FIRST_SCALE if self.autocast == torch.float16 else 1.0  # for bottoms without a scaler

    def take(self, batch: Batch) -> bool:
        """Answer a forward pass and what follows it; return whether to step."""
        asked = batch.value
        if "step" in asked:  # of a batch that a later forward pass has settled
            batch.reply(None)
            return False
        pairs = zip(asked["inputs"], asked["wanted"], strict=True)
        inputs = [each.detach().to(self.device).requires_grad_(wanted) for each, wanted in pairs]
        with torch.set_grad_enabled(asked["learns"]):
            output = self._forward(inputs, asked["training"], _HALVES.get(asked.get("autocast")))
        if not asked["learns"]:
            batch.reply(output)
            return False
        if "gradient" not in (batch.ask(output.detach()) or ()):
            return False
        if "scale" in batch.value:
            return self._scaled_backward(batch, inputs, output)
        self._backward(inputs, output, batch.value["gradient"].to(output.device))
        batch.reply([each.grad for each in inputs])
        return True

    def _forward(self, inputs: Sequence[torch.Tensor], training: bool, theirs: torch.dtype | None) -> Any:
        dtype = self.autocast or theirs
        foreign = set() if dtype else set(_HALVES.values()) - self._dtypes
        torch.clear_autocast_cache()  # it holds weights from before the last step while an outer block lasts
        with torch.autocast(self.device.type, dtype) if dtype else contextlib.nullcontext():
            # Copies, since autograd lets no layer change a leaf in place.
            output = self._module.train(training)(*(x.float() if x.dtype in foreign else x.clone() for x in inputs))
        return output.float() if dtype != theirs and output.dtype == dtype else output

    def _backward(self, inputs: Sequence[torch.Tensor], output: torch.Tensor, gradient: torch.Tensor) -> None:
        """Compute gradients for a bottom without a scaler. It cannot skip a batch, so an overflow repeats the pass."""
        while self._scale > 1:
            self._clear(inputs)
            output.backward(gradient * self._scale, retain_graph=True)  # type: ignore[no-untyped-call]
            if _unscale([*self._module.parameters(), *inputs], self._scale):
                return
            self._scale /= 2
        self._clear(inputs)
        output.backward(gradient)  # type: ignore[no-untyped-call]

    def _scaled_backward(self, batch: Batch, inputs: Sequence[torch.Tensor], output: torch.Tensor) -> bool:
        """Compute gradients for a bottom with a scaler; return whether neither side has overflowed."""
        self._clear(inputs)
        if finite := batch.value["gradient"] is not None:
            output.backward(_unpacked(*batch.value["gradient"]).to(output.device))  # type: ignore[no-untyped-call]
            finite = _unscale(self._module.parameters(), float(batch.value["scale"])) and _finite(
                x.grad for x in inputs
            )
        then = batch.ask([None if x.grad is None else _packed(x.grad) for x in inputs] if finite else None)
        if "step" not in (then or ()):  # the bottom accumulates gradients
            return finite
        batch.reply(None)
        return finite and bool(then["step"])

    def _clear(self, inputs: Sequence[torch.Tensor]) -> None:
        self._module.zero_grad()
        for each in inputs:
            each.grad = None


def _autocast(device: torch.device) -> torch.dtype | None:
    enabled = torch.amp.is_autocast_available(device.type) and torch.is_autocast_enabled(device.type)
    return torch.get_autocast_dtype(device.type) if enabled else None


def _unscale(leaves: Iterable[torch.Tensor], scale: float) -> bool:
    """Divide gradients by a scale; return whether all are finite."""
    return _finite([each.grad.div_(scale) for each in leaves if each.grad is not None])


def _finite(gradients: Iterable[torch.Tensor | None]) -> bool:
    return all((g.coalesce().values() if g.is_sparse else g).isfinite().all() for g in gradients if g is not None)


def _packed(gradient: torch.Tensor) -> tuple[torch.Tensor, int]:
    """Split a power of two off a scaled gradient, which `exchange.dtype` might otherwise round to infinity."""
    wide = gradient.numel() and gradient.dtype not in _HALVES.values()
    exponent = min(max(math.frexp(gradient.abs().max().item())[1], 0), 127) if wide else 0
    return gradient / 2.0**exponent, exponent


def _unpacked(fraction: torch.Tensor, exponent: int) -> torch.Tensor:
    return fraction * math.ldexp(1.0, min(exponent, 127))
