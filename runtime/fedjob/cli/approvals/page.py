"""The layout of a page in which a hub's text cannot pass for ours.  PURE

Only headings begin in the first column, and only labels in the third. The page breaks long lines itself, as a terminal
would continue them in the first column.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from ...base.text.formatting import plural
from ...base.text.reveal import reveal, reveal_line

_LABEL_COLUMNS: Final = 15
_MOST_CHARACTERS: Final = 240  # of a value or a line of code, unless the page is full
_MOST_ITEMS: Final = 20


@dataclass
class Page:
    """Lines of at most `columns` columns. is_full: nothing is shortened. is_shortened: something was."""

    columns: int
    is_full: bool
    is_shortened: bool = False
    lines: list[str] = field(default_factory=list)

    def add_heading(self, text: str) -> None:
        """Begin a section. text: has nothing from a hub."""
        self.lines += ["", text] if self.lines else [text]

    def add_row(self, label: str, text: str) -> None:
        """Add a text beside a label, or without one below the previous text."""
        start = f"  {label:{_LABEL_COLUMNS - 1}} "
        self._add_wrapped(start, " " * (len(start) + 2), reveal(text), at_blanks=True)

    def add_rows(self, label: str, texts: Sequence[str], most: int = _MOST_ITEMS) -> None:
        """Add texts below each other, and count those beyond `most`."""
        shown = self.select(texts, most)
        for number, text in enumerate(shown):
            self.add_row("" if number else label, text)
        if len(shown) < len(texts):
            self.add_row("", f"[{len(texts) - len(shown):,} more not shown]")

    def add_text(self, text: str) -> None:
        """Add a paragraph."""
        self._add_wrapped("  ", "    ", reveal(text), at_blanks=True)

    def add_code(self, sign: str, number: int, line: str) -> None:
        """Add a line of a file behind its number. sign: +, - or a blank."""
        kept, rest = self.shorten(line)
        self._add_wrapped(f"  {sign}{number:6} | ", f"{'':10}: ", reveal_line(kept) + rest, at_blanks=False)

    def select[Item](self, items: Sequence[Item], most: int) -> Sequence[Item]:
        """Return the items to show. The caller says how many are missing."""
        if self.is_full or len(items) <= most:
            return items
        self.is_shortened = True
        return items[:most]

    def shorten(self, text: str, most: int = _MOST_CHARACTERS) -> tuple[str, str]:
        """Return the part of a text to show, and a note on the rest."""
        if self.is_full or len(text) <= most:
            return text, ""
        self.is_shortened = True
        return text[:most], f" [{plural(len(text) - most, 'more character')} not shown]"

    def format_value(self, value: Any) -> str:
        """Return a value as JSON, whose quotes show where a hub's text ends."""
        return "".join(self.shorten(json.dumps(value, ensure_ascii=False)))

    def _add_wrapped(self, start: str, continuation: str, text: str, *, at_blanks: bool) -> None:
        room = self.columns - max(len(start), len(continuation))
        for number, part in enumerate(_wrap(text.expandtabs(4), room, at_blanks=at_blanks)):
            self.lines.append(f"{continuation if number else start}{part}".rstrip())


def _wrap(text: str, room: int, *, at_blanks: bool) -> Iterator[str]:
    """Yield the parts of a text, at least one. Terminals differ on widths, so all but ASCII counts as two columns."""
    start = 0
    while True:
        end = start
        used = 0
        while end < len(text):
            used += 1 if text[end].isascii() else 2
            if used > room:
                break
            end += 1
        if end == len(text):
            yield text[start:]
            return
        blank = text.rfind(" ", start, end) if at_blanks else -1
        if blank > start:
            end = blank + 1
        yield text[start:end]
        start = end
