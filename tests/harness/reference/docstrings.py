"""A docstring as Markdown. docs/contributing/style.md describes the form that it reads."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Collection, Iterator

_START = r"(?:^|(?<=[.:] ))"  # of a sentence


def markdown(docstring: str, names: Collection[str] = ()) -> str:
    """Return the text, with a list of the arguments or fields `names`, and with indented paragraphs as code."""
    blocks = []
    text = re.sub(r" +PURE$", "", docstring, flags=re.M).replace("::\n", ":\n")
    for index, part in enumerate(re.split(r"((?:\n\n(?:    .*\n?)*    .*)+)", text)):
        if index % 2:
            blocks.append(f"```python\n{textwrap.dedent(part).strip()}\n```")
        else:
            blocks += (block for each in part.strip().split("\n\n") if each for block in _paragraph(each, names))
    return "\n\n".join(blocks)


def _paragraph(text: str, names: Collection[str]) -> Iterator[str]:
    """Yield the prose, the list of `name: meaning`, and what is returned and raised."""
    text = escaped(" ".join(text.split()))
    text, *outcomes = re.split(rf"{_START}(?=(?:Returns|Raises) )", text)
    name = "|".join(map(re.escape, names)) or "(?!)"
    prose, *entries = re.split(rf"{_START}((?:{name})(?:, (?:{name}))*): ", text)
    if prose:
        yield prose.strip()
    if entries:
        pairs = zip(entries[::2], entries[1::2], strict=True)
        yield "\n".join(f"- `{key.replace(', ', '`, `')}`: {meaning.strip()}" for key, meaning in pairs)
    if outcomes:
        yield "".join(outcomes).strip()


def escaped(text: str) -> str:
    """Keep Markdown from reading `*`, `<` and `[…]` outside code as markup."""
    return re.sub(
        r"(`[^`]*`)|([*<\[\]])", lambda found: found[1] or ("&lt;" if found[2] == "<" else f"\\{found[2]}"), text
    )


def summary(docstring: str) -> str:
    """Return the first sentence, for a cell of a table."""
    return cell(re.split(r"(?<=\.)\s+(?=[A-Z]|\w+:)", docstring)[0])


def cell(text: str) -> str:
    """Return a text on one line, for a table."""
    return escaped(" ".join(text.split())).replace("|", "\\|")
