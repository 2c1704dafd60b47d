"""Column names: how they are compared, found and shown."""

from __future__ import annotations

import difflib
from collections.abc import Collection, Sequence
from unicodedata import normalize

from ...base.text.sanitize import one_line


class NoSuchColumnError(ValueError):
    """The header lacks a wanted name."""


def name_of(cell: str) -> str:
    """Return a column's name without padding, line breaks or differences that do not show."""
    return " ".join(normalize("NFC", cell).replace("\u200b", "").split())


def key_of(cell: str) -> str:
    """Return a column's name without regard to case, which databases change in their exports."""
    return name_of(cell).casefold()


def quoted(name: str) -> str:
    """Return a column's name for a message."""
    return f'"{one_line(name, 60)}"'


def find_column(name: str, names: Sequence[str], wanted: Collection[str]) -> int:
    """Return the position of a column. Another letter case matches unless that spelling is wanted too."""
    found = [i for i, each in enumerate(names) if each == name_of(name)]
    found = found or [i for i, each in enumerate(names) if key_of(each) == key_of(name) and each not in wanted]
    if len(found) > 1:
        raise ValueError(f"columns {found[0] + 1} and {found[1] + 1} are both named {quoted(name)}; rename one")
    if found:
        return found[0]
    others = {each.casefold(): each for each in names if each not in wanted}
    if close := difflib.get_close_matches(name.casefold(), others, n=1):
        raise NoSuchColumnError(f"no column {quoted(name)}; the closest is {quoted(others[close[0]])}")
    hint = "; pass separator=, or remove quotation marks around whole lines" if len(names) == 1 else ""
    raise NoSuchColumnError(f"no column {quoted(name)} among the {len(names)} that the header names{hint}")
