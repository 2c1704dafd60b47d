"""Style rules that ruff does not have: wording, and the length of the README."""

from __future__ import annotations

import ast
import re

import pytest

from harness.sources import ROOT, nodes, offenders

AVOIDED = re.compile(
    r"\b(?:who(?:ever|soever)|somebody|someone else|nobody|life ?line|gone for good|for ever|puts? up with|will not do|"
    r"anew|come again|last words|attends|verdict of)\b",
    re.IGNORECASE,
)


def avoided(source: str) -> list[str]:
    """Return the lines of text in `source` with a word to avoid. Names of other programs' fields do not count."""
    texts = [node.value for node in nodes(source) if isinstance(node, ast.Constant) and isinstance(node.value, str)]
    return [line.strip() for text in texts for line in text.splitlines() if AVOIDED.search(line)]


def test_texts_use_the_terms_of_the_trade() -> None:
    assert offenders(avoided) == {}


def test_pages_use_the_terms_of_the_trade() -> None:
    """Except those for contributors, which list the words to avoid."""
    pages = [p for p in (ROOT / "docs").rglob("*.md") if "contributing" not in p.relative_to(ROOT).parts]
    assert offenders(AVOIDED.findall, [*pages, *ROOT.glob("*.md"), *ROOT.glob("examples/*/README.md")]) == {}


@pytest.mark.parametrize("planted", ['log.info("site %s attends", name)', 'def f():\n    """Tell whoever asks."""'])
def test_a_planted_one_is_found(planted: str) -> None:
    assert avoided(planted)


def test_the_readme_is_short() -> None:
    assert len((ROOT / "README.md").read_text(encoding="utf-8").split()) < 1200
