"""The round whose secure sum a server has begun to open, kept when that round's journal is deleted.

Sites keep such a record too, but only with a state claim.
"""

from __future__ import annotations

from pathlib import Path

from ...base.files import atomic_write
from ...errors import StateError

_FILE = "opened-round"


def note(state: Path, number: int) -> None:
    """Record the round. Raises OSError."""
    atomic_write(state / _FILE, b"%d\n" % number)


def read(state: Path) -> int | None:
    """Return the recorded round, None without one. Raises StateError and OSError."""
    try:
        return int((state / _FILE).read_bytes())
    except FileNotFoundError:
        return None
    except ValueError as e:
        raise StateError(f"{state / _FILE}: damaged: expected the number of a round") from e
