"""Random text that matches a regular expression."""

from __future__ import annotations

import re
import string
import warnings
from collections.abc import Iterator
from re import _parser  # the standard library has no public parser
from typing import Any

from numpy.random import Generator

MOST_CHARACTERS = 1000
_MOST_STEPS = 10 * MOST_CHARACTERS  # nested repetitions of nothing yield no character
_PLAIN = string.ascii_letters + string.digits
_CATEGORIES = {
    "CATEGORY_DIGIT": string.digits,
    "CATEGORY_NOT_DIGIT": string.ascii_letters,
    "CATEGORY_WORD": _PLAIN,
    "CATEGORY_NOT_WORD": "-",
    "CATEGORY_SPACE": " ",
    "CATEGORY_NOT_SPACE": _PLAIN,
}
_UNSUPPORTED = 'cannot draw text for its "pattern"; use plain classes such as [A-Z], or list values in an "enum"'


class TextSampler:
    """Draws matches of a pattern. spread: the most repetitions beyond the least. Raises ValueError."""

    def __init__(self, pattern: str, spread: int, random: Generator) -> None:
        try:
            with warnings.catch_warnings(action="error"):  # Python only warns of [[:alpha:]], and misreads it
                self._parsed = _parser.parse(pattern)
        except re.error, Warning, RecursionError:
            raise ValueError(_UNSUPPORTED) from None
        self._spread = spread
        self._random = random

    def draw(self) -> str:
        """Return a match, or "" if it has become too long."""
        pieces = []
        for piece in self._expand(self._parsed):
            pieces.append(piece)
            if len(pieces) > _MOST_STEPS:
                return ""
        return "".join(pieces)

    def _expand(self, nodes: Any) -> Iterator[str]:
        yield ""  # counts as a step
        for operation, argument in nodes:
            match operation.name:
                case "LITERAL":
                    yield chr(argument)
                case "ANY":
                    yield self._choose(_PLAIN)
                case "NOT_LITERAL":
                    yield self._choose(_PLAIN.replace(chr(argument), ""))
                case "IN":
                    yield self._choose(_list_members(argument))
                case "BRANCH":
                    yield from self._expand(self._choose(argument[1]))
                case "SUBPATTERN":
                    yield from self._expand(argument[-1])
                case "MAX_REPEAT" | "MIN_REPEAT":
                    least, most, repeated = argument
                    for _ in range(self._choose(range(least, min(most, least + self._spread) + 1))):
                        yield from self._expand(repeated)
                case "AT":
                    pass
                case _:
                    raise ValueError(_UNSUPPORTED)

    def _choose(self, options: Any) -> Any:
        if not options:
            raise ValueError(_UNSUPPORTED)
        return options[int(self._random.random() * len(options))]


def _list_members(items: Any) -> str:
    """Return some characters of a class such as [A-F0-9] or [^,]."""
    members = ""
    for operation, argument in items:
        if operation.name == "LITERAL":
            members += chr(argument)
        elif operation.name == "RANGE":
            members += "".join(map(chr, range(argument[0], argument[1] + 1)[:128]))
        elif operation.name == "CATEGORY":
            members += _CATEGORIES[argument.name]
    if items[0][0].name == "NEGATE":
        return "".join(each for each in f"{_PLAIN}-" if each not in members)
    return members
