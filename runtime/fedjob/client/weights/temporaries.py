"""Copies that exist only for one call, as in `receive(into=model.get_weights())`: filling them changes no model.

The interface is `find_copies`. Reference counts prove that nothing else can reach such a copy, and the caller's bytecode
shows that it does not take the copy back from the result. Any doubt counts as reachable, and then nothing is found.

Do not extend this inspection.
"""

from __future__ import annotations

import dis
import sys
from collections import OrderedDict
from collections.abc import Iterator
from types import CodeType
from typing import Any

import numpy as np

from ...tensors import foreign, torch_module

__all__ = ["find_copies"]

_ONE_REFERENCE = 2  # `sys.getrefcount` of an item that only its container holds


def find_copies(into: Any) -> list[str]:
    """Return the names of the tensors in `into` that the script cannot reach once `fedjob.receive` has returned.

    Only `fedjob.receive` itself may call this, as it counts the references and frames between here and the script.
    """
    if sys.getrefcount(into) != 1:
        return []
    # A local variable lends its reference to a call, which the count does not show.
    caller = sys._getframe(2)
    if id(into) in map(id, caller.f_locals.values()):
        return []
    copies = list(_unreachable(into))
    if copies and _reads_params(caller.f_code):
        return []
    return copies


def _unreachable(container: Any, prefix: str = "") -> Iterator[str]:
    """Yield the names of the tensors that only a temporary container leads to."""
    if type(container) not in (dict, OrderedDict, list, tuple):
        return
    for key in container if isinstance(container, dict) else range(len(container)):
        # These are replaced, and only the container has the new value.
        if foreign.is_jax_array(container[key]) or isinstance(container[key], float | np.floating):
            yield f"{prefix}{key}"
        elif sys.getrefcount(container[key]) == _ONE_REFERENCE:
            if _owns_memory(container[key]):
                yield f"{prefix}{key}"
            yield from _unreachable(container[key], f"{prefix}{key}/")


def _reads_params(code: CodeType) -> bool:
    """Return whether a function reads an attribute `params`, through which the filled copies may reach the model."""
    return any(each.opname == "LOAD_ATTR" and each.argval == "params" for each in dis.get_instructions(code))


def _owns_memory(value: Any) -> bool:
    """Return whether no other array or tensor has a value's memory."""
    if type(value) is np.ndarray:
        return bool(value.flags.owndata)  # a view of it would be a further reference
    torch = torch_module.loaded()
    if torch is None or type(value) is not torch.Tensor or value.layout != torch.strided:
        return False
    try:
        storage = value.untyped_storage()
        users = torch._C._storage_Use_Count(storage._cdata) - 1  # without `storage` itself
        return bool(storage.resizable() and users == 1 and value._use_count() == 1)  # borrowed memory is not resizable
    except AttributeError, RuntimeError:  # these counters are private to torch
        return False
