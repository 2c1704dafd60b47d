"""The results of a search in MLflow. Callers check each one, since servers such as GitLab ignore the filter."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from ...api.limits import TRACKER_SEARCH_PAGES
from ...errors import TransportError


def all_results(search: Callable[..., Any]) -> Iterator[Any]:
    """Yield the results of every page; one may come twice. search: takes `page_token`. Raises TransportError."""
    tokens: list[object] = [None]
    while len(tokens) <= TRACKER_SEARCH_PAGES.value:
        page = search(page_token=tokens[-1])
        yield from page
        if not page.token or page.token in tokens:
            return
        tokens.append(page.token)
    raise TransportError(f"a search returned more than {TRACKER_SEARCH_PAGES.value} pages of results")
