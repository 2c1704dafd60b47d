"""The files in a job's folder, as `submit` and `image build` see it."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Collection, Iterator
from pathlib import Path

from ..base.text.formatting import names_text, plural

REQUIREMENT_FILES = ("requirements.txt", "pyproject.toml")
_OF_TOOLS = frozenset({"__pycache__", "runs", "node_modules", "site-packages", "lightning_logs", "mlruns", "wandb"})
_OF_ENVIRONMENTS = ("pyvenv.cfg", "conda-meta")
_NAMED_PER_FOLDER = 3
_NAMED = 10


def walk(folder: Path) -> Iterator[str]:
    """Yield the files below a folder, without hidden folders, virtual environments and tool output.

    A link to a folder counts as a file.
    """
    for place, folders, files in os.walk(folder):
        folders[:] = sorted(name for name in folders if not _is_noise(Path(place, name)))
        links = [name for name in folders if Path(place, name).is_symlink()]
        prefix = Path(place).relative_to(folder).as_posix()
        yield from (name if prefix == "." else f"{prefix}/{name}" for name in sorted([*files, *links]))


def _is_noise(folder: Path) -> bool:
    return folder.name.startswith(".") or is_made_by_tools(folder)


def is_made_by_tools(folder: Path) -> bool:
    """Whether a folder is a virtual environment, or holds runs or other output."""
    if folder.suffix == ".egg-info":
        return True
    if folder.name in _OF_TOOLS:
        return not os.path.lexists(folder / "__init__.py")  # else a package that happens to have this name
    return any(os.path.lexists(folder / name) for name in _OF_ENVIRONMENTS)


def is_worth_naming(name: str) -> bool:
    """Whether a script may miss this file: it is not hidden, and no model, documentation or description of a build."""
    last = name.rpartition("/")[2]
    return not (
        last.startswith((".", "README", "LICENSE", "CHANGELOG", "Dockerfile", "Containerfile", "Makefile"))
        or last.endswith((".ipynb", ".pyc", ".lock", "~", ".safetensors"))
    )


def is_job_file(path: Path) -> bool:
    """Whether a file describes a job, as the variants of a job beside each other do."""
    if path.suffix not in (".yaml", ".yml", ".json", ".toml") or not path.is_file():
        return False
    try:
        with path.open("rb") as file:
            start = file.read(4096)
    except OSError:
        return False
    return b"fedjob.dev/" in start and b"FederatedJob" in start


def files_text(names: Collection[str], most: int = _NAMED) -> str:
    """Join file names, those near the top first. A folder with many stands for them: "a.csv, scans/ (120 files)"."""
    counts = Counter(name.partition("/")[0] for name in names)
    single = sorted(
        (name for name in names if counts[name.partition("/")[0]] <= _NAMED_PER_FOLDER),
        key=lambda name: (name.count("/"), name),
    )
    folders = [
        f"{top}/ ({plural(count, 'file')})" for top, count in sorted(counts.items()) if count > _NAMED_PER_FOLDER
    ]
    return names_text([*folders, *single], most)
