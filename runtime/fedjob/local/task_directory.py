"""The working directory of one task in a local run. As under Slurm, it has no files of earlier tasks."""

from __future__ import annotations

import shutil
from pathlib import Path

from ..base.files import exists


def locate(site_directory: Path) -> Path:
    """Return a sibling of the site's working directory, so that paths such as ../data keep their meaning."""
    return site_directory.with_name(f".{site_directory.name}.task")


def create(site_directory: Path, code: Path) -> Path:
    """Return a new copy of the job's code. Raises OSError."""
    collect(site_directory)  # left by a process that was killed
    directory = locate(site_directory)
    shutil.copytree(code, directory, symlinks=True)
    return directory


def collect(site_directory: Path) -> None:
    """Move a task's files to the site's working directory, where the user looks for them. Raises OSError."""
    directory = locate(site_directory)
    if exists(directory):
        _merge(directory, site_directory)


def _merge(source: Path, target: Path) -> None:
    if _is_folder(source) and _is_folder(target):
        for entry in list(source.iterdir()):
            _merge(entry, target / entry.name)
        source.rmdir()
    elif _is_folder(target):
        source.unlink()  # such as a link with the name of the site's outputs, which must not replace them
    else:
        target.unlink(missing_ok=True)
        source.rename(target)


def _is_folder(path: Path) -> bool:
    return path.is_dir() and not path.is_symlink()
