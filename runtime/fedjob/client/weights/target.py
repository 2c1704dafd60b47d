"""What a model is written into, by `receive(into=…)` and `fedjob.load`: a module, or nested dicts and lists.

Theory of operation
-------------------
Afterwards the target holds the model, or the call has raised. A tensor that is received in place needs no comparison
if its memory is the module's own parameter or buffer of that name. That is the usual case, and it reads no data.

Any other module may convert or copy what it saves and loads. It gets the model through `load_state_dict`, and a new
`state_dict()` is compared with what was received.

A parameter that DeepSpeed has partitioned is received whole, and each rank takes its part.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Container, Mapping
from typing import Any

import numpy as np

from ...base.signatures import signature_of
from ...tensors.dtypes import FLOATS, ITEM_BYTES
from ...tensors.extents import Extent, extent_of, is_plain_tensor, overlapping
from ...tensors.safetensors import Layout, TensorSpec
from . import frozen, leaves, zero, zero_support
from .adapters import plain
from .leaves import Slot


class Target:
    """A module or a tree of tensors to fill: call `memory`, receive into what it returns, then call `fill`.

    call: begins each error message. aliases: further name in the model -> name in the target.
    state: the tree, or the module's state dict.
    Raises TypeError if it is neither.
    """

    def __init__(self, model: Any, call: str, aliases: Mapping[str, str] | None = None) -> None:
        self._model, self._call, self._aliases = model, call, aliases or {}
        self._is_module = hasattr(model, "state_dict")
        self.state = self._read()
        if not isinstance(self.state, Mapping | list | tuple):
            raise TypeError(
                f"{call}: expected a module, its state dict, or nested dicts and lists of tensors or variables, "
                f"got {type(model).__name__}"
            )
        self._slots = dict(leaves.slots(self.state))
        self._own_names: dict[str, str] = {}  # name in the model -> name in the target
        self._must_load = False
        self._partitioned = zero.find_partitioned(model)
        if zero.is_engine(model):
            zero_support.check_engine(model)

    def lacking(self, names: Collection[str]) -> list[str]:
        """Return the names of a model that the target does not have."""
        self._own_names = {name: name for name in names if name in self._slots}
        if others := [name for name in names if name not in self._slots]:
            # torch.compile changes names, and PEFT saves an adapter under other names than its module has.
            uncompiled = {plain(name): name for name in self._slots}
            if zero.is_engine(self._model):
                uncompiled |= {name.removeprefix("module."): own for name, own in uncompiled.items()}
            saved = {**frozen.saved_names(self._model), **self._aliases}
            for name in others:
                found = uncompiled.get(plain(name)) or uncompiled.get(saved.get(name, ""))
                self._own_names |= {name: found} if found else {}
        return [name for name in names if name not in self._own_names]

    def size_buffers(self, layout: Layout) -> None:
        """Let each layer resize its buffers as it would for a checkpoint. No name of the layout may be `lacking`.

        Observers for quantization get their shape from the first batch, or from `load_state_dict`.
        """
        shapes = {
            self._own_names[each.name]: each.shape for each in layout.specs if each.shape != self.shape(each.name)
        }
        if not shapes or not frozen.is_module(self._model):
            return
        buffers = dict(self._model.named_buffers())
        for name in shapes.keys() & buffers.keys():
            path, _, own_name = name.rpartition(".")
            layer = self._model.get_submodule(path)
            state = layer.state_dict()
            state[own_name] = buffers[name].new_zeros(shapes[name])
            with contextlib.suppress(RuntimeError):  # its shape is fixed, which the caller reports
                layer.load_state_dict(state)
        self.state = self._read()
        self._slots = dict(leaves.slots(self.state))

    def shape(self, name: str) -> tuple[int, ...]:
        """Return the shape of a tensor that is not `lacking`."""
        if self._is_partitioned(name):
            return tuple(self._partitioned[self._own_names[name]].ds_shape)
        return leaves.shape_of(self._slot(name).value)

    def memory(self, layout: Layout) -> dict[str, Any]:
        """Return the tensors that can be received in place. The target must have the layout's names and shapes.

        Raises ValueError if one cannot be written.
        """
        for name in layout.by_name:
            if why := leaves.why_unwritable(self._slot(name)):
                raise ValueError(f"{self._call}: {name!r} {why}")
        specs = [spec for spec in layout.specs if not self._is_partitioned(spec.name)]
        extents = {spec.name: extent_of(self._slot(spec.name).value) for spec in specs}
        self._must_load = self._is_module and not self._is_ordinary(extents)
        copies = self._copies(extents) if self._must_load else set()
        taken = overlapping(extent for extent in extents.values() if extent)
        in_place = {}
        for spec in specs:
            own, extent = self._slot(spec.name).value, extents[spec.name]
            if _is_exotic(own):
                in_place[spec.name] = own  # the decoder rejects a sharded tensor, and ignores others
            elif extent and extent not in taken and spec.name not in copies and _keeps_values(own, spec):
                in_place[spec.name] = own
                taken.add(extent)  # a further name of this tensor arrives apart, to be compared
        return in_place

    def fill(self, params: Any, *, may_differ: Container[str] = ()) -> Any:
        """Write what was not received in place; return the params, with the target's own tensors where it has them.

        may_differ: further names of a tied tensor that overwrite it, as in `load_state_dict`, instead of being compared.
        Raises ValueError if the target does not hold the model then.
        """
        values = leaves.leaves(params)
        for name in filter(self._is_partitioned, self._own_names):
            zero.write(self._partitioned[self._own_names[name]], leaves.to_torch(values[name]))
        whole = {name: values[name] for name in self._own_names if not self._is_partitioned(name)}
        received = self._once_each(whole, may_differ)
        held = {}
        for name, value in received.items():
            slot = self._slot(name)
            held[name] = value if value is slot.value else leaves.write(slot, value)
        self._write_texts(values)
        if self._must_load:
            self._load_and_verify(received)
        else:
            self._verify(received, held, self._slots if self._is_module else dict(leaves.slots(self._model)))
        return leaves.map_leaves(params, lambda name, value: self._returned(name, value, held))

    def _read(self) -> Any:
        return self._model.state_dict() if self._is_module else self._model

    def _slot(self, name: str) -> Slot:
        return self._slots[self._own_names[name]]

    def _is_partitioned(self, name: str) -> bool:
        return self._own_names[name] in self._partitioned

    def _is_ordinary(self, extents: Mapping[str, Extent | None]) -> bool:
        """Return whether `load_state_dict` would do nothing but copy into the tensors of the state dict."""
        module = self._model
        if not frozen.is_module(module) or any(map(_customizes_loading, module.modules())):
            return False
        own = dict(module.named_parameters(remove_duplicate=False)) | dict(module.named_buffers(remove_duplicate=False))
        return all(
            self._own_names[name] in own and extent_of(own[self._own_names[name]]) == extent
            for name, extent in extents.items()
        )

    def _copies(self, extents: Mapping[str, Extent | None]) -> set[str]:
        """Return the tensors that `state_dict` copies in each call."""
        again = leaves.leaves(self._read())
        return {name for name, extent in extents.items() if extent_of(again.get(self._own_names[name])) != extent}

    def _once_each(self, received: Mapping[str, Any], may_differ: Container[str]) -> dict[str, Any]:
        """Return the received tensors with one name for each tensor of the target."""
        chosen, first_names = dict(received), dict[Extent, str]()
        for name, value in received.items():
            extent = extent_of(self._slot(name).value)
            first = first_names.setdefault(extent, name) if extent else name
            if first == name:
                continue
            del chosen[name]
            if name in may_differ:
                chosen[first] = value
            elif value is not received[first] and not leaves.are_close(received[first], value):
                raise ValueError(
                    f"{self._call}: {first!r} and {name!r} are one tensor in your model, but have different values in "
                    "the global model; tie the same tensors at every site and in the initial model"
                )
        return chosen

    def _write_texts(self, values: Mapping[str, Any]) -> None:
        """Replace the strings and booleans that differ; a file has no tensors for them."""
        for name, value in values.items():
            slot = self._slots.get(name)
            if slot is None or type(value) not in (str, bool) or (type(slot.value), slot.value) == (type(value), value):
                continue
            if why := leaves.why_unwritable(slot):
                raise ValueError(f"{self._call}: {name!r} {why}")
            leaves.write(slot, value)
            self._must_load = self._is_module

    def _load_and_verify(self, received: Mapping[str, Any]) -> None:
        in_place = {name for name, value in received.items() if value is self._slot(name).value}
        before = {name: leaves.checksum(received[name]) for name in in_place}  # loading may overwrite them
        if load := getattr(self._model, "load_state_dict", None):
            options = {"strict": False} if "strict" in signature_of(load).parameters else {}
            load(self.state, **options)
        now = dict(leaves.slots(self._read()))
        for name in in_place:
            slot = now.get(self._own_names[name])
            if slot is None or leaves.checksum(slot.value) != before[name]:
                raise self._not_held(name)
        self._verify({name: value for name, value in received.items() if name not in in_place}, {}, now)

    def _verify(self, received: Mapping[str, Any], held: Mapping[str, Any], now: Mapping[str, Slot]) -> None:
        """Raise ValueError unless the target's slots have the received values. held: what was put into each."""
        narrowest = _narrowest_dtype(self._model) if self._must_load else "F64"
        for name, value in received.items():
            if (slot := now.get(self._own_names[name])) is None:
                raise self._not_held(name)
            own = slot.value
            is_replaced = own is held.get(name) and leaves.is_immutable(own)
            if own is value or is_replaced or _is_exotic(own):
                continue
            extent = extent_of(own)
            if (extent is None or extent != extent_of(value)) and not leaves.are_close(own, value, narrowest):
                raise self._not_held(name)

    def _not_held(self, name: str) -> ValueError:
        if self._must_load:
            cause = "the module's load_state_dict must restore what its state_dict returns"
        else:
            cause = "it overlaps another tensor, its dtype cannot hold the values, or its container returns copies"
        return ValueError(
            f"{self._call}: {name!r} does not have the global model's values after it was written; {cause}"
        )

    def _returned(self, name: str, value: Any, held: Mapping[str, Any]) -> Any:
        if name not in self._own_names or self._is_partitioned(name):
            return value
        own = held.get(name, self._slot(name).value)
        return own if leaves.is_tensor(own) or isinstance(own, np.ndarray) or leaves.is_immutable(own) else value


def _is_exotic(value: Any) -> bool:
    """Return whether a torch tensor is sharded, sparse or quantized: only its own `copy_` can write it."""
    return leaves.is_tensor(value) and not is_plain_tensor(value)


def _keeps_values(own: Any, spec: TensorSpec) -> bool:
    """Return whether a tensor can take any values of a spec, at most rounded."""
    code = leaves.dtype_code(own)
    return code == spec.dtype or {code, spec.dtype} <= FLOATS


def _customizes_loading(layer: Any) -> bool:
    if getattr(layer, "_load_state_dict_pre_hooks", None) or getattr(layer, "_load_state_dict_post_hooks", None):
        return True
    methods = layer.load_state_dict, layer._load_from_state_dict
    return not all(str(getattr(method, "__module__", "")).startswith("torch.") for method in methods)


def _narrowest_dtype(module: Any) -> str:
    """Return the narrowest floating-point dtype of a module's parameters and buffers."""
    tensors = (*module.parameters(), *module.buffers()) if frozen.is_module(module) else ()
    codes = FLOATS.intersection(map(leaves.dtype_code, tensors))
    return min(sorted(codes), key=ITEM_BYTES.__getitem__, default="F64")
