"""The files in which the scripts of several runs differ."""

import difflib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from fedjob.api.limits import COMPARED_LINES
from fedjob.base.text.formatting import plural


@dataclass(frozen=True)
class Version:
    """A content of a file. runs: that have it. diff: unified, against the first version; empty for that one."""

    runs: tuple[str, ...]
    diff: tuple[str, ...] = ()


@dataclass(frozen=True)
class ChangedFile:
    """A file that is not the same in all runs. absent: the runs without it."""

    name: str
    versions: tuple[Version, ...]
    absent: tuple[str, ...]


def changed_files(scripts: Mapping[str, Mapping[str, str]]) -> list[ChangedFile]:
    """Return the files that differ in more than line ends, changed before added ones. scripts: run -> file -> text."""
    found = []
    for name in sorted({name for files in scripts.values() for name in files}):
        runs: dict[tuple[str, ...], list[str]] = {}
        for run, files in scripts.items():
            if name in files:
                runs.setdefault(tuple(files[name].splitlines()), []).append(run)
        absent = tuple(run for run, files in scripts.items() if name not in files)
        if len(runs) > 1 or absent:
            first = next(iter(runs))
            versions = tuple(Version(tuple(own), _diff(first, text)) for text, own in runs.items())
            found.append(ChangedFile(name, versions, absent))
    return sorted(found, key=lambda file: len(file.versions) == 1)


def _diff(before: Sequence[str], after: Sequence[str]) -> tuple[str, ...]:
    lines = list(difflib.unified_diff(before, after, lineterm="", n=2))[2:]  # without the header's file names
    more = len(lines) - COMPARED_LINES.value
    return (*lines[: COMPARED_LINES.value], *([f"… and {plural(more, 'more line')}"] if more > 0 else []))
