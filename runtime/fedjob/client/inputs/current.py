"""The record to which the hooks on libraries add what the calling script does."""

from __future__ import annotations

import functools
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

from .usage import Usage

_of_process: Usage | None = None
_of_simulated_site: ContextVar[Usage | None] = ContextVar("usage", default=None)


def begin_for_process() -> None:
    """Give all threads of this process one record."""
    global _of_process
    _of_process = _of_process or Usage()


def begin_for_thread() -> None:
    """Give the calling thread a new record of its own."""
    _of_simulated_site.set(Usage())


def find_usage() -> Usage | None:
    """Return the record of the calling script; None outside a job."""
    return _of_simulated_site.get() or _of_process


def note_after(method: Callable[..., Any], note: Callable[[Usage, Any, Any], None]) -> Callable[..., Any]:
    """Return a method that also calls `note` with the record, the instance and the result."""

    @functools.wraps(method)
    def hooked(self: Any, /, *arguments: Any, **options: Any) -> Any:
        result = method(self, *arguments, **options)
        if (usage := find_usage()) is not None:
            note(usage, self, result)
        return result

    return hooked
