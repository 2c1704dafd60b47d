"""The writable copy of a container's code. The originals are read-only, so every start gets what the site approved.

The copy of /app is ROOT/app. Whatever is not copied is a link to the original, also in the folders above the copy, so
that relative paths such as ../weights keep their meaning.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import stat
import tempfile
from collections import deque
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from ...base.environment import CODE_COPY

ROOT: Final = Path(CODE_COPY)
# Above the default limits of `fedjob image build`, with room for bytecode.
MOST_BYTES: Final = 128 << 20
MOST_ENTRIES: Final = 25_000

_APP: Final = Path("/app")
_DATA: Final = Path("/data")
_UNLINKED: Final = frozenset(map(Path, ("/dev", "/proc", "/sys", "/tmp")))  # a walk through /tmp would never end
_CONFIG_MAP_FILES: Final = "..data"  # the visible entries of a kubelet's volume are links into this folder
_NOT_CODE: Final = frozenset({"pyvenv.cfg", "conda-meta"})  # in a folder of installed packages


def find_sources(working_folder: Path) -> list[Path]:
    """Return the folders to copy: those that may have code, and cannot be written to."""
    candidates = [_APP] if working_folder.is_relative_to(_APP) else [working_folder, _APP]
    return [folder for folder in candidates if _may_have_code(folder) and not _is_writable(folder)]


def _may_have_code(folder: Path) -> bool:
    overlaps_data = folder.is_relative_to(_DATA) or _DATA.is_relative_to(folder)
    return not overlaps_data and folder.is_dir() and not folder.is_symlink()


def _is_writable(folder: Path) -> bool:
    try:
        tempfile.TemporaryFile(dir=folder).close()  # `os.access` is unreliable on FUSE, which Apptainer uses
    except OSError:
        return False
    return True


def locate(original: Path, root: Path) -> Path:
    """Return the place of a file or folder in the copy."""
    return root / original.relative_to("/")


def create(
    sources: Sequence[Path], root: Path, most_bytes: int = MOST_BYTES, most_entries: int = MOST_ENTRIES
) -> dict[str, str]:
    """Copy folders to `root`, replacing an earlier copy. Return the copied files by their originals. Raises OSError."""
    with contextlib.suppress(FileNotFoundError):
        shutil.rmtree(root)
    for source in sources:
        locate(source, root).parent.mkdir(parents=True, exist_ok=True)
    files = _create_folders(sources, root, most_entries)
    copied = _copy_smallest(files, most_bytes)
    for parent in {parent for source in sources for parent in source.parents}:
        _link_missing(parent, root)
    return {f"/{copy.relative_to(root)}": str(copy) for copy in copied}


def _create_folders(sources: Sequence[Path], root: Path, room: int) -> dict[Path, Path]:
    """Create folders and links, level by level while `room` entries last. Return the places of the files to copy."""
    files = {}
    folders = deque((_find_content(source), locate(source, root)) for source in sources)
    while folders:
        folder, copy = folders.popleft()
        names = _list_names(folder)
        if names is None or len(names) > room or _NOT_CODE.intersection(names):
            copy.symlink_to(folder)
            continue
        room -= len(names)
        copy.mkdir()
        for name in names:
            entry = folder / name
            if entry.is_symlink():
                (copy / name).symlink_to(entry.readlink())
            elif entry.is_dir() and not entry.is_mount():  # a mount may have keys or state
                folders.append((entry, copy / name))
            elif entry.is_file() and os.access(entry, os.R_OK):
                files[entry] = copy / name
            else:
                (copy / name).symlink_to(entry)
    return files


def _find_content(source: Path) -> Path:
    content = source / _CONFIG_MAP_FILES
    return content if os.path.lexists(content) else source


def _list_names(folder: Path) -> list[str] | None:
    """Return the entries of a folder, None if this user cannot read them."""
    if not os.access(folder, os.R_OK | os.X_OK):
        return None
    return sorted(entry.name for entry in folder.iterdir())


def _copy_smallest(files: dict[Path, Path], room_bytes: int) -> list[Path]:
    """Copy the files that fit, and link the others. Return the copies."""
    copied = []
    for original in sorted(files, key=lambda file: file.stat().st_size):
        copy = files[original]
        status = original.stat()
        room_bytes -= status.st_size
        if room_bytes < 0:
            copy.symlink_to(original)
            continue
        shutil.copyfile(original, copy)
        copy.chmod(status.st_mode & 0o777 | stat.S_IRUSR | stat.S_IWUSR)
        os.utime(copy, ns=(status.st_atime_ns, status.st_mtime_ns))  # keeps bytecode valid
        copied.append(copy)
    return copied


def _link_missing(folder: Path, root: Path) -> None:
    for entry in {folder / name for name in _list_names(folder) or ()} - _UNLINKED:
        with contextlib.suppress(FileExistsError):
            locate(entry, root).symlink_to(entry)
