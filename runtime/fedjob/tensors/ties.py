"""Tensors with several names (tied weights), sent once.  PURE

Theory of operation
-------------------
A model has every name everywhere: in scripts, filters, workflows and stored files. Only a file in transfer is *packed*:
further names of a tensor have no data there, and `Layout.ties` says whose data is theirs. The receiver expands the
file before anything else reads it, so packing changes no result.

The marks of a skeleton only say which tensors once shared memory. A site that does not tie them may have moved them
apart since, so a sender packs only those that it has compared.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import replace

import numpy as np

from . import structure
from .conversion import widened
from .dtypes import FLOATS
from .safetensors import Encoder, Layout, TensorSpec, forms, place_specs
from .tree import Block, LazyTree, Tree, blocks, from_encoder, with_layout

Ties = Mapping[str, str]  # further name of a tensor -> its first name
_LEAST_BYTES = 64  # of a tensor that is worth an entry in the header
_LEAST_SAVING = 0.05  # of a download; the server writes the packed file beside the whole one in each round


def marked(layout: Layout, form: str = "") -> dict[str, str]:
    """Return the ties that a skeleton marks. form: only those of tensors in this form, such as "torch"."""
    if '"s"' not in layout.skeleton:
        return {}
    ties = {}
    for leaf in structure.leaves(json.loads(layout.skeleton)):
        spec, first = layout.by_name[leaf["x"]], layout.by_name.get(leaf.get("s", ""))
        if first and (first.dtype, first.shape) == (spec.dtype, spec.shape) and form in ("", leaf["f"]):
            ties[spec.name] = first.name
    return {name: first for name, first in ties.items() if first not in ties}


def flat_skeleton(layout: Layout) -> str:
    """Return the skeleton of a flat dict that keeps only a layout's marks of ties; "" if it has none."""
    if not (ties := marked(layout)):
        return ""
    nodes = {name: {"x": name, "f": form} for name, form in forms(layout).items()}
    for name, first in ties.items():
        nodes[name]["s"] = first
    return json.dumps({"d": list(nodes.items())}, separators=(",", ":"))


def confirmed(tree: Tree, candidates: Ties) -> dict[str, str]:
    """Return the candidates whose two tensors have the same dtype, shape and bytes. Reads only these tensors."""
    specs = tree.layout.by_name
    return {name: first for name, first in candidates.items() if _are_equal(tree, specs[name], specs[first])}


def _are_equal(tree: Tree, one: TensorSpec, other: TensorSpec) -> bool:
    if (one.dtype, one.shape) != (other.dtype, other.shape):
        return False
    return all(tree.read(one, *block).tobytes() == tree.read(other, *block).tobytes() for block in blocks(one))


def packed(tree: Tree, candidates: Ties) -> Tree:
    """Return a tree without the data of the `confirmed` further names; the tree itself if there are none."""
    large = {name: first for name, first in candidates.items() if _is_worth_packing(tree.layout.by_name[name])}
    ties = confirmed(tree, large)
    return with_layout(tree, _packed_layout(tree.layout, ties)) if ties else tree


def download_size(layout: Layout) -> int:
    """Return the size of a model's packed file if its marks hold; 0 if that saves too little for a second file."""
    size = _packed_layout(layout, ties).size if (ties := marked(layout)) else layout.size
    return size if size <= (1 - _LEAST_SAVING) * layout.size else 0


def _packed_layout(layout: Layout, ties: Ties) -> Layout:
    specs = [replace(spec, shape=(0,)) if spec.name in ties else spec for spec in layout.specs]
    return replace(layout, specs=place_specs(specs), ties=tuple(ties.items()))


def _is_worth_packing(spec: TensorSpec) -> bool:
    return spec.stop - spec.start >= _LEAST_BYTES


def packed_encoder(encoder: Encoder, candidates: Ties) -> Encoder:
    """Return an encoder of the `packed` file, which reads from the same sources."""
    layout = packed(from_encoder(encoder), candidates).layout
    if not layout.ties:
        return encoder
    sources = {spec.name: source for spec, source in encoder.sources}
    return replace(encoder, layout=layout, sources=tuple((spec, sources[spec.name]) for spec in layout.data_order))


def expanded(tree: Tree) -> Tree:
    """Return a packed tree with data under every name; any other tree itself."""
    if not tree.layout.ties:
        return tree
    return LazyTree(tree.layout.expanded, copied(tree, dict(tree.layout.ties)).read)


def copied(tree: Tree, ties: Ties) -> Tree:
    """Return a tree in which further names have the values of the first."""

    def read(spec: TensorSpec, start: int, stop: int) -> Block:
        return tree.read(tree.layout.by_name[ties.get(spec.name, spec.name)], start, stop)

    return LazyTree(tree.layout, read)


def averaged(tree: Tree, ties: Ties) -> Tree:
    """Return a tree in which all names of a floating-point tensor have the mean of their values."""
    groups: dict[str, list[str]] = {}  # each name -> all names of its tensor
    for name, first in ties.items():
        groups[name] = groups.setdefault(first, [first])
        groups[name].append(name)

    def read(spec: TensorSpec, start: int, stop: int) -> Block:
        if spec.name not in groups or spec.dtype not in FLOATS:
            return tree.read(spec, start, stop)
        names = groups[spec.name]
        total = np.zeros(stop - start)
        for name in names:
            total += widened(tree.read(tree.layout.by_name[name], start, stop)).astype(np.float64)
        return total / len(names)

    return LazyTree(tree.layout, read) if ties else tree
