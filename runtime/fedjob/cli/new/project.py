"""The files of a new project: read from a template in full, then written all or not at all."""

from __future__ import annotations

import contextlib
import os
import shutil
import stat
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

from ...errors import ConfigError
from ...jobfile import JobFileError
from ...jobfile.job_folder import files_text, is_job_file, is_made_by_tools
from ...jobfile.load import text_of
from ...jobfile.parse import READERS
from ...results.run_folder import is_run
from .naming import name_in, renamed

_OF_TOOLS = frozenset(
    {".git", ".hg", ".svn", ".venv", ".tox", ".nox", ".ipynb_checkpoints", ".hypothesis", ".DS_Store"}
)


@dataclass
class Project:
    """What a new project has, by path within it. A folder comes before its contents."""

    sources: dict[Path, Path] = field(default_factory=dict)  # files and folders of the template
    links: dict[Path, str] = field(default_factory=dict)
    texts: dict[Path, bytes] = field(default_factory=dict)  # in place of the content of these sources
    left_out: list[str] = field(default_factory=list)

    def add(self, template: Path, target: Path) -> None:
        """Add a folder's contents, without the target if that is inside. Both are resolved. Raises OSError."""
        for source in self._walk(template, template, target):
            path = source.relative_to(template)
            if source.is_symlink() and not (source.parent == template and _is_job(source)):
                self.links[path] = _link(source, template)
            else:
                self.sources[path] = source

    def _walk(self, folder: Path, template: Path, target: Path) -> Iterator[Path]:
        for path in sorted(folder.iterdir()):
            if path == target or path.name == "__pycache__":
                continue
            if _is_left_out(path):
                self.left_out.append(path.relative_to(template).as_posix())
                continue
            yield path
            if path.is_dir() and not path.is_symlink():
                yield from self._walk(path, template, target)

    def leave_out(self, path: Path) -> None:
        """Drop a file of the template, if it has one at this path."""
        if self.sources.pop(path, None):
            self.left_out.append(path.as_posix())

    def name_job(self, name: str) -> Path | None:
        """Rename the job, in each top-level file that describes it. Return its main file. Raises JobFileError."""
        jobs = [path for path, source in self.sources.items() if len(path.parts) == 1 and _is_job(source)]
        if not jobs:
            return None
        main = min(jobs, key=lambda path: (path.stem != "job", list(READERS).index(path.suffix), path))
        old = name_in(text_of(self.sources[main]), str(self.sources[main]))
        for path in jobs:
            source = self.sources[path]
            try:
                if name_in(text_of(source), str(source)) != old:
                    continue
            except JobFileError:  # not for `fedjob run`, such as several resources for kubectl
                continue
            self.texts[path] = renamed(source.read_bytes().decode(), str(source), name).encode()
        return main

    def write(self, target: Path) -> None:
        """Create the files, and the target if necessary. Raises ConfigError or OSError, and then leaves nothing."""
        taken = [path for path in (*self.sources, *self.links) if self._is_taken(path, target)]
        if taken:
            raise ConfigError(f"{target} already has {files_text(list(map(str, taken)))}; nothing was written")
        made: list[Callable[[], None]] = []
        try:
            for folder in (*reversed(target.parents), target):
                _make_folder(folder, 0o777, made)
            for path, source in self.sources.items():
                mode = stat.S_IMODE(source.stat().st_mode) & 0o777
                if source.is_dir():
                    _make_folder(target / path, mode | stat.S_IRWXU, made)
                else:  # writable, also from a read-only installation
                    _copy(source, target / path, mode | stat.S_IWUSR, self.texts.get(path), made)
            for path, pointed in self.links.items():
                (target / path).symlink_to(pointed)
                made.append((target / path).unlink)
        except BaseException:
            for remove in reversed(made):
                with contextlib.suppress(OSError):
                    remove()
            raise

    def _is_taken(self, path: Path, target: Path) -> bool:
        there = target / path
        merges = path in self.sources and self.sources[path].is_dir() and there.is_dir() and not there.is_symlink()
        return os.path.lexists(there) and not merges


def _is_job(path: Path) -> bool:
    return is_job_file(path) or (path.stem == "job" and path.suffix in READERS and path.is_file())


def _is_left_out(path: Path) -> bool:
    if path.name in _OF_TOOLS:
        return True
    if path.is_dir():
        cache = path.name.startswith(".") and path.name.endswith("_cache")
        return cache or is_made_by_tools(path) or (is_run(path) and (path / "job.yaml").exists())
    return not path.is_file() and not path.is_symlink()  # reading a pipe could block forever


def _link(source: Path, template: Path) -> str:
    """Return the target of a link's copy: within the template, the copy of its target; else the same file."""
    pointed = source.readlink()
    place = Path(os.path.normpath(source.parent / pointed))
    return os.path.relpath(place, source.parent) if place.is_relative_to(template) else str(place)


def _make_folder(path: Path, mode: int, made: list[Callable[[], None]]) -> None:
    if not path.is_dir():
        path.mkdir(mode)
        made.append(path.rmdir)


def _copy(source: Path, path: Path, mode: int, content: bytes | None, made: list[Callable[[], None]]) -> None:
    with source.open("rb") as old, open(path, "xb", opener=lambda name, flags: os.open(name, flags, mode)) as new:
        made.append(path.unlink)
        if content is None:
            shutil.copyfileobj(old, new)
        else:
            new.write(content)
