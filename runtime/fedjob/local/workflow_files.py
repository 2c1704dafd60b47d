"""The files of a custom workflow on this machine, and what `fedjob validate` can tell without running them."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from importlib.util import find_spec
from pathlib import Path

from ..api import JobSpec
from ..api.v1alpha1.workflows.custom import file_of
from ..base.sibling_files import find_siblings, read_from
from ..errors import ConfigError


def workflow_code(spec: JobSpec, source: Path) -> str:
    """Return the text of a Custom workflow's file, else "". source: the job file's folder. Raises ConfigError."""
    name = file_of(spec.workflow)
    if not name:
        return ""
    files = spec.trainer.files
    try:
        return files[name] if files else (source / name).read_text(encoding="utf-8")
    except KeyError:
        raise ConfigError(f"spec.workflow.file: {name} is not in spec.trainer.files") from None
    except (OSError, UnicodeDecodeError) as e:
        raise ConfigError(f"spec.workflow.file: cannot read {name}: {e}") from e


def read_siblings(spec: JobSpec, source: Path) -> dict[str, str]:
    """Return the job's files that its workflow imports, by path. Raises ConfigError."""
    name = file_of(spec.workflow)
    read = spec.trainer.files.get if spec.trainer.files else read_from(source)
    try:
        return find_siblings(name, workflow_code(spec, source), read)
    except (OSError, SyntaxError, UnicodeDecodeError) as e:
        raise ConfigError(f"spec.workflow.file: cannot read a file that {name} imports: {e}; save it as UTF-8") from e


def check_workflow(spec: JobSpec, source: Path) -> list[str]:
    """Return the warnings for a custom workflow's files. Raises ConfigError if one is not valid Python."""
    name = file_of(spec.workflow)
    if not name:
        return []
    try:
        code = workflow_code(spec, source).removeprefix("\ufeff")
        siblings = read_siblings(spec, source)
    except ConfigError as e:  # `fedjob submit --files` may still add it
        return [str(e)]
    for path, text in {name: code, **siblings}.items():
        try:
            ast.parse(text.removeprefix("\ufeff"), path)
        except SyntaxError as e:
            raise ConfigError(f"{path}:{e.lineno}: SyntaxError: {e.msg}") from None

    warnings = []
    own = {part for path in siblings for part in path.removesuffix(".py").split("/")}
    for line, package in _list_required(code):
        if package not in own and find_spec(package) is None:
            warnings.append(f"{name}:{line}: imports {package}, which is neither a file of the job nor installed here")
    return warnings


def _list_required(code: str) -> Iterator[tuple[int, str]]:
    """Yield the line and the package of each import that always runs."""
    for node in ast.parse(code).body:
        if isinstance(node, ast.Import):
            yield from ((node.lineno, each.name.partition(".")[0]) for each in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            yield node.lineno, node.module.partition(".")[0]
