"""Opacus's per-record gradients, extended to in-place operations and to the options of layers that it ignores."""

from __future__ import annotations

import copy
from collections import ChainMap
from collections.abc import Mapping, Sequence
from typing import Any, ClassVar

import torch
from opacus.grad_sample import GradSampleModule
from torch import nn
from torch.nn import functional

from ...errors import LocalProtocolError

Gradients = dict[Any, torch.Tensor]  # weight -> [record, *its shape]
_THEIRS = GradSampleModule.GRAD_SAMPLERS
TWICE = (
    "the model was differentiated twice for one batch; add the losses, and call backward() once. Gradient penalties "
    "and adversarial examples are not supported"
)


def _sample_embedding(layer: nn.Embedding, inputs: Sequence[torch.Tensor], backprops: torch.Tensor) -> Gradients:
    """Leave the row of `padding_idx` without a gradient."""
    gradients: Gradients = _THEIRS[nn.Embedding](layer, inputs, backprops)
    if layer.padding_idx is not None:
        for each in gradients.values():
            each[:, layer.padding_idx] = 0
    return gradients


def _sample_bag(layer: nn.EmbeddingBag, inputs: Sequence[torch.Tensor], backprops: torch.Tensor) -> Gradients:
    """Differentiate each bag by itself, which covers repeated indices, every mode and `padding_idx`."""
    indices, offsets, weights = (*inputs, None, None)[:3]
    assert indices is not None
    if offsets is None:  # each row is a bag
        offsets = torch.arange(len(indices), device="cpu") * indices.shape[1]
    starts = offsets.tolist()[1:]
    bags = indices.flatten().tensor_split(starts)
    factors = weights.flatten().tensor_split(starts) if weights is not None else [None] * len(bags)

    table = layer.weight.detach().requires_grad_()
    gradients: list[torch.Tensor] = []
    for bag, factor, backprop in zip(bags, factors, backprops, strict=False):  # `include_last_offset` adds a bag
        with torch.enable_grad():
            output = functional.embedding_bag(
                bag, table, bag.new_zeros(1), mode=layer.mode, per_sample_weights=factor, padding_idx=layer.padding_idx
            )
            gradients += torch.autograd.grad(output, table, backprop[None].to(output.dtype))
    return {layer.weight: torch.stack(gradients)}


def _pass_offsets_by_position(_layer: nn.Module, args: tuple[Any, ...], kwargs: dict[str, Any]) -> tuple[Any, Any]:
    """Opacus records only positional arguments."""
    for name in ("input", "offsets", "per_sample_weights")[len(args) :]:
        if kwargs.get(name) is None:
            break
        args += (kwargs.pop(name),)
    return args, kwargs


def _sample_convolution(layer: Any, inputs: Sequence[torch.Tensor], backprops: torch.Tensor) -> Gradients:
    """Pad the input as `padding_mode` says; Opacus always pads with zeros."""
    if layer.padding_mode != "zeros":
        inputs = [functional.pad(inputs[0], layer._reversed_padding_repeated_twice, mode=layer.padding_mode)]
        layer = copy.copy(layer)
        layer.padding = (0,) * len(layer.kernel_size)
    gradients: Gradients = _THEIRS[type(layer)](layer, inputs, backprops)
    return gradients


_CORRECTED = {
    nn.Embedding: _sample_embedding,
    nn.EmbeddingBag: _sample_bag,
    nn.Conv1d: _sample_convolution,
    nn.Conv2d: _sample_convolution,
    nn.Conv3d: _sample_convolution,
}


class GradientHooks(GradSampleModule):  # type: ignore[misc]
    """Opacus's hooks with these corrections. Samplers that a script registers with Opacus still apply."""

    GRAD_SAMPLERS: ClassVar[Mapping[type, Any]] = ChainMap(_CORRECTED, _THEIRS)

    def add_hooks(self, **options: Any) -> None:
        """Leave out Opacus's backward hooks on layers, after which torch forbids `out += identity` and the like."""
        super().add_hooks(**options)
        for backward_hook in self.autograd_grad_sample_hooks[1::2]:
            backward_hook.remove()
        for layer in self._module.modules():
            if isinstance(layer, nn.EmbeddingBag):
                hook = layer.register_forward_pre_hook(_pass_offsets_by_position, with_kwargs=True)
                self.autograd_grad_sample_hooks.append(hook)

    def capture_activations_hook(self, module: nn.Module, inputs: Any, output: Any) -> Any:
        """Record a layer's inputs, and hook the gradient of its output."""
        recorded = len(getattr(module, "activations", ()))
        super().capture_activations_hook(module, inputs, output)
        if len(getattr(module, "activations", ())) == recorded:
            return output

        def record_backprops(gradient: torch.Tensor | None) -> None:
            if gradient is not None:
                if self.hooks_enabled and not getattr(module, "activations", None):
                    raise LocalProtocolError(TWICE)
                self.capture_backprops_hook(module, None, (gradient,), self.loss_reduction, self.batch_first)

        first = output[0] if isinstance(output, tuple) else output
        if first is output and isinstance(output, torch.Tensor) and output._is_view():
            first = output = output.clone()  # a view loses its hooks if it is changed in place
        if isinstance(first, torch.Tensor) and first.requires_grad:
            first.register_hook(record_backprops)  # type: ignore[no-untyped-call]
        return output
