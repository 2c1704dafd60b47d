"""Evidence that a round's training did not start from the global model, from samples of the weights.

Theory of operation
-------------------
A script may prune, clamp, perturb or cast the global model before its first step, and may restore personal layers. So a
mere difference from the global model proves nothing. These two findings do:

- Most of the trained weights start from the same values as in the site's previous round, although the global model has
  changed. They come from a checkpoint or a seed.
- All weights that held the global model now have the site's previous update or unrelated values, or a new module with
  unrelated values is trained. The caller must also establish that the process has no other copy of the global model,
  such as a teacher or the anchor of a proximal term.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Any, NamedTuple

import numpy as np
from blake3 import blake3
from numpy.typing import NDArray

from ...tensors import foreign, torch_module
from ...tensors.conversion import widened
from ...tensors.dtypes import FLOATS
from ...tensors.precision import rounded
from . import leaves
from .frozen import is_dense

_SAMPLED_ELEMENTS = 128
_SEARCHED_ELEMENTS = 16
_LEAST_CORRELATED = 64  # elements; the correlation of fewer is too noisy
_UNRELATED = 0.4  # correlation; three standard deviations of that between 64 independent values
_NEAR = 0.7  # correlation
_BELOW_HALVES = np.uint32((1 << 13) - 1)  # the bits of a float32 that neither float16 nor bfloat16 has


@dataclass(frozen=True, eq=False)
class Sample:
    """Evenly spaced elements of a tensor, as float32. size: of the whole tensor."""

    size: int
    values: NDArray[np.float32]

    @cached_property
    def digest(self) -> str:
        """A text that only equal samples share."""
        return f"{self.size}:{blake3(self.values.tobytes()).hexdigest(length=8)}"

    @property
    def is_varied(self) -> bool:
        """Whether most magnitudes are distinct, unlike those of a pruned, saturated or coarsely quantized tensor."""
        # Not `np.unique`, whose first call imports numpy.ma in each forked site.
        magnitudes = np.abs(self.values)
        is_nan = np.isnan(magnitudes)
        distinct = len(set(magnitudes[~is_nan].tolist())) + bool(is_nan.any())
        return distinct > max(len(self.values) // 2, 2)


class Digests(NamedTuple):
    """The digests of a weight's samples in one round: in the global model, before the first step, and in the update."""

    received: str
    start: str
    sent: str


@dataclass(frozen=True)
class TrainedWeight:
    """A weight that an optimizer has trained and the site sends. starts: before the first step of each optimizer."""

    received: Sample
    starts: list[Sample]
    sent: Sample

    @property
    def digests(self) -> Digests:
        """What the next round needs to know."""
        return Digests(self.received.digest, self.starts[0].digest, self.sent.digest)


def take_sample(value: Any) -> Sample | None:
    """Return a sample of a dense floating-point tensor, array or variable; None for any other value."""
    if foreign.is_variable(value) or foreign.is_jax_array(value):
        try:
            value = foreign.to_numpy(value)
        except AttributeError, RuntimeError, TypeError, ValueError:
            return None  # it has no value yet, or JAX has reused its memory
    if isinstance(value, np.ndarray) and value.size and leaves.dtype_code(value) in FLOATS:
        return _sample_array(value)
    if not _is_readable(value):
        return None
    if value.dtype == torch_module.loaded().float32 and value.is_cpu and value.is_contiguous():
        # NumPy takes a fraction of torch's time for each operation.
        return _sample_array(np.frombuffer(torch_module.view_bytes(value.detach().resolve_neg()), np.float32))
    values = value.detach().reshape(-1)[_choose_elements(value.numel())]
    # An array fixes the size of its tensor's storage and keeps the tensor alive, where `has_copy` would find it.
    on_host = values.to("cpu", torch_module.loaded().float32, copy=True)
    return Sample(value.numel(), on_host.numpy().copy())


def _sample_array(array: NDArray[Any]) -> Sample:
    values = array.flat[_choose_elements(array.size)]
    if values.dtype != np.float32:
        values = rounded(values, "F32")
    return Sample(array.size, values)


def sample_tree(tree: Any) -> dict[str, Sample]:
    """Return a sample of each leaf that has one, by its name."""
    return {name: sample for name, value in leaves.leaves(tree).items() if (sample := take_sample(value))}


def _is_readable(value: Any) -> bool:
    if not (leaves.is_tensor(value) and is_dense(value) and value.is_floating_point()):
        return False
    try:
        return bool(0 < value.nbytes <= value.untyped_storage().nbytes())  # FSDP frees the storage between uses
    except RuntimeError:  # the tensors of torch.func have no storage
        return False


def _choose_elements(size: int) -> slice:
    step = (max(size // _SAMPLED_ELEMENTS, 1) - 1) | 1  # odd, so that it does not follow one column of a matrix
    return slice(0, step * _SAMPLED_ELEMENTS, step)


def holds(own: Sample, received: Sample) -> bool:
    """Return whether a tensor has the values of a received one, perhaps rounded to 16 bits."""
    if own.size != received.size:
        return False
    if (own.values.view(np.uint32) & _BELOW_HALVES).any():  # no number that was rounded to 16 bits has these bits
        return bool((own.values == received.values).all())
    with np.errstate(over="ignore"):
        forms = (widened(rounded(received.values, dtype)) for dtype in ("F32", "BF16", "F16"))
        return any(np.array_equal(own.values, form) for form in forms)


def has_copy(tensors: Iterable[Any], received: Collection[Sample]) -> bool:
    """Return whether one of some torch tensors or variables holds a received tensor, alone or flattened together with others."""
    if not received:
        return False
    sizes = {each.size for each in received}
    largest = max(received, key=lambda each: each.size)
    for tensor in (each for each in tensors if _is_readable(each) or foreign.is_variable(each)):
        size = math.prod(getattr(tensor, "shape", ()))
        own = take_sample(tensor) if size in sizes else None
        if own is not None and own.is_varied and any(holds(own, each) for each in received):
            return True
        is_flat = leaves.is_tensor(tensor) and tensor.dim() == 1
        if is_flat and size > largest.size and _contains(tensor.detach(), largest):
            return True
    return False


def _contains(flat: Any, sample: Sample) -> bool:
    return all(bool((flat == float(value)).any()) for value in sample.values[:_SEARCHED_ELEMENTS])


def find_repeated(weights: Mapping[str, TrainedWeight], previous: Mapping[str, Digests]) -> list[str]:
    """Return the weights that started as in the previous round despite a new global model, if they are the majority."""
    moved = [name for name in weights if name in previous and weights[name].received.digest != previous[name].received]
    repeated = [name for name in moved if _is_repeated(weights[name], previous[name])]
    repeated_size = sum(weights[name].sent.size for name in repeated)
    moved_size = sum(weights[name].sent.size for name in moved)
    if 2 * repeated_size <= moved_size:
        return []

    # Pruning and clamping can also give the same values twice, but only a few distinct ones.
    starts = [weights[name].starts[0] for name in repeated]
    is_varied = max(starts, key=lambda start: start.size).is_varied
    is_zeroed = repeated == moved and not any(start.values.any() for start in starts)
    return repeated if is_varied or is_zeroed else []


def _is_repeated(weight: TrainedWeight, previous: Digests) -> bool:
    return all(start.digest == previous.start and not holds(start, weight.received) for start in weight.starts)


def continues_own_update(
    starts: Mapping[str, Sample], received: Mapping[str, Sample], previous: Mapping[str, Digests]
) -> bool:
    """Return whether all weights start from the site's previous update, where that is not the global model."""
    differing = [name for name in starts if name in previous and received[name].digest != previous[name].sent]
    is_own = all(starts[name].digest == previous[name].sent for name in differing)
    return is_own and not all(holds(starts[name], received[name]) for name in differing)


def are_unrelated(own: Mapping[str, Sample], received: Mapping[str, Sample]) -> bool:
    """Return whether no weight is correlated with its value in the global model, as after a random initialization."""
    has_large = False
    for name, sample in own.items():
        if len(sample.values) < _LEAST_CORRELATED:
            continue
        if not abs(_correlate(sample, received[name])) < _UNRELATED and sample.is_varied:
            return False
        has_large |= sample.is_varied and received[name].is_varied
    return has_large


def resemble_none(own: Iterable[Sample], received: Collection[Sample]) -> bool:
    """Return whether weights of unknown names are unrelated to all received tensors of their sizes, and there are some."""
    has_pair = False
    for sample in filter(_can_correlate, own):
        for other in (each for each in received if each.size == sample.size):
            if abs(_correlate(sample, other)) >= _UNRELATED:
                return False
            has_pair = True
    return has_pair


def is_near(own: Sample, received: Sample) -> bool:
    """Return whether a weight still has most of the pattern of a received one."""
    are_comparable = own.size == received.size and _can_correlate(own) and received.is_varied
    return are_comparable and _correlate(own, received) >= _NEAR


def _can_correlate(sample: Sample) -> bool:
    return len(sample.values) >= _LEAST_CORRELATED and sample.is_varied


def _correlate(one: Sample, other: Sample) -> float:
    with np.errstate(all="ignore"):  # NaN for constant or infinite values
        return float(np.corrcoef(one.values, other.values)[0, 1])
