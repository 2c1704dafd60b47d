"""The flow of records through a script's tensors, from one batch into the gradients of a later one.

Only the noised step may carry anything from one batch to the next. Probes notice other state while it moves. This trace
also notices state that has settled, such as a running maximum or statistics of the first batch.
"""

from __future__ import annotations

import functools
import inspect
import weakref
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import torch
from torch.utils._python_dispatch import TorchDispatchMode

from .records import list_operands, list_tensors
from .rejection import reject

aten = torch.ops.aten
_OVERWRITING = (aten.copy_, aten.fill_, aten.zero_, aten.normal_, aten.uniform_, aten.bernoulli_, aten.random_)
_LIBRARIES = ("torch", "opacus", "fedjob")
_CARRIED = (
    "the gradients depend on a tensor that was computed from an earlier batch{}. State that learns outside the private "
    "optimizer carries records into later steps without noise; make it a parameter of the model and its optimizer, or a "
    "constant from public data"
)


@dataclass(frozen=True)
class _Origin:
    """batch: the oldest one that a tensor's values derive from. place: the line at which it met a later batch."""

    batch: int
    place: str = ""


class RecordTrace(TorchDispatchMode):
    """Marks each storage that is computed from a batch while the mode is active."""

    def __init__(self) -> None:
        super().__init__()  # type: ignore[no-untyped-call]
        self._origins: weakref.WeakKeyDictionary[Any, _Origin] = weakref.WeakKeyDictionary()
        self._batch = 0

    def begin_batch(self, records: Any) -> None:
        """Take these records as the current batch."""
        self._batch += 1
        self._mark(list_tensors(records), _Origin(self._batch))

    def check(self, gradients: Iterable[torch.Tensor]) -> None:
        """Raise LocalProtocolError if a gradient derives from another batch than the current one."""
        for origin in self._look_up(gradients):
            if origin.batch < self._batch:
                raise reject(_CARRIED.format(f" (see {origin.place})" if origin.place else ""))

    def __torch_dispatch__(
        self, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None
    ) -> Any:
        kwargs = kwargs or {}
        result = func(*args, **kwargs)
        if func.is_view:
            return result

        names, unread, written = _describe(func)
        named = dict(zip(names, args, strict=False)) | dict(kwargs)
        inputs = list_operands(value for name, value in named.items() if name not in unread)
        outputs = list_operands([result, *(named.get(name) for name in written)])
        self._mark(outputs, self._combine(self._look_up(inputs)))
        return result

    def _combine(self, origins: list[_Origin]) -> _Origin | None:
        if not origins:
            return None
        oldest = min(origins, key=lambda origin: origin.batch)
        if not oldest.place and any(origin.batch > oldest.batch for origin in origins):
            return _Origin(oldest.batch, _find_script_line())
        return oldest

    def _look_up(self, tensors: Iterable[torch.Tensor]) -> list[_Origin]:
        return [origin for storage in _list_storages(tensors) if (origin := self._origins.get(storage)) is not None]

    def _mark(self, tensors: Iterable[torch.Tensor], origin: _Origin | None) -> None:
        for storage in _list_storages(tensors):
            if origin is None:
                self._origins.pop(storage, None)
            else:
                self._origins[storage] = origin


@functools.cache
def _describe(func: Any) -> tuple[list[str], set[str], list[str]]:
    """Return the names of an operation's arguments: all, those whose values it does not read, and those it writes."""
    arguments = func._schema.arguments
    unread = {argument.name for argument in arguments if argument.is_out}
    name = func.overloadpacket.__name__
    if func.overloadpacket in _OVERWRITING or name.endswith("_like") or name.startswith("new_"):
        unread.add("self")
    written = [argument.name for argument in arguments if argument.alias_info and argument.alias_info.is_write]
    return [argument.name for argument in arguments], unread, written


def _list_storages(tensors: Iterable[torch.Tensor]) -> list[Any]:
    return [tensor.untyped_storage() for tensor in tensors if torch._C._has_storage(tensor)]


def _find_script_line() -> str:
    """Return the innermost line of the stack that is the script's own, as "file:line"."""
    frame = inspect.currentframe()
    while frame is not None:
        package = frame.f_globals.get("__name__", "").partition(".")[0]
        if package not in _LIBRARIES:
            return f"{Path(frame.f_code.co_filename).name}:{frame.f_lineno}"
        frame = frame.f_back
    return ""
