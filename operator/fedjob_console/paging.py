"""One page of a long list.  PURE"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from urllib.parse import urlencode

from fedjob.api.limits import CONSOLE_ROWS

_MOST_SEARCH_CHARACTERS = 200


@dataclass(frozen=True)
class Page[Item]:
    """first: position of the first item, from 1. total: items of all pages. previous, following: links, or ""."""

    items: Sequence[Item]
    first: int
    total: int
    previous: str
    following: str


def read_search(query: Mapping[str, str]) -> str:
    """Return the text in a page's search box."""
    return query.get("search", "")[:_MOST_SEARCH_CHARACTERS].strip()


def select_page[Item](items: Sequence[Item], query: Mapping[str, str], parameter: str = "page") -> Page[Item]:
    """Return the page whose number a parameter has, or the nearest one."""
    size = CONSOLE_ROWS.value
    last = max(math.ceil(len(items) / size), 1)
    given = query.get(parameter, "")[:9]
    number = min(max(int(given), 1), last) if given.isdecimal() else 1

    def link(to: int) -> str:
        search = read_search(query)
        return f"?{urlencode({parameter: to, **({'search': search} if search else {})})}" if 1 <= to <= last else ""

    start = (number - 1) * size
    return Page(items[start : start + size], start + 1, len(items), link(number - 1), link(number + 1))
