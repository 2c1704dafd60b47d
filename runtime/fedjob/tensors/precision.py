"""Selection and precision: which tensors of a model are exchanged, and in which dtype.  PURE

Theory of operation
-------------------
A tensor has up to three dtypes:

    own      in the training script and in the final model
    master   on the server between rounds: float32 where the own dtype is narrower, because steps that are
             too small for bfloat16 may add up over rounds and must not be lost
    wire     in transfer: the own dtype, or the narrower one that `spec.model.exchange.dtype` names; buffers keep their own

A file records a tensor's own dtype where it stores another, so that each form can be derived from any other
alone.

Master weights are never rounded in place. Each form is a lazy tree over another, rounded once, block by
block, when it is written.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import cache

import numpy as np

from ..api.globs import fits_name
from ..errors import OutOfRange
from . import model_buffers, structure
from .conversion import round_into, rounded_to, widened
from .dtypes import FLOATS, ITEM_BYTES, numpy_dtype
from .safetensors import Chosen, Layout, TensorSpec, own_dtypes
from .tree import Block, LazyTree, Tree, blocks, with_layout

KEEP = "Keep"
MASTER = "F32"  # the narrowest dtype in which updates accumulate over rounds
HALVES = ("F16", "BF16")
_INTEGERS = {size: (np.dtype(f"i{size}"), np.dtype(f"u{size}")) for size in (1, 2, 4, 8)}


def chooser(patterns: Sequence[str]) -> Chosen | None:
    """Return a predicate for the tensor names that `patterns` select; None if they select every name.

    A name is selected if it matches a pattern, or if there are only `!` patterns, and if it matches no `!`
    pattern.
    """
    wanted = [p for p in patterns if not p.startswith("!")]
    unwanted = [p[1:] for p in patterns if p.startswith("!")]

    def travels(name: str) -> bool:
        fits = not wanted or any(fits_name(p, name) for p in wanted)
        return fits and not any(fits_name(p, name) for p in unwanted)

    return travels if patterns else None


def included(names: Iterable[str], patterns: Sequence[str]) -> list[str]:
    """Return the selected names in their order; see `chooser`."""
    travels = chooser(patterns)
    return [name for name in names if travels is None or travels(name)]


def choosing(patterns: Sequence[str]) -> tuple[str, ...]:
    """Return the patterns that include names, without the `!` patterns."""
    return tuple(pattern for pattern in patterns if not pattern.startswith("!"))


def unmatched_patterns(names: Sequence[str], patterns: Sequence[str]) -> list[str]:
    """Return the patterns that match no name; each is a mistake in the job."""
    return [pattern for pattern in patterns if not any(fits_name(pattern.removeprefix("!"), name) for name in names)]


def wire_dtype(dtype: str, shape: Sequence[int], limit: str) -> str:
    """Return the dtype in which a tensor travels. limit: the widest floating-point dtype, or Keep.

    Scalars keep their dtype: narrowing them would save nothing.
    """
    if limit == KEEP or not shape or dtype not in FLOATS or ITEM_BYTES[dtype] <= ITEM_BYTES[limit]:
        return dtype
    return limit


def master_dtype(dtype: str) -> str:
    """Return the dtype in which the server keeps a tensor between rounds."""
    return MASTER if dtype in FLOATS and ITEM_BYTES[dtype] < ITEM_BYTES[MASTER] else dtype


# --------------------------------------------------------------------------------------------------- forms of a model


def master_form(model: Tree, patterns: Sequence[str] = (), *, widens: bool = True) -> Tree:
    """Return the selected tensors in their master dtypes; `model` itself if nothing changes.

    widens: False for a job without master weights, whose tensors keep their own dtypes.
    """
    own = _own(model.layout)
    names = included(model.layout.by_name, patterns)
    chosen = {name: master_dtype(own[name]) if widens else own[name] for name in names}
    return _recast(model, chosen, own)


def with_own_dtypes(model: Tree, dtypes: Mapping[str, str]) -> Tree:
    """Return a model in which some tensors have other own dtypes. No value is rounded."""
    return _recast(model, {spec.name: spec.dtype for spec in model.layout.specs}, {**_own(model.layout), **dtypes})


def wire_form(master: Tree, limit: str) -> Tree:
    """Return master weights in their wire dtypes; `master` itself if nothing changes.

    limit: see `wire_dtype`; it does not apply to buffers. Reading the result raises OutOfRange for a value that
    the wire dtype cannot represent.
    """
    own = _own(master.layout)
    exact = model_buffers.floats(master.layout) if limit != KEEP else ()
    chosen = {s.name: wire_dtype(own[s.name], s.shape, KEEP if s.name in exact else limit) for s in master.layout.specs}
    narrow = _recast(master, chosen, own)
    if narrow is master:
        return master

    def read(spec: TensorSpec, start: int, stop: int) -> Block:
        block = narrow.read(spec, start, stop)
        if not fits(block, spec.dtype) and not fits(_finite_part(block, block), spec.dtype):
            raise OutOfRange(
                f"{spec.name!r} holds a number beyond {largest(spec.dtype):.4g}, the largest of {spec.dtype}, its wire "
                f"dtype (spec.model.exchange.dtype)"
            )
        return block

    def fill(out: Block, spec: TensorSpec, start: int) -> bool:
        round_into(out, narrow.read(spec, start, start + out.size), via=spec.dtype)
        return peak(out) < largest(spec.dtype)

    return LazyTree(narrow.layout, read, fill=fill)


def skip_master(model: LazyTree) -> None:
    """Give an unwritten model its own dtypes, with the bytes that it would get from a file of its master weights.

    The tree is changed in place, because its workflow goes on reading it.
    """
    source = replace(model)
    master = master_form(source).layout
    own = _own(master)
    layout = with_dtypes(master, own, own)
    if layout is master:
        return

    def read(spec: TensorSpec, start: int, stop: int) -> Block:
        block = source.read(source.layout.by_name[spec.name], start, stop)
        return rounded(block, master_dtype(spec.dtype))

    def fill(out: Block, spec: TensorSpec, start: int) -> bool:
        wide = master.by_name[spec.name]
        if source.fill:
            return source.fill(out, wide, start)
        round_into(out, source.read(source.layout.by_name[spec.name], start, start + out.size), via=wide.dtype)
        return peak(out) < largest(spec.dtype)

    model.layout = layout
    model.compute = read
    model.fill = fill


def own_form(master: Tree) -> Tree:
    """Return the final model: master weights in their own dtypes, without marks; `master` itself if nothing changes."""
    if master.layout.buffers:
        master = with_layout(master, replace(master.layout, buffers=frozenset()))
    own = _own(master.layout)
    return _recast(master, own, own)


def overlay(rest: Tree, part: Tree) -> Tree:
    """Return `rest` with its tensors replaced by those of `part`, where `part` has them.

    They get the dtypes of `rest`, unless these would round them.
    """
    inner = part.layout.by_name
    stored = {spec.name: spec.dtype for spec in rest.layout.specs}
    kept = {name: spec.dtype for name, spec in inner.items() if stored.get(name) in set(HALVES) - {spec.dtype}}
    layout = with_dtypes(rest.layout, stored | kept, _own(rest.layout) | kept) if kept else rest.layout

    def read(spec: TensorSpec, start: int, stop: int) -> Block:
        source = part if spec.name in inner else rest
        return source.read(source.layout.by_name[spec.name], start, stop)

    return LazyTree(layout, read)


def joined(model: Tree, more: Tree) -> Tree:
    """Return a dict of tensors with those of another that it lacks; `model` itself if there are none."""
    new = [spec for spec in more.layout.specs if spec.name not in model.layout.by_name]
    ours, theirs = (json.loads(t.layout.skeleton or "0") or structure.plain(t.layout.by_name) for t in (model, more))
    if not new or "d" not in ours or "d" not in theirs:
        return model
    added = structure.pruned(theirs, {spec.name for spec in new}, own_dtypes(more.layout)) or {"d": []}
    specs, placed, at = (*model.layout.specs, *new), {}, 0
    for s in sorted(specs, key=lambda s: -ITEM_BYTES[s.dtype]):
        placed[s.name] = replace(s, start=at, stop=at + s.stop - s.start)
        at = placed[s.name].stop
    skeleton = json.dumps({"d": [*ours["d"], *added["d"]]}, separators=(",", ":"))

    def read(spec: TensorSpec, start: int, stop: int) -> Block:
        source = model if spec.name in model.layout.by_name else more
        return source.read(source.layout.by_name[spec.name], start, stop)

    return LazyTree(replace(model.layout, specs=tuple(placed[s.name] for s in specs), skeleton=skeleton), read)


def without(model: Tree, names: Collection[str]) -> Tree:
    """Return a model without some tensors, under any of their names; `model` itself if it has none of them."""
    leaves = structure.leaves(json.loads(model.layout.skeleton)) if model.layout.skeleton else ()
    gone = {*names, *(leaf["x"] for leaf in leaves if leaf.get("s") in names)}
    return _recast(model, {s.name: s.dtype for s in model.layout.specs if s.name not in gone}, _own(model.layout))


def own_size(layout: Layout) -> int:
    """Return the size of the tensors in their own dtypes, in bytes."""
    own = _own(layout)
    return with_dtypes(layout, own, own).data_size


def _own(layout: Layout) -> dict[str, str]:
    noted = own_dtypes(layout)
    return {s.name: noted.get(s.name, s.dtype) for s in layout.specs}


def _recast(tree: Tree, dtypes: Mapping[str, str], own: Mapping[str, str]) -> Tree:
    layout = with_dtypes(tree.layout, dtypes, own)
    return tree if layout is tree.layout else with_layout(tree, layout)


# ------------------------------------------------------------------------------------------------- what a script sends


# ------------------------------------------------------------------------------------------------------------- layouts


def with_dtypes(layout: Layout, dtypes: Mapping[str, str], own: Mapping[str, str]) -> Layout:
    """Return a layout of the tensors in `dtypes`, in those dtypes; `layout` itself if nothing changes.

    own: name -> own dtype, recorded where it differs. Data order is that of `safetensors.flatten`.
    """
    specs = [s for s in layout.specs if s.name in dtypes]
    noted = {s.name: own[s.name] for s in specs if own[s.name] != dtypes[s.name]}
    same = len(specs) == len(layout.specs) and all(dtypes[s.name] == s.dtype for s in specs)
    if same and noted == own_dtypes(layout):
        return layout
    placed, at = {}, 0
    for s in sorted(specs, key=lambda s: -ITEM_BYTES[dtypes[s.name]]):
        size = s.count * ITEM_BYTES[dtypes[s.name]]
        placed[s.name] = TensorSpec(s.name, dtypes[s.name], s.shape, at, at + size)
        at += size
    return replace(layout, specs=tuple(placed[s.name] for s in specs), skeleton=_skeleton(layout, placed, noted))


def _skeleton(layout: Layout, kept: Mapping[str, TensorSpec], noted: Mapping[str, str]) -> str:
    """Return the skeleton of the kept tensors. A flat dict gets one only if own dtypes must be recorded."""
    if not layout.skeleton and not noted:
        return ""
    root = json.loads(layout.skeleton) if layout.skeleton else structure.plain(layout.by_name)
    left = structure.pruned(root, kept, noted) or {"d": []}
    return "" if structure.is_plain(left) else json.dumps(left, separators=(",", ":"))


# ------------------------------------------------------------------------------------------------------------ elements


def fits(block: Block, dtype: str) -> bool:
    """Return whether all values of a block are finite and within the range of `dtype`."""
    if dtype not in FLOATS or not block.size:
        return True
    most, block = largest(dtype), widened(block)
    return -most <= float(block.min()) and float(block.max()) <= most  # False for NaN, which min and max propagate


def peak(block: Block) -> float:
    """Return the largest magnitude in a flat floating-point block; NaN if it has one."""
    # Bit patterns are ordered like magnitudes. As signed integers, the positive numbers come last, else the negative.
    signed, unsigned = _INTEGERS[block.itemsize]
    sign = 1 << 8 * block.itemsize - 1
    positive = int(np.maximum.reduce(block.view(signed), initial=0))
    negative = int(np.maximum.reduce(block.view(unsigned), initial=0)) & (sign - 1)
    return float(np.array(max(positive, negative), unsigned).view(block.dtype))


@cache
def largest(dtype: str) -> float:
    """Return the largest finite number of a floating-point dtype."""
    import ml_dtypes

    return float(ml_dtypes.finfo(numpy_dtype(dtype)).max)  # type: ignore[no-untyped-call]


def first_beyond(tree: Tree, before: Tree, layout: Layout) -> str | None:
    """Return the name of the first tensor with a value out of range for its dtype in `layout`; None if there is none.

    before: the model from which `tree` was computed. Elements that are not finite there are exempt: no
    update can make them finite.
    """
    for spec in layout.data_order:
        source, origin = tree.layout.by_name[spec.name], before.layout.by_name[spec.name]
        for block in blocks(spec) if spec.dtype in FLOATS else ():
            values = tree.read(source, *block)
            if not fits(values, spec.dtype) and not fits(_finite_part(values, before.read(origin, *block)), spec.dtype):
                return spec.name
    return None


def _finite_part(block: Block, before: Block) -> Block:
    """Return the block with zeros where `before` is NaN or infinite."""
    wide = widened(block)  # numpy 1 has no common dtype for bfloat16 and a plain 0
    return np.where(np.isfinite(widened(before).astype(np.float64)), wide, wide.dtype.type(0))


def rounded(block: Block, dtype: str) -> Block:
    """Convert a block to the dtype with this safetensors code; see `rounding.rounded_to`."""
    return rounded_to(block, numpy_dtype(dtype))
