"""The counts of a pooled evaluation as text, for the header of a result.  PURE"""

from __future__ import annotations

import base64
import zlib
from typing import TYPE_CHECKING

from ..api.limits import SCORE_BINS

if TYPE_CHECKING:
    import numpy as np
    from numpy.typing import NDArray

MASKED = "masked:"  # with the introduction of the site's key, in place of counts that leave only under masks
COUNT_BYTES = 5  # so that no sum over bins and sites overflows
_COUNTS = 2 * SCORE_BINS.value


def packed(counts: NDArray[np.int64]) -> str:
    """Return counts [2, bins] as text. Bytes of equal significance are adjacent, as most of the higher ones are 0."""
    planes = counts.astype("<i8").reshape(-1, 1).view("u1")[:, :COUNT_BYTES].T
    return base64.b64encode(zlib.compress(planes.tobytes())).decode()


def unpacked(text: str) -> NDArray[np.int64] | None:
    """Return the counts in `Header.scores`; None if there are none, or they are masked. Raises ValueError."""
    import numpy as np

    if not text or text.startswith(MASKED):
        return None
    stream = zlib.decompressobj()
    try:
        data = stream.decompress(base64.b64decode(text), _COUNTS * COUNT_BYTES + 1)
    except zlib.error:
        data = b""
    if len(data) != _COUNTS * COUNT_BYTES or not stream.eof:
        raise ValueError(f"scores: expected {_COUNTS} compressed counts")
    wide = np.zeros((_COUNTS, 8), np.uint8)
    wide[:, :COUNT_BYTES] = np.frombuffer(data, np.uint8).reshape(COUNT_BYTES, -1).T
    return wide.view("<i8").reshape(2, -1)
