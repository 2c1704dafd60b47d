"""`receive(into=…)`: a model is received into the script's own tensors, so that it is in memory once."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any

from ...errors import CodecError
from ...model import PARTS, FLModel
from ...tensors import ties
from ...tensors.dtypes import Bytes
from ...tensors.safetensors import TORCH, Decoder, Encoder, Layout, flatten, forms
from ...transport.objects.chunks import CHUNK_BYTES, digest
from ..process import heap
from .frozen import is_module
from .leaves import leaves
from .target import Target

Place = Mapping[str, Any]  # tensor name -> tensor to fill
_CALL = "receive(into=…)"
_ALIGNMENT_BYTES = 128  # what malloc needs beyond the size of a tensor of torch


def fresh(_part: str, layout: Layout) -> Place:
    """Offer no tensor to fill: the model gets memory of its own, as the script may still hold an earlier one."""
    padding = _ALIGNMENT_BYTES if layout.framework == TORCH else 0
    heap.make_room([spec.stop - spec.start + padding for spec in layout.data_order])
    return {}


class Into:
    """What `receive(into=…)` fills: a `Target`, and an optimizer if it is a pair. Raises TypeError for anything else.

    ties_may_differ: the job adds noise to each name of a tied tensor, so the last one counts.
    """

    def __init__(self, into: Any, *, ties_may_differ: bool = False) -> None:
        is_pair = isinstance(into, tuple) and len(into) == 2 and (into[1] is None or hasattr(into[1], "state_dict"))
        self.model: Any = into[0] if is_pair else into
        self._optimizer: Any = into[1] if is_pair else None
        self._target = Target(self.model, _CALL)
        self._ties_may_differ = ties_may_differ

    def memory(self, part: str, layout: Layout) -> Place:
        """Return the tensors to fill with a part. Raises ValueError, before any is changed, if one does not fit."""
        if part not in PARTS:
            return {}
        if part != "params":
            return leaves(self._optimizer.state_dict()) if self._optimizer is not None else {}
        if lacking := self._target.lacking(layout.by_name):
            has_modules = any(map(is_module, leaves(self._target.state).values()))
            fix = "; within a dict or a list, pass each module's state_dict()" if has_modules else ""
            raise ValueError(f"{_CALL}: the received model has {lacking[0]!r}, yours has not{fix}")
        self._target.size_buffers(layout)
        for spec in layout.specs:
            if (shape := self._target.shape(spec.name)) != spec.shape:
                which = f"{spec.name!r} is {list(spec.shape)} in the received model"
                raise ValueError(f"{_CALL}: {which}, {list(shape)} in yours")
        return self._target.memory(layout)

    def settle(self, parts: Mapping[str, Any]) -> dict[str, Any]:
        """Write what could not be received in place; return the parts as they are now. Raises as `Target.fill` does."""
        found = dict(parts)
        if "params" in found:
            may_differ = leaves(found["params"]) if self._ties_may_differ else ()
            found["params"] = self._target.fill(found["params"], may_differ=may_differ)
        if "optimizer_params" in found and self._optimizer is not None:
            self._optimizer.load_state_dict(found["optimizer_params"])
        return found


class Snapshot:
    """The tensors of a received model, and their digest on arrival: the script may change every one of them."""

    def __init__(self, model: FLModel) -> None:
        self._parts = {name: tree for name in PARTS if (tree := getattr(model, name)) is not None}
        self._digest = fingerprint(self._parts)

    def is_intact(self) -> bool:
        """Return whether the tensors are still those that were received."""
        return bool(self._digest) and fingerprint(self._parts) == self._digest

    def copy(self, memory: Callable[[str, Layout], Place]) -> dict[str, Any]:
        """Return the parts as a new download would."""
        return copied(self._parts, memory)


def fingerprint(parts: Mapping[str, Any]) -> bytes:
    """Return a digest of the tensors of a task as they are now; b"" if the script has made them unreadable."""
    try:
        return digest(b"".join(digest(piece) for tree in parts.values() for piece in _pieces(flatten(tree))))
    except CodecError:
        return b""


def copied(parts: Mapping[str, Any], memory: Callable[[str, Layout], Place]) -> dict[str, Any]:
    """Return the tensors of a task as a new download would."""
    found = {}
    for name, tree in parts.items():
        whole = flatten(tree)
        encoder = ties.packed_encoder(whole, ties.marked(whole.layout))
        decoder = Decoder(forms(whole.layout), encoder.layout.size, partial(memory, name), whole.layout.size)
        for piece in _pieces(encoder):
            decoder.write(bytes(piece))
        found[name] = decoder.tree()
    return found


def _pieces(encoder: Encoder) -> Iterator[Bytes]:
    size = encoder.layout.size
    return (encoder.read(at, min(at + CHUNK_BYTES, size)) for at in range(0, size, CHUNK_BYTES))
