"""The tensors of a script's module that do not travel: their digests, and whether training has changed them."""

from __future__ import annotations

import math
import weakref
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

import numpy as np
from blake3 import blake3

from ...model.description import Description, is_alike, make_digest
from ...model.sketch import HALF, PROJECTIONS, Sketch
from ...tensors import precision, torch_module
from ...tensors.projections import BLOCK_ELEMENTS, Projector
from . import adapters, quantized
from .adapters import plain

Gather = Callable[[Any], Any]  # returns the whole of a sharded tensor
_LEAST_SKETCHED = 8 * PROJECTIONS  # elements; a sketch would reveal too much of a smaller tensor
_FIRST_ELEMENTS = 1 << 16  # whose signs and precision stand for all


def tensors(module: Any) -> dict[str, Any]:
    """Return the parameters and buffers in a module's state dict, themselves and not their data, by name."""
    return _select_saved(module, _list_registered(module))


def _list_registered(module: Any) -> dict[str, Any]:
    own = dict(module.named_parameters(remove_duplicate=False)) | dict(module.named_buffers(remove_duplicate=False))
    return {plain(name): each for name, each in own.items()}


def _select_saved(module: Any, registered: Mapping[str, Any]) -> dict[str, Any]:
    return {name: registered[name] for name in map(plain, module.state_dict()) if name in registered}


def first_names(own: Mapping[str, Any]) -> dict[str, str]:
    """Return name -> the first name of that tensor; they differ for tied weights."""
    first: dict[Any, str] = {}
    return {
        name: first.setdefault((each.data_ptr(), each.shape) if is_dense(each) and each.numel() else id(each), name)
        for name, each in own.items()
    }


def saved_names(module: Any) -> Mapping[str, str]:
    """Return name under which PEFT saves a tensor of a module -> its name in the module."""
    return adapters.describe(module, first_names(tensors(module))).saved if is_module(module) else {}


def is_module(value: Any) -> bool:
    """Return whether a value is a module of torch."""
    return (torch := torch_module.loaded()) is not None and isinstance(value, torch.nn.Module)


def is_dense(tensor: Any) -> bool:
    """Return whether a tensor holds its own numbers: it is not quantized, sharded, sparse or on the meta device."""
    torch = torch_module.loaded()
    ordinary = type(tensor) in (torch.Tensor, torch.nn.Parameter) and not hasattr(tensor, "ds_id")  # of ZeRO-3
    return ordinary and tensor.layout == torch.strided and not (tensor.is_meta or tensor.is_quantized)


def digests(module: Any, chosen: Mapping[str, Any], gather: Gather = lambda each: each) -> dict[str, str]:
    """Return the `digest` of some of a module's `tensors`, by name. Only one at a time is gathered or dequantized."""
    layers = {id(each): layer for layer in module.modules() for each in layer.parameters(recurse=False)}
    return {name: digest(gather(each), layers.get(id(each))) for name, each in chosen.items()}


def digest(tensor: Any, layer: Any = None) -> str:
    """Return the digest of a tensor, as `model.description` compares it; "" if its values are unknown.

    layer: that has the tensor, if it may be quantized.
    """
    if not tensor.is_meta and (restored := quantized.dequantize(tensor, layer)):
        values, method = restored
        form = blake3(method.encode()).hexdigest(length=3)
        return make_digest("", _sketch(values, form))
    if not is_dense(tensor) or _holds_codes(tensor):
        return ""
    form = HALF if _has_been_half(tensor) else ""
    return make_digest(_hash(tensor, form), _sketch(tensor, form))


def _holds_codes(tensor: Any) -> bool:
    """Return whether a dense tensor is a quantized weight whose scales are elsewhere."""
    if tensor.is_floating_point():
        return bool(tensor.element_size() == 1)
    return isinstance(tensor, torch_module.loaded().nn.Parameter) and not tensor.is_complex()


def _has_been_half(tensor: Any) -> bool:
    if not tensor.is_floating_point():
        return False
    first = _read_first(tensor)
    is_widened = first.equal(first.half().float()) and not first.equal(first.bfloat16().float())
    return bool(tensor.dtype == torch_module.loaded().float16 or is_widened)


def _hash(tensor: Any, form: str) -> str:
    values = blake3(_encode_shape(tensor))
    for block in _read_rounded(tensor):
        values.update(torch_module.view_bytes(_bytes(block)))
    signs = blake3(_encode_shape(tensor))
    if tensor.is_floating_point():
        signs.update(np.packbits(_read_first(tensor).signbit().numpy()).data)
    return f"{form}:{signs.hexdigest(length=4)}:{values.hexdigest(length=8)}"


def _sketch(tensor: Any, form: str) -> str:
    if not is_dense(tensor) or not tensor.is_floating_point() or tensor.numel() < _LEAST_SKETCHED:
        return ""
    projector = Projector(PROJECTIONS, _encode_shape(tensor))
    for block in _read_rounded(tensor):
        projector.add(block.float().numpy())
    norm = math.sqrt(projector.squared_norm)
    if not 0 < norm < math.inf:
        return ""
    slack = projector.largest * 2.0**-8  # half a step of bfloat16
    if form == HALF:
        slack += math.sqrt(tensor.numel()) * 2.0**-25  # underflow
    return Sketch(form, norm, min(slack / norm, 1.0), projector.sums.tolist()).to_text()


def _encode_shape(tensor: Any) -> bytes:
    return str(list(tensor.shape)).encode()


def _read_first(tensor: Any) -> Any:
    return tensor.detach().reshape(-1)[:_FIRST_ELEMENTS].float().cpu()


def _read_rounded(tensor: Any) -> Iterator[Any]:
    """Yield a tensor's elements in blocks on the host, floating-point ones as bfloat16."""
    flat = tensor.detach().reshape(-1)
    for at in range(0, len(flat), BLOCK_ELEMENTS):
        block = flat[at : at + BLOCK_ELEMENTS]
        yield (block.bfloat16() if block.is_floating_point() else block).cpu()


def checksum(tensor: Any) -> tuple[str, int]:
    """Return the dtype and the sum of the bits of a tensor, or of this rank's shard, computed on its device."""
    torch = torch_module.loaded()
    tensor = getattr(tensor, "ds_tensor", tensor)  # a shard of DeepSpeed
    local = tensor.detach().to_local() if hasattr(tensor, "to_local") else tensor
    if not is_dense(local):
        return "", 0
    data = _bytes(local.detach().reshape(-1))
    data = data.clone() if data.storage_offset() % 8 else data
    words = len(data) // 8 * 8
    return str(local.dtype), int(data[:words].view(torch.int64).sum()) + hash(tuple(data[words:].tolist()))


def _bytes(flat: Any) -> Any:
    return flat.contiguous().as_strided((flat.numel(),), (1,)).view(torch_module.loaded().uint8)


def constants(module: Any) -> dict[str, Any]:
    """Return the tensors that the model computes with and that no training is expected to change, by first name."""
    torch, own = torch_module.loaded(), tensors(module)
    apart = set[int]()  # weights of classes in a loss, and statistics
    for layer in module.modules():
        if isinstance(layer, torch.nn.modules.loss._Loss) or getattr(layer, "track_running_stats", False):
            apart |= set(map(id, layer.buffers(recurse=False)))
    unread, first = adapters.replaced(own), first_names(own)
    return {
        name: each
        for name, each in own.items()
        if first[name] == name and not each.requires_grad and id(each) not in apart and name not in unread
    }


class FrozenTensors:
    """The rest of a module beside the global model, as it was when first described.

    include: the job's patterns; what they exclude gets no digest. gather: for a sharded module; every rank must then
    make the first call. travelling, in each method: the names in the global model.
    """

    def __init__(self, module: Any, include: Sequence[str] = (), gather: Gather = lambda each: each) -> None:
        self._module, self._gather = weakref.ref(module), gather
        self._chosen = precision.chooser(include) or (lambda _: True)
        self._adapter = adapters.describe(module, first_names(tensors(module)))
        self._sums: dict[str, tuple[str, int]] = {}
        self._digests: dict[str, str] = {}

    @property
    def module(self) -> Any:
        """The module; None once it has been freed."""
        return self._module()

    def is_of(self, module: Any) -> bool:
        """Return whether these are the tensors of this module."""
        return self._module() is module

    def own_names(self, travelling: Collection[str]) -> dict[str, str]:
        """Return name in the global model, which may be the one that PEFT saves -> name in the module."""
        return {name: self._adapter.saved.get(name, plain(name)) for name in travelling}

    def describe(self, travelling: Collection[str]) -> Description:
        """Return the description of the module. Reads each tensor once, in the first call that concerns it."""
        rest = self.list_rest(travelling)
        if new := [name for name in rest if name not in self._sums]:
            constant = constants(self._module())
            self._sums |= {name: checksum(rest[name]) for name in new}
            compared = {name: rest[name] for name in new if name in constant and self._chosen(name)}
            self._digests |= digests(self._module(), compared, self._gather)
        return replace(self._adapter, frozen={name: d for name, d in self._digests.items() if d and name in rest})

    def changed(self, travelling: Collection[str]) -> list[str]:
        """Return the tensors that have changed, or are new."""
        return [name for name, each in self.list_rest(travelling).items() if self._has_changed(name, each)]

    def _has_changed(self, name: str, tensor: Any) -> bool:
        now, before = checksum(tensor), self._sums.get(name)
        if before is None or now[0] == before[0]:
            return now != before
        # A trainer has cast the module, or has moved it from or to the meta device.
        found = digest(self._gather(tensor)) if self._digests.get(name) else ""
        if found and not is_alike(found, self._digests[name]):
            return True
        self._sums[name] = now
        return False

    def list_rest(self, travelling: Collection[str]) -> dict[str, Any]:
        """Return the module's tensors that do not travel, each under its first name."""
        module = self._module()
        registered = _list_registered(module) if module is not None else {}
        names = set(self.own_names(travelling).values())
        if registered.keys() <= names:
            return {}
        own = _select_saved(module, registered)
        first = first_names(own)
        taken = {first.get(name) for name in names}
        return {name: each for name, each in own.items() if first[name] == name and name not in taken}
