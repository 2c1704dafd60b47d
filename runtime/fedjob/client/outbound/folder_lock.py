"""The lock on a site's records: a pod that is cut off may outlive the start of its successor."""

from __future__ import annotations

import contextlib
import fcntl
from collections.abc import Iterator
from pathlib import Path

from ...base.files import make_folder

LOCK = "lock"


@contextlib.contextmanager
def locked(folder: Path) -> Iterator[None]:
    """Create a folder, and exclude the site's other processes from it. Raises OSError."""
    make_folder(folder)
    with (folder / LOCK).open("ab") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield
