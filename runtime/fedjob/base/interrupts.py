"""Ctrl-C that takes effect even where Python ignores exceptions.

Python raises KeyboardInterrupt in whatever code the main thread is running. If that is a fork hook, a finalizer or a
weak reference's callback, Python prints the exception and continues. So the handler also records the interrupt, and
the code that waits for a job raises it again.
"""

from __future__ import annotations

import signal
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass


@dataclass
class _State:
    """was_ignored: Python has reported the exception as unraisable, and nothing has raised it again."""

    is_watched: bool = False
    is_deferred: bool = False
    is_pending: bool = False
    was_ignored: bool = False


_state = _State()


@contextmanager
def watched() -> Iterator[None]:
    """Record interrupts within the block, and raise at its end one that Python has ignored.

    A program's own handler of SIGINT stays in force. Other threads than the main one get no signals.
    """
    if not _is_main_thread() or _state.is_watched:
        yield
        return
    previous_hook = sys.unraisablehook
    has_default_handler = signal.getsignal(signal.SIGINT) is signal.default_int_handler

    def note_ignored(unraisable: sys.UnraisableHookArgs) -> None:
        if issubclass(unraisable.exc_type, KeyboardInterrupt):
            _state.is_pending = True
            _state.was_ignored = True
        else:
            previous_hook(unraisable)

    try:
        _state.is_watched = True
        sys.unraisablehook = note_ignored
        if has_default_handler:
            signal.signal(signal.SIGINT, interrupt)
        yield
        if _state.was_ignored:
            raise KeyboardInterrupt
    finally:
        if has_default_handler:
            signal.signal(signal.SIGINT, signal.default_int_handler)
        sys.unraisablehook = previous_hook
        _state.is_watched = False
        _state.is_pending = False
        _state.was_ignored = False


def interrupt(*_: object) -> None:
    """Handle a signal as Ctrl-C."""
    _state.is_pending = _state.is_watched
    if not _state.is_deferred:
        raise KeyboardInterrupt


def raise_if_pending() -> None:
    """Raise KeyboardInterrupt if there has been one within `watched`. Call it only where that one should have ended."""
    if _state.is_pending and _is_main_thread():
        _state.was_ignored = False
        raise KeyboardInterrupt


@contextmanager
def deferred() -> Iterator[None]:
    """Raise an interrupt only after a short block, such as one that starts a process and stores its handle."""
    if not _is_main_thread():
        yield
        return
    _state.is_deferred = _state.is_watched
    try:
        yield
    finally:
        _state.is_deferred = False
    raise_if_pending()


def _is_main_thread() -> bool:
    return threading.current_thread() is threading.main_thread()
