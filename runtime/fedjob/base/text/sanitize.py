"""Sanitizing untrusted text for terminals, logs and pages.  PURE

Metric names, log keys, error messages and file names come from sites, scripts and job files. An escape sequence could
clear the screen or fill the clipboard, a line end could forge a log line, a bidirectional override could reorder text.
"""

from __future__ import annotations

import re

# Only the first of a run of blanks may begin a match, or a long run would take quadratic time.
_LINE_END = re.compile(r"(?:(?<![ \t])[ \t]+)?[\n\r\v\f\x1c-\x1e\x85\u2028\u2029]+[ \t]*")
# Printable according to Python, yet invisible: fillers, joiners and selectors without a glyph.
_INVISIBLE = frozenset("\u034f\u115f\u1160\u17b4\u17b5\u180b\u180c\u180d\u180f\u3164\uffa0")
_PASSWORD_IN_URL = re.compile(r"(?P<before>://[^:/@\s]*:).*(?=@)|(?P<name>[?&](?:password|passwd|pwd)=)[^&\s]*", re.I)
_SPACES = frozenset("\t\xa0\u1680\u2000\u2001\u2002\u2003\u2004\u2005\u2006\u2007\u2008\u2009\u200a\u202f\u205f\u3000")


def one_line(text: str, most: int | None = None) -> str:
    r"""Return `text` on one line, without control sequences and invisible characters.

    Line ends and all kinds of blanks become spaces. Control and format characters and lone surrogates become Python
    escapes such as `\x1b`. most: longest result in bytes of UTF-8; a truncated one ends with "…".
    """
    if most is not None:
        text = text[: most + 1]  # every character takes at least one byte
    if not (text.isprintable() and _INVISIBLE.isdisjoint(text)):
        text = "".join(map(_shown, _LINE_END.sub(" ", text)))
    return text if most is None else cut(text, most)


def lines(text: str) -> str:
    """Return `text` with each line sanitized by `one_line`. Keeps tabs."""
    return "\n".join("\t".join(map(one_line, line.split("\t"))) for line in text.replace("\r\n", "\n").split("\n"))


def cut(text: str, most: int) -> str:
    """Truncate `text` to `most` bytes of UTF-8, with "…" at the end if it was longer. most: at least 3."""
    encoded = text.encode(errors="backslashreplace")
    if len(encoded) <= most:
        return text
    return encoded[: most - 3].decode(errors="ignore") + "…"


def _shown(character: str) -> str:
    if character in _SPACES:
        return " "
    if character.isprintable() and character not in _INVISIBLE:
        return character
    return character.encode("unicode_escape").decode()


def legible(text: str) -> str:
    """A text as it can travel: half a surrogate pair, as in a file's name that is no UTF-8, is written as its escape."""
    return text.encode("utf-8", "backslashreplace").decode()


def hide_passwords(text: str) -> str:
    """Return a text, such as an argument of a command, with a placeholder for the password in each URL."""
    return _PASSWORD_IN_URL.sub(r"\g<before>\g<name>PASSWORD", text)
