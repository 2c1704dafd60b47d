"""Removal of repeated causes from the view of a job.  PURE

Each condition of a job stands alone for `kubectl`, so it quotes the messages of sites and of other conditions. A view
that shows all of them refers to the first instead. Only text that the view already has is removed.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from os.path import commonprefix

_REFERENCE = "see above"
_SEPARATORS = (": ", "; ", " (")  # before a quote
_AFTER_QUOTE = re.compile(r"$|[;,)]| →")
_ELLIPSIS = re.compile(r" ?…")
_RECOGNIZABLE_CHARACTERS = 40  # of a quote that ends with an ellipsis
_CUT_CHARACTERS = 300  # the operator cuts some quotes without an ellipsis, but none before this length


@dataclass
class Shown:
    """The causes and remedies that a view has shown so far."""

    _causes: set[tuple[str, str]] = field(default_factory=set)  # message and reason
    _remedies: set[str] = field(default_factory=set)

    def add(self, reason: str, message: str, remedy: str = "") -> None:
        """Note a cause or a remedy that the view shows."""
        if message:
            self._causes.add((_single_spaced(message), reason))
        if remedy:
            self._remedies.add(remedy)

    def has_remedy(self, remedy: str) -> bool:
        """Return whether the view shows a remedy."""
        return remedy in self._remedies

    def shorten(self, message: str) -> str:
        """Return a message with a reference in place of each cause that was shown, and without shown remedies."""
        whole = _single_spaced(message)
        text = whole
        for cause, reason in sorted(self._causes, key=lambda each: (-len(each[0]), each)):
            text = _replace_quotes(text, cause, reason)
        for remedy in sorted(self._remedies, key=len, reverse=True):
            text = _remove_remedy(text, remedy)
        return message if text == whole else text


def _replace_quotes(text: str, cause: str, reason: str) -> str:
    """Replace each quote of a cause, together with its reason and its separator."""
    for start in _find_backwards(text, cause[:_RECOGNIZABLE_CHARACTERS]):
        end = _find_end(text, start, cause)
        before = text[:start].removesuffix(f"{reason}: ") if reason else text[:start]
        if end is not None and (not before or before.endswith(_SEPARATORS)):
            text = _refer(before, text[end:])
    return text


def _remove_remedy(text: str, remedy: str) -> str:
    quote = f" → {remedy.rstrip('.')}"
    for start in _find_backwards(text, quote):
        rest = text[start + len(quote) :]
        if not rest or rest.startswith((";", " →")):
            text = text[:start] + rest
    return text


def _find_backwards(text: str, part: str) -> Iterator[int]:
    """Yield where a part occurs, the last place first, so that a change at one place moves no later result."""
    start = text.rfind(part)
    while start >= 0:
        yield start
        start = text.rfind(part, 0, start)


def _find_end(text: str, start: int, cause: str) -> int | None:
    """Return where the quote at `start` ends; None if the text only begins like the cause."""
    length = len(commonprefix([text[start:], cause]).rstrip())  # noqa: RUF071 - texts, not paths
    end = start + length
    if length < len(cause) and (ellipsis := _ELLIPSIS.match(text, end)):
        return ellipsis.end()
    is_long_enough = length >= min(len(cause), _CUT_CHARACTERS)
    return end if is_long_enough and _AFTER_QUOTE.match(text, end) else None


def _refer(before: str, after: str) -> str:
    """Join the texts around a quote with a reference, which also replaces the separator."""
    if not before:
        return _REFERENCE + after
    closing = "" if before.endswith("(") else ")"
    return f"{before[:-2]} ({_REFERENCE}{closing}{after}"


def _single_spaced(text: str) -> str:
    return " ".join(text.split())
