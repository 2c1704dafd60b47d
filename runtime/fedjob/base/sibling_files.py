"""The files of a job that its custom workflow imports, directly or through each other."""

from __future__ import annotations

import ast
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

Read = Callable[[str], str | None]  # takes a path within the job; returns None if there is no such file
Parts = tuple[str, ...]

# A job's statistics.py or numpy.py is meant for its script, and must not replace these for the workflow.
_RESERVED = sys.stdlib_module_names | {"fedjob", "numpy", "pydantic"}


def find_siblings(workflow_file: str, code: str, read: Read) -> dict[str, str]:
    """Return the text of each file that the workflow's import statements can reach, by path."""
    found = {workflow_file: code}
    pending = [workflow_file]
    while pending:
        importer = pending.pop()
        for path in _list_candidates(importer, found[importer], workflow_file):
            if path not in found and (text := read(path)) is not None:
                found[path] = text
                pending.append(path)
    return {path: found[path] for path in sorted(found) if path != workflow_file}


def read_from(folder: Path) -> Read:
    """Return a reader of the Python files in a folder. It raises OSError, SyntaxError and UnicodeDecodeError."""
    from importlib.util import decode_source

    return lambda path: decode_source((folder / path).read_bytes()) if (folder / path).is_file() else None


def list_roots(module: str, level: int, importer: str, workflow_file: str) -> list[Parts]:
    """Return the folders in which to look for a module. level: the number of dots of a relative import."""
    if level:
        parts = tuple(importer.split("/"))
        return [parts[:-level]] if level <= len(parts) else []
    if module.partition(".")[0] in _RESERVED:
        return []
    return [tuple(workflow_file.split("/")[:-1]), ()]


def list_files(module: Parts) -> tuple[str, str]:
    """Return the files that can define a module, in Python's order."""
    return f"{'/'.join(module)}/__init__.py", f"{'/'.join(module)}.py"


def _list_candidates(importer: str, code: str, workflow_file: str) -> Iterator[str]:
    for module, level in list_imports(code):
        for root in list_roots(module, level, importer, workflow_file):
            parts = (*root, *module.split("."))
            first = max(len(root), 1) if level else len(root) + 1
            for depth in range(first, len(parts) + 1):
                yield from list_files(parts[:depth])


def list_imports(code: str) -> Iterator[tuple[str, int]]:
    """Yield the dotted name and the level of each import, also within functions."""
    try:
        tree = ast.parse(code.removeprefix("\ufeff"))
    except SyntaxError, ValueError:  # loading the file reports it
        return
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from ((each.name, 0) for each in node.names)
        elif isinstance(node, ast.ImportFrom):
            yield from ((".".join(filter(None, (node.module, each.name))), node.level) for each in node.names)
