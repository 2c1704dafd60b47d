"""Working folder of a site in a local run: a copy of the job file's folder.

A script finds its files by relative paths, and what it writes stays with its site. Files and folders that are too large
to copy are links to the originals, which all sites share. So are the neighbours of the job file's folder, for `../data`.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import stat
from collections.abc import Container, Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

from blake3 import blake3

from ..api.limits import WORKING_BYTES, WORKING_FILES
from ..results.run_folder import RECORD
from ..results.series_folder import is_series

_CACHE = "__pycache__"
_NEIGHBOURS = 10_000  # the job file's folder may be within a data set


@dataclass(frozen=True)
class JobFolder:
    """Contents of a job file's folder, as relative paths. links: too large to copy, hidden, or links already."""

    source: Path
    folders: tuple[Path, ...] = ()
    copies: tuple[Path, ...] = ()
    links: tuple[Path, ...] = ()
    runs: tuple[Path, ...] = ()  # folders of other runs, linked so that a script can read an earlier model

    @property
    def shared(self) -> list[str]:
        """Links that the user should know of: files and folders that were neither links nor hidden."""
        shown = [p for p in self.links if not p.name.startswith(".") and not (self.source / p).is_symlink()]
        return [str(p) for p in shown if (self.source / p).is_file() or (self.source / p).is_dir()]


def beside(source: Path, *apart: Path) -> JobFolder:
    """Decide which entries of the folder `source` sites get as copies, smallest first up to the limits, or as links.

    apart: the run folder and the folder of its keys. Entries that contain one, such as runs/ or a TMPDIR, are left out.
    Raises OSError.
    """
    left_out = {each for folder in apart for each in (folder.resolve(), *folder.resolve().parents)}
    entries = [p for p in source.iterdir() if p.name != _CACHE and p.resolve() not in left_out]
    runs = [p for p in entries if _holds_runs(p)]
    entries = [p for p in entries if p not in runs]
    measured = sorted((*_measure(p), p.name, p) for p in entries if not _is_link(p))
    folders: list[Path] = []
    copies: list[Path] = []
    links = [p.relative_to(source) for p in entries if _is_link(p)]
    files, size = WORKING_FILES.value, WORKING_BYTES.value
    for its_size, its_files, _, path in measured:
        if its_files > files or its_size > size:
            links.append(path.relative_to(source))
            continue
        files, size = files - its_files, size - its_size
        for each in (path, *_below(path)):
            kind = links if _is_link(each) else folders if each.is_dir() else copies
            kind.append(each.relative_to(source))
    return JobFolder(
        source, tuple(folders), tuple(sorted(copies)), tuple(sorted(links)), tuple(Path(p.name) for p in runs)
    )


def fill(folder: Path, what: JobFolder) -> None:
    """Create or update a working folder, without touching what the script has written. Raises OSError."""
    folder.mkdir(parents=True, exist_ok=True)
    for name in what.folders:
        (folder / name).mkdir(exist_ok=True)
    for name in what.copies:
        source, target = what.source / name, folder / name
        if target.is_symlink():
            target.unlink()
        if not target.exists() or source.stat().st_mtime_ns > target.stat().st_mtime_ns:
            shutil.copy2(source, target)
    for name in (*what.links, *what.runs):
        target = folder / name
        if not target.exists():
            target.unlink(missing_ok=True)  # a link to where the job file's folder was before it was moved
            target.symlink_to(what.source / name)


def fill_with_texts(folder: Path, texts: Mapping[str, str]) -> None:
    """Create the working folder of a job that carries its files. Raises OSError."""
    folder.mkdir(parents=True, exist_ok=True)
    for name, text in texts.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(text.encode())


def link_parent(parent: Path, source: Path) -> None:
    """Link what is beside the job file's folder, `source`, into the parent of working folders. A site keeps its name."""
    with contextlib.suppress(OSError), os.scandir(source.parent) as entries:  # unreadable, or no links on this disk
        folders_first = sorted((not entry.is_dir(follow_symlinks=False), entry.name) for entry in entries)
        for _, name in folders_first[:_NEIGHBOURS]:
            with contextlib.suppress(FileExistsError):
                (parent / name).symlink_to(source.parent / name)


def hidden_neighbours(source: Path, sites: Iterable[str]) -> list[str]:
    """Return what `link_parent` cannot link, as the working folder of a site has its name."""
    return [name for name in sites if name != source.name and os.access(source.parent / name, os.F_OK)]


def unlink_parent(parent: Path, source: Path, sites: Container[str]) -> None:
    """Remove the links of `link_parent`, so that a run folder that is copied or archived has only its own files."""
    with contextlib.suppress(OSError):
        for path in list(parent.iterdir()):
            if path.is_symlink() and (path.name not in sites or path.readlink() == source.parent / path.name):
                path.unlink()


def _holds_runs(path: Path) -> bool:
    """Whether an entry is a folder of runs or series, whatever its name."""
    try:
        with os.scandir(path) as entries:
            children = [Path(each) for each in islice(entries, WORKING_FILES.value)]
        return any((each / RECORD).is_file() or is_series(each) for each in children)
    except OSError:
        return False


def _is_link(path: Path) -> bool:
    """Whether an entry is linked whatever its size: links, hidden or unreadable entries, pipes and devices."""
    mode = path.lstat().st_mode
    return path.name.startswith(".") or not (stat.S_ISREG(mode) or stat.S_ISDIR(mode)) or not os.access(path, os.R_OK)


def _measure(path: Path) -> tuple[int, int]:
    """Return the size in bytes and the number of files of an entry; stops counting beyond the limits."""
    files = size = 0
    for each in _below(path) if path.is_dir() else [path]:
        files += 1
        size += 0 if _is_link(each) or each.is_dir() else each.stat().st_size
        if files > WORKING_FILES.value or size > WORKING_BYTES.value:
            break
    return size, files


def _below(path: Path) -> Iterator[Path]:
    """Yield all entries below a folder, parents first, without following links."""
    if _is_link(path) or not path.is_dir():
        return
    for each in path.iterdir():
        if each.name != _CACHE:
            yield each
            yield from _below(each)


def scripts_digest(source: Path, command: Iterable[str]) -> str:
    """Return a digest of the Python and R files in a job file's folder, in its packages, and in the job's command."""
    named = (source / word for word in command if word.endswith((".py", ".R")))
    in_packages = (path for mark in source.glob("*/__init__.py") for path in mark.parent.rglob("*.py"))
    found = blake3()
    for path in sorted({*source.glob("*.py"), *source.glob("*.R"), *named, *in_packages}):
        with contextlib.suppress(OSError, ValueError):  # no script can read it either
            if path.is_file():
                found.update(blake3(path.read_bytes()).digest())
    return found.hexdigest()
