"""What the inputs of a site's model mean: the columns of its tables, and its tokenizer's vocabulary.  PURE

Each result states them in its header, and the server compares the sites. Weights can only be averaged if they agree.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from typing import Any, Final

from blake3 import blake3

from ..api.limits import NAME
from ..base.text.sanitize import one_line
from .description import listed

MOST_TABLES: Final = 8
MOST_UNUSED: Final = 2
"""Columns that a script may slice off the ends of an array, such as an ID and a label."""

_MOST_SOURCES = 32  # the first columns of an array, which tell whether two sites name their columns alike
_MOST_NAME_BYTES = 4096  # of all tables; wider ones are stated by their digests alone
_DIGEST = re.compile(r"[0-9a-f]{16}")


@dataclass(frozen=True)
class Columns:
    """The columns of an array that a script has made of a table.

    digests: one for each run of adjacent columns that could be the model's input. unordered: the digest of all names,
    whatever their order. sources: for its first columns, the digest of the file's column that each comes from, or "".
    names: empty if they are withheld.
    """

    count: int
    digests: tuple[str, ...]
    unordered: str
    sources: tuple[str, ...]
    names: tuple[str, ...] = ()

    def may_equal(self, other: Columns) -> bool:
        """Return whether both arrays can give the model the same input."""
        return not set(self.digests).isdisjoint(other.digests)

    def is_named_like(self, other: Columns) -> bool:
        """Return whether two sites use the same names, so that a difference is not merely one of language."""
        pairs = [pair for pair in zip(self.sources, other.sources, strict=False) if all(pair)]
        agreeing = sum(ours == theirs for ours, theirs in pairs)
        return self.unordered == other.unordered or 2 * agreeing > len(pairs) or self._has_moved_column(other)

    def _has_moved_column(self, other: Columns) -> bool:
        """Return whether both have a column, farther apart than unused columns can explain."""
        shared = [each for each in self.sources if each and self.sources.count(each) == other.sources.count(each) == 1]
        return any(abs(self.sources.index(each) - other.sources.index(each)) >= len(self.digests) for each in shared)


@dataclass(frozen=True)
class Inputs:
    """The inputs of one site. vocabulary: the digest of its tokens and their IDs; "" if it is unknown."""

    tables: tuple[Columns, ...] = ()
    vocabulary: str = ""

    def __bool__(self) -> bool:
        return bool(self.tables or self.vocabulary)

    def to_dict(self) -> dict[str, Any]:
        """Return its fields for a header, without names that would take too much of it."""
        name_bytes = sum(len(name.encode()) for table in self.tables for name in table.names)
        return asdict(self if name_bytes <= _MOST_NAME_BYTES else self.without_names())

    def without_names(self) -> Inputs:
        """Return it with digests only. The name of a one-hot column quotes a value of the data."""
        return replace(self, tables=tuple(replace(table, names=()) for table in self.tables))


def describe_columns(names: Sequence[str], used: int, sources: Sequence[str]) -> Columns:
    """Return the description of an array of which a model reads `used` adjacent columns. sources: see `Columns`."""
    plain = list(map(_normalize, names))
    digests = tuple(digest_texts(plain[start : start + used]) for start in range(len(names) - used + 1))
    origins = tuple(source and digest_texts([_normalize(source)]) for source in sources[:_MOST_SOURCES])
    shown = tuple(one_line(name, NAME.value) for name in names)
    return Columns(len(names), digests, digest_texts(sorted(plain)), origins, shown)


def _normalize(name: str) -> str:
    return "".join(name.casefold().replace("_", " ").split())


def digest_texts(texts: Sequence[str]) -> str:
    """Return a digest of some texts and their order."""
    return blake3(ascii(list(texts)).encode()).hexdigest(length=8)


def read_inputs(data: Mapping[str, Any]) -> Inputs:
    """Parse what `to_dict` returns. Raises ValueError, TypeError, KeyError or AttributeError."""
    tables = tuple(map(_read_columns, data.get("tables", ())[:MOST_TABLES]))
    vocabulary = data.get("vocabulary", "")
    return Inputs(tables, vocabulary and _read_digest(vocabulary))


def _read_columns(data: Mapping[str, Any]) -> Columns:
    digests = tuple(map(_read_digest, data["digests"][: MOST_UNUSED + 1]))
    names = tuple(one_line(name, NAME.value) for name in data["names"])
    if type(data["count"]) is not int or len(names) not in (0, data["count"]):
        raise ValueError("inputs: expected a number of columns, and as many names or none")
    sources = tuple(each and _read_digest(each) for each in data["sources"][:_MOST_SOURCES])
    return Columns(data["count"], digests, _read_digest(data["unordered"]), sources, names)


def _read_digest(text: str) -> str:
    if not _DIGEST.fullmatch(text):
        raise ValueError("inputs: expected a digest")
    return text


def explain_difference(site: str, own: Inputs, other_site: str, other: Inputs) -> str:
    """Return how the inputs of two sites differ; "" unless they provably do."""
    if own.vocabulary and other.vocabulary and own.vocabulary != other.vocabulary:
        return f"the tokenizers of {site} and {other_site} have different tokens or token IDs"
    for ours in _list_unmatched(own, other):
        for theirs in _list_unmatched(other, own):
            # Arrays of different widths cannot both be the input of the same weights, so the script selects from them.
            if ours.count == theirs.count and ours.is_named_like(theirs):
                return _explain_columns(site, ours, other_site, theirs)
    return ""


def _list_unmatched(own: Inputs, other: Inputs) -> list[Columns]:
    return [table for table in own.tables if not any(map(table.may_equal, other.tables))]


def _explain_columns(site: str, ours: Columns, other_site: str, theirs: Columns) -> str:
    pairs = [pair for pair in zip(ours.names, theirs.names, strict=False) if pair[0] != pair[1]]
    if not pairs:
        return f"{site} and {other_site} give the model other columns, or in another order; their logs list them"
    here, there = zip(*pairs, strict=True)
    return f"{site} gives the model the columns {listed(here)} where {other_site} gives it {listed(there)}"
