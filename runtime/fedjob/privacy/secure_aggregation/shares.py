"""Secret shares as the part of a result.  PURE"""

from __future__ import annotations

from collections.abc import Mapping

from ...tensors.tree import Tree
from ...workflows.encodings import opaque
from .roster import read, to_json


def shares_part(by_site: Mapping[str, bytes]) -> Tree:
    """Return shares as a part."""
    return opaque(to_json({site: share.hex() for site, share in by_site.items()}))


def read_shares(data: bytes) -> dict[str, bytes]:
    """Parse the bytes of a `shares_part`. Raises ValueError."""
    return {site: bytes.fromhex(share) for site, share in read(dict[str, str], data).items()}
