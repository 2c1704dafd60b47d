"""Untrusted code and values, as text in which a reviewer sees every character.  PURE

`sanitize` makes text harmless, and turns line ends and unusual blanks into spaces. In code, that would hide a statement
in a comment.
"""

from __future__ import annotations

import re
import unicodedata
from typing import Final

from .sanitize import one_line

_LINE: Final = re.compile(r"[^\r\n]*(?:\r\n|\r|\n)|[^\r\n]+")
_UNUSUAL: Final = re.compile(r"[^\t\x20-\x7e]")
# Printable according to Python, yet without a glyph: variation selectors, which can encode data, and a blank.
_WITHOUT_GLYPH: Final = re.compile("[\ufe00-\ufe0f\U000e0100-\U000e01ef\u2800]")
_SOFT_HYPHEN: Final = "\u00ad"
_EMOJI_SELECTOR: Final = "\ufe0f"
_OF_SPELLING: Final = f"\u200c\u200d{_EMOJI_SELECTOR}"  # of Persian, the scripts of India, and emoji


def split_lines(text: str) -> list[str]:
    """Return the lines of a file with their ends. As for Python, a carriage return alone ends a line."""
    return _LINE.findall(text)


def reveal(text: str) -> str:
    """Return a text with each control, bidirectional or invisible character as a code point, such as <U+202E>.

    Tabs stay. Line ends are revealed too, so the result is one line.
    """
    return _UNUSUAL.sub(_reveal_character, text)


def reveal_prose(text: str) -> str:
    """Return a sentence as `reveal` does, but with what its spelling needs: it is read, not run.

    Unusual blanks become spaces. A joiner or an emoji's selector stays if it follows a visible character beyond ASCII,
    and a soft hyphen if it follows a letter.
    """
    return _UNUSUAL.sub(_reveal_in_prose, text)


def _reveal_in_prose(found: re.Match[str]) -> str:
    character = found[0]
    if unicodedata.category(character) == "Zs":
        return " "
    if character == _SOFT_HYPHEN and found.string[found.start() - 1 : found.start()].isalpha():
        return character
    before = found.string[max(found.start() - 2, 0) : found.start()] if character in _OF_SPELLING else ""
    base = before.removesuffix(_EMOJI_SELECTOR)[-1:] if character != _EMOJI_SELECTOR else before[-1:]
    if base and not base.isascii() and not _is_hidden(base):
        return character
    return _reveal_character(found)


def reveal_line(line: str) -> str:
    """Return a line of `split_lines` as `reveal` does, without an ordinary line end."""
    return reveal(_strip_line_end(line))


def count_hidden(text: str) -> int:
    """Return the number of characters of a file that `reveal_line` replaces."""
    unusual = (character for line in split_lines(text) for character in _UNUSUAL.findall(_strip_line_end(line)))
    return sum(map(_is_hidden, unusual))


def _strip_line_end(line: str) -> str:
    # A shell does not continue a line whose backslash precedes a carriage return, so that one has to be seen.
    if line.endswith("\r\n") and not line.endswith("\\\r\n"):
        return line.removesuffix("\r\n")
    return line.removesuffix("\n")


def _reveal_character(found: re.Match[str]) -> str:
    character = found[0]
    return f"<U+{ord(character):04X}>" if _is_hidden(character) else character


def _is_hidden(character: str) -> bool:
    return one_line(character) != character or _WITHOUT_GLYPH.match(character) is not None
