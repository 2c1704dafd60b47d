"""The program that deletes a snapshot from a site's volume: `python -m fedjob.databases.erase FOLDER`."""

from __future__ import annotations

import shutil
import sys
from pathlib import Path

from ..base.files import exists, sync_folder


def erase(folder: Path) -> None:
    """Delete the folder of a snapshot, if it exists. Raises OSError."""
    if exists(folder):
        shutil.rmtree(folder)
        sync_folder(folder.parent)


if __name__ == "__main__":
    erase(Path(sys.argv[1]))
