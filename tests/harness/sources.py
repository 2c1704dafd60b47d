"""The product's source files, parsed once for all rules that tests check in them."""

from __future__ import annotations

import ast
from collections.abc import Callable, Iterable
from functools import cache
from pathlib import Path

ROOT = Path(__file__).parents[2]
TEMPLATES = (
    ROOT / "runtime" / "fedjob" / "cli" / "templates"
)  # users' scripts, for which the rules of the examples hold
SOURCES = sorted(
    p
    for room in ("runtime", "operator")
    for p in (ROOT / room).rglob("*.py")
    if p.name != "wire_pb2.py" and not p.is_relative_to(TEMPLATES)
)


@cache
def nodes(source: str) -> tuple[ast.AST, ...]:
    """Return all nodes of the source's syntax tree."""
    return tuple(ast.walk(ast.parse(source)))


def offenders(rule: Callable[[str], object], paths: Iterable[Path] = SOURCES) -> dict[str, object]:
    """Return what `rule` finds in the text of each file, by path. Files in which it finds nothing are left out."""
    found = {str(path.relative_to(ROOT)): rule(path.read_text(encoding="utf-8")) for path in paths}
    return {path: findings for path, findings in found.items() if findings}
