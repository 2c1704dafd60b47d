"""The two halves of a network in split learning.  PURE"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import replace

from ..errors import CodecError
from . import structure
from .dtypes import ITEM_BYTES
from .precision import included, overlay, unmatched_patterns, with_dtypes
from .safetensors import Layout, own_dtypes
from .tree import Tree, with_layout


def cut(model: Tree, patterns: Sequence[str]) -> tuple[Tree, Tree]:
    """Return the bottom, and the top, whose tensors the patterns select. Raises CodecError if they do not fit."""
    nodes, field = _nodes(model.layout), "spec.workflow.options.topTensors"
    if idle := unmatched_patterns(list(nodes), patterns):
        raise CodecError(f"{field}: {idle[0]!r} matches no tensor; the first is {next(iter(nodes))!r}")
    top = set(included(nodes, patterns))
    if not 0 < len(top) < len(nodes):
        raise CodecError(f"{field} selects {len(top)} of {len(nodes)} tensors; expected some on each side")
    for name, node in nodes.items():
        if node["f"] == "torch" and (name in top) != (node.get("s", name) in top):
            raise CodecError(f"{field} separates the tied tensors {node['s']!r} and {name!r}; keep them on one side")
    return _only(model, nodes.keys() - top), _only(model, top)


def joined(bottom: Tree, top: Tree) -> Tree:
    """Return one model with the tensors of both halves. Raises CodecError unless each is a flat dict."""
    specs, at = {**bottom.layout.by_name, **top.layout.by_name}, 0
    for spec in sorted(specs.values(), key=lambda spec: -ITEM_BYTES[spec.dtype]):  # so that each is aligned
        specs[spec.name] = replace(spec, start=at, stop=(at := at + spec.stop - spec.start))
    root = {"d": list((_nodes(bottom.layout) | _nodes(top.layout)).items())}
    skeleton = "" if structure.is_plain(root) else json.dumps(root, separators=(",", ":"))
    marks = bottom.layout.buffers | top.layout.buffers
    return overlay(
        with_layout(bottom, replace(bottom.layout, specs=tuple(specs.values()), skeleton=skeleton, buffers=marks)), top
    )


def _nodes(layout: Layout) -> dict[str, structure.Node]:
    root = json.loads(layout.skeleton) if layout.skeleton else structure.plain(layout.by_name)
    if "d" not in root or any(node.get("x") != name for name, node in root["d"]):
        raise CodecError("Split needs a flat dict of tensors as its model, such as a state dict")
    return dict(root["d"])


def _only(model: Tree, names: set[str]) -> Tree:
    dtypes = {name: model.layout.by_name[name].dtype for name in names}
    return with_layout(model, with_dtypes(model.layout, dtypes, dtypes | own_dtypes(model.layout)))
