"""A script's model beside a global model that comes from a checkpoint, which may have other dtypes and fewer names."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

from ...tensors.dtypes import FLOATS
from ...tensors.extents import extent_of
from ...tensors.precision import HALVES, MASTER
from ...tensors.safetensors import Chosen, Layout
from . import frozen, leaves
from .adapters import plain


def list_dtypes(module: Any, offered: Any = None) -> dict[str, str]:
    """Return the dtypes of a module or a tree, and of the tensors that the script offers, under all their names."""
    tensors = frozen.tensors(module) if frozen.is_module(module) else leaves.leaves(module)
    dtypes = {plain(name): leaves.dtype_code(each) for name, each in (tensors | leaves.leaves(offered)).items()}
    return {saved: dtypes[own] for saved, own in frozen.saved_names(module).items() if own in dtypes} | dtypes


def find_narrower_dtype(params: Any, received: Layout, limit: str) -> str:
    """Return the dtype of a 16-bit global model if it cannot hold a result's float32 weights; otherwise "".

    limit: spec.model.exchange.dtype.
    """
    stored = {spec.name: spec.dtype for spec in received.specs if spec.shape and spec.dtype in FLOATS}
    dtypes = set(stored.values())
    if limit in HALVES or len(dtypes) != 1 or not dtypes <= set(HALVES):
        return ""
    sent = {leaves.dtype_code(each) for name, each in leaves.leaves(params).items() if name in stored}
    return dtypes.pop() if MASTER in sent else ""


def is_narrower(params: Any, received: Layout) -> bool:
    """Return whether a result has 16 bits for a tensor that the script has received as float32."""
    wide = {spec.name for spec in received.specs if spec.dtype == MASTER}
    return any(leaves.dtype_code(each) in HALVES for name, each in leaves.leaves(params).items() if name in wide)


def match_ties(params: Any, names: Collection[str], module: Any, chosen: Chosen) -> Any:
    """Return params in which each tied tensor has those of its names that the global model has. module: may be None."""
    if not isinstance(params, Mapping) or set(filter(chosen, map(str, params))) == set(names):
        return params
    if module is not None:
        identities: dict[Any, Any] = frozen.first_names(frozen.tensors(module))
    else:
        identities = {name: extent for name, each in params.items() if (extent := extent_of(each))}
    sent = {identities[name]: each for name, each in params.items() if name in identities}
    expected = {name: params.get(name, sent[identities[name]]) for name in names if identities.get(name) in sent}
    covered = {identities[name] for name in expected}
    matched = {name: each for name, each in params.items() if identities.get(name) not in covered} | expected
    return params if matched.keys() == params.keys() else matched
