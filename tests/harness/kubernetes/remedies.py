"""The commands that remedies and the pages on alerts print, collected from the sources."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[3]
_PAGES = ("docs/guides/on-call/*.md", "docs/guides/*/*alert*.md", "docs/reference/conditions.md")
_SOURCES = (
    "operator/**/*.py",
    "runtime/fedjob/api/refusal.py",
    "runtime/fedjob/cli/cluster/*.py",
    "runtime/fedjob/cluster/**/*.py",
)
_PROGRAM = r"(?:kubectl|helm|fedjob) "
_QUOTED = re.compile(rf"`({_PROGRAM}[^`]+)`")
_AFTER_A_COLON = re.compile(rf": +({_PROGRAM}(?!{{_VERSION}})[^;`\n]+)")  # "fedjob VERSION" names a release


def collected() -> dict[str, str]:
    """Return each command with a file that has it. A value that a message inserts appears as {its expression}."""
    found = {}
    for patterns, commands in ((_PAGES, _of_a_page), (_SOURCES, _of_a_module)):
        for path in sorted(path for pattern in patterns for path in ROOT.glob(pattern)):
            found |= {" ".join(each.split()): path.name for each in commands(path.read_text())}
    return found


def _of_a_page(text: str) -> Iterator[str]:
    parts = re.split(r"^```(\w*)\n(.*?)^```$", text, flags=re.M | re.S)
    for language, block in zip(parts[1::3], parts[2::3], strict=True):
        lines = block.replace("\\\n", " ").splitlines() if language == "sh" else ()
        yield from filter(None, (re.sub(r"(^|\s+)#.*", "", line) for line in lines))
    yield from _QUOTED.findall("".join(parts[::3]))


def _of_a_module(text: str) -> Iterator[str]:
    if not re.search(r"kubectl|helm |program\(\)|[:`] ?fedjob ", text):
        return
    for said in _strings(ast.parse(text)):
        yield from (*_QUOTED.findall(said), *_AFTER_A_COLON.findall(said))


def _strings(node: ast.AST) -> Iterator[str]:
    """Yield the strings of a syntax tree, except docstrings and the help of options."""
    match node:
        case ast.Expr(value=ast.Constant()) | ast.keyword(arg="help" | "epilog"):
            return
        case ast.Constant(value=str(text)):
            yield text
        case ast.JoinedStr(values=parts):
            texts = (p.value if isinstance(p, ast.Constant) else f"{{{ast.unparse(p.value)}}}" for p in parts)
            yield "".join(texts).replace("{program()}", "fedjob")
        case _:
            for child in ast.iter_child_nodes(node):
                yield from _strings(child)
