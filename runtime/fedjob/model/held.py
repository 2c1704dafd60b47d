"""References to tensor files that sites hold, and the server does not.  PURE"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from ..api.limits import PART_BYTES

MODEL = "*"
"""In a message, the name of the file that it is about. Any other file has the name of the site that it belongs to."""
SUBMITTED = "+"
"""In a task of cross-site evaluation, the name of the site's model to score, which is an update of MODEL."""


class Held(NamedTuple):
    """A tensor file at sites. digest: object digest, hex. size: bytes. holders: sites, in the order to ask them."""

    digest: str
    size: int
    holders: tuple[str, ...] = ()

    def at(self, *holders: str) -> Held:
        """Return the same file with other holders, each once."""
        return self._replace(holders=tuple(dict.fromkeys(holders)))


def read_held(data: Mapping[str, Sequence[Any]]) -> dict[str, Held]:
    """Return references from JSON. Raises ValueError, TypeError or AttributeError if they are invalid."""
    found = {name: Held(digest, size, tuple(map(str, sites))) for name, (digest, size, sites) in data.items()}
    for digest, size, _ in found.values():
        if not (re.fullmatch("[0-9a-f]{64}", digest) and isinstance(size, int) and 8 <= size <= PART_BYTES.value):
            raise ValueError("a held file has an invalid digest or size")
    return found
