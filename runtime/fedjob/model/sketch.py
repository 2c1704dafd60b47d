"""Sketches of tensors: a few numbers that tell how far two tensors are apart.  PURE

Theory of operation
-------------------
A sketch has the sums of a tensor's elements under eight fixed patterns of random signs. The mean squared difference
between two sketches estimates the squared distance between their tensors (Alon, Matias and Szegedy, "The space
complexity of approximating the frequency moments", 1996). The estimate is coarse for one tensor and precise for many,
so a small change to many tensors is found as well as a larger change to one.

Elements are rounded to bfloat16 first, so that a checkpoint has the same sketch in float32 and bfloat16.
"""

from __future__ import annotations

import base64
import math
import struct
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

PROJECTIONS = 8
HALF = "F16"  # the form of a tensor that has been float16

# Allowed distances, relative to the norm. The comments give those that were measured on SmolLM2-135M.
_COMPUTED = 3e-4  # 1e-4 after an SVD on a CPU
_COARSE = 2e-3  # 1.4e-3 after rounding to float16
_SAME_QUANTIZATION = 1e-2  # 0.6e-2 between 8-bit weights made from float32 and from bfloat16
_OTHER_QUANTIZATION = 0.25  # about 0.1 between 4 and 16 bits; unrelated weights have 1.4

_UNIT = 2.0**-12  # of a stored projection, relative to the norm
_MOST_UNITS = (1 << 15) - 1
_PACKING = struct.Struct(f"<fe{PROJECTIONS}h")
_SURPRISE = 10  # tensors at exactly the allowed distance are refused with a probability below e^-10


@dataclass(frozen=True)
class Sketch:
    """The sketch of a tensor.

    form: "", HALF, or a word that is equal for the same quantization. norm: Euclidean, above 0.
    slack: a further allowed distance, relative to the norm, for single elements that are rounded differently.
    """

    form: str
    norm: float
    slack: float
    projections: Sequence[float]

    def to_text(self) -> str:
        """Serialize it."""
        units = (round(each / self.norm / _UNIT) for each in self.projections)
        bounded = (max(-_MOST_UNITS, min(each, _MOST_UNITS)) for each in units)
        data = _PACKING.pack(self.norm, self.slack, *bounded)
        return f"{self.form}:{base64.b64encode(data).decode()}"


def read_sketch(text: str) -> Sketch | None:
    """Parse what `to_text` returns. Returns None for any other text, which a later release may write."""
    form, _, data = text.partition(":")
    try:
        norm, slack, *units = _PACKING.unpack(base64.b64decode(data))
    except ValueError, struct.error:
        return None
    if not (0 < norm < math.inf and 0 <= slack <= 1):
        return None
    return Sketch(form, norm, slack, [each * _UNIT * norm for each in units])


def measure(one: Sketch, other: Sketch, *, is_decomposed: bool = False) -> float:
    """Return the distance between two tensors, as a multiple of the allowed one.

    is_decomposed: they result from a matrix decomposition, whose accuracy depends on the device.
    """
    distance = math.dist(one.projections, other.projections) / math.sqrt(PROJECTIONS)
    tolerance = _choose_tolerance({one.form, other.form}, is_decomposed=is_decomposed)
    allowed = math.hypot(tolerance, max(one.slack, other.slack))
    return distance / min(one.norm, other.norm) / allowed


def _choose_tolerance(forms: set[str], *, is_decomposed: bool) -> float:
    is_quantized = not forms <= {"", HALF}
    is_mixed = len(forms) > 1
    if is_quantized:
        return _OTHER_QUANTIZATION if is_mixed else _SAME_QUANTIZATION
    return _COARSE if is_mixed or is_decomposed else _COMPUTED


def find_distant(distances: Mapping[str, float]) -> set[str]:
    """Return the tensors that are too far apart, singly or together. distances: name -> the result of `measure`."""
    distant = {name for name, each in distances.items() if _are_too_large([each])}
    rest = {name: each for name, each in distances.items() if each and name not in distant}
    if rest and _are_too_large(rest.values()):
        distant |= {name for name, each in rest.items() if each > 1}
    return distant


def _are_too_large(distances: Collection[float]) -> bool:
    """Apply the bound on a chi-squared variable from Laurent and Massart, Annals of Statistics 28(5), 2000, lemma 1."""
    share = _SURPRISE / (PROJECTIONS * len(distances))
    mean_square = sum(each * each for each in distances) / len(distances)
    return mean_square > 1 + 2 * math.sqrt(share) + 2 * share
