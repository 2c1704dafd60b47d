"""Buffers: the tensors of a model that no gradient trains, such as the statistics of batch normalization.  PURE

Rounding, differences, the clip, the server's steps and the robust means all ask `names`. A tensor is a buffer if

- it is no floating-point tensor,
- it has a name that PyTorch, Keras, Flax, Haiku or PaddlePaddle gives to running statistics,
- it stands in a list where PyTorch's batch normalization has them, or
- the model's layout marks it. The initial model gets these marks, from the job's patterns or from the module that a
  site offers, and every later model inherits them.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import pairwise
from typing import NamedTuple

from ..api.globs import fits_name
from .conversion import widened
from .dtypes import FLOATS
from .safetensors import Layout, TensorSpec
from .tree import BLOCK_ELEMENTS, Tree, with_layout

_STATISTIC = re.compile(
    r"(running_(mean|var)|moving_(mean|var|variance)(:\d+)?|\._(mean|variance))$"
    r"|(^|[/.])(batch_stats|(mean|var)_ema)[/.]"
)
_VARIANCE = re.compile(r"(^|[/._])(var|variance)(:\d+|/value|_ema/average)?$")
_LOGARITHM = re.compile(r"(log|ln|raw)_?var(iance)?$")
_LEAST_VARIANCES = 8  # in a vector without a name; fewer weights may all be positive by chance
_NNX_VARIANCE = re.compile(r"(^|.*[/.])var(/value|)")  # a buffer only beside `mean` and `scale`


class _Found(NamedTuple):
    names: frozenset[str]
    floats: frozenset[str]
    variances: frozenset[str]


def names(layout: Layout) -> frozenset[str]:
    """Return the names of a model's buffers."""
    return _found(layout).names


def floats(layout: Layout) -> frozenset[str]:
    """Return the names of a model's floating-point buffers."""
    return _found(layout).floats


def variances(layout: Layout) -> frozenset[str]:
    """Return the names of the buffers that hold variances."""
    return _found(layout).variances


def counters(layout: Layout) -> set[str]:
    """Return the names of the scalars in which PyTorch's batch normalization counts its batches."""
    listed = {after.name for spec, after in pairwise(layout.specs) if spec.name in variances(layout)}
    scalars = (spec.name for spec in layout.specs if spec.dtype == "I64" and not spec.shape)
    return {name for name in scalars if name.endswith("num_batches_tracked") or (name in listed and is_unnamed(name))}


def matching(layout: Layout, patterns: Sequence[str]) -> list[str]:
    """Return the names that match any of the glob patterns."""
    return [name for name in layout.by_name if any(fits_name(pattern, name) for pattern in patterns)]


def unmatched(layout: Layout, field: str, patterns: Sequence[str]) -> str:
    """Describe the first pattern of a field that matches no tensor; "" if all match."""
    for at, pattern in enumerate(patterns):
        if not matching(layout, [pattern]):
            near = matching(layout, [f"*{pattern}*"]) or list(layout.by_name)
            example = f"; a pattern matches whole names, such as {near[0]!r}" if near else ""
            return f"{field}[{at}] {pattern!r} matches no exchanged tensor{example}"
    return ""


def marked_layout(layout: Layout, more: Iterable[str]) -> Layout:
    """Return the layout in which these tensors are buffers too; `layout` itself if they already are."""
    new = (layout.by_name.keys() & more) - names(layout)
    return replace(layout, buffers=layout.buffers | new) if new else layout


def marked(model: Tree, patterns: Sequence[str] = ()) -> Tree:
    """Return an initial model with marks for the patterns, and for the statistics in a list of Keras' weights."""
    layout = marked_layout(model.layout, [*matching(model.layout, patterns), *_in_keras_list(model)])
    return model if layout is model.layout else with_layout(model, layout)


def is_unnamed(name: str) -> bool:
    """Return whether a tensor has only its position in a list for a name."""
    return name.rpartition("/")[2].isdecimal()


def integer_tables(layout: Layout) -> set[str]:
    """Return the names of the integer and boolean tensors with several elements, which are therefore no counters."""
    return {spec.name for spec in layout.specs if spec.dtype not in FLOATS and spec.count > 1}


def is_running_variance(layout: Layout, spec: TensorSpec) -> bool:
    """Return whether one of the `variances` is that of a normalization layer, rather than, say, a logarithm."""
    if not is_unnamed(spec.name):
        return _LOGARITHM.search(spec.name) is None
    return spec.name in _in_torch_list(layout) or _follows_mean(layout, spec)


def may_be_variance(layout: Layout, spec: TensorSpec) -> bool:
    """Return whether a tensor that is no known buffer holds variances if it is positive, by its name or its place."""
    if spec.dtype not in FLOATS or not 0 < spec.count <= BLOCK_ELEMENTS:
        return False
    is_named = _VARIANCE.search(spec.name) is not None and _LOGARITHM.search(spec.name) is None
    return is_named or _follows_mean(layout, spec)


def _follows_mean(layout: Layout, spec: TensorSpec) -> bool:
    """Return whether a list has a vector of the same length before this one. A bias follows a matrix."""
    if not _is_listed_vector(spec) or spec.count < _LEAST_VARIANCES:
        return False
    return any(after.name == spec.name and _are_alike(before, spec) for before, after in pairwise(layout.specs))


def _found(layout: Layout) -> _Found:
    """Classify the tensors, once for each layout: it is asked for each block."""
    found: _Found | None = layout.__dict__.get("_found_buffers")
    if found is None:
        real = {spec.name for spec in layout.specs if spec.dtype in FLOATS}
        told = {*layout.buffers, *filter(_STATISTIC.search, real), *_in_nnx(layout), *_in_torch_list(layout)} & real
        spread = {*filter(_VARIANCE.search, told), *_second_of_pairs(layout, told)}
        found = _Found(frozenset(layout.by_name.keys() - real | told), frozenset(told), frozenset(spread))
        layout.__dict__["_found_buffers"] = found
    return found


def _in_nnx(layout: Layout) -> Iterator[str]:
    for match in filter(None, map(_NNX_VARIANCE.fullmatch, layout.by_name)):
        mean, scale = (f"{match[1]}{word}{match[2]}" for word in ("mean", "scale"))
        if mean in layout.by_name and scale in layout.by_name:
            yield from (mean, match[0])


def _in_torch_list(layout: Layout) -> Iterator[str]:
    """Yield the two vectors before each integer scalar, which is `num_batches_tracked`."""
    for mean, variance, count in zip(layout.specs, layout.specs[1:], layout.specs[2:], strict=False):
        if count.dtype == "I64" and not count.shape and is_unnamed(count.name) and _are_alike(mean, variance):
            yield from (mean.name, variance.name)


def _in_keras_list(model: Tree) -> Iterator[str]:
    """Yield the last two of gamma, beta, mean and variance. The signs tell them from layer normalizations in a row."""

    def positive(spec: TensorSpec) -> bool:
        return bool((widened(model.read(spec, 0, spec.count)) > 0).all())

    specs = model.layout.specs
    for at in range(len(specs) - 3):
        gamma, beta, mean, variance = four = specs[at : at + 4]
        ends = at + 4 == len(specs) or not _are_alike(gamma, specs[at + 4])
        if ends and _are_alike(*four) and gamma.count > 1 and positive(variance) and not positive(beta):
            yield from (mean.name, variance.name)


def _second_of_pairs(layout: Layout, buffers: set[str]) -> Iterator[str]:
    for mean, variance in pairwise(layout.specs):
        if mean.name in buffers and variance.name in buffers and _are_alike(mean, variance):
            yield variance.name


def _are_alike(*specs: TensorSpec) -> bool:
    return all(_is_listed_vector(spec) and spec.shape == specs[0].shape for spec in specs)


def _is_listed_vector(spec: TensorSpec) -> bool:
    return spec.dtype in FLOATS and len(spec.shape) == 1 and spec.count <= BLOCK_ELEMENTS and is_unnamed(spec.name)
