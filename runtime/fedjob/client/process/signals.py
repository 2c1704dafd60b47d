"""`SIGTERM` when the training script runs as PID 1 of its container.

Without a handler, the kernel drops `SIGTERM` for PID 1: the pod lingers until its grace period ends, and
the job waits for it.
"""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Callable
from types import FrameType

_before_fork = threading.local()
before_sigterm: list[Callable[[], None]] = []  # called by the handler; none may wait or raise


def handle_sigterm_as_pid1() -> None:
    """Exit with code 143 on `SIGTERM`, like any other process, if this is PID 1 and the script has set no handler.

    Forked children, such as a data loader's workers, keep the default action.
    """
    main = threading.current_thread() is threading.main_thread()  # only this thread may set a handler
    if main and os.getpid() == 1 and signal.getsignal(signal.SIGTERM) is signal.SIG_DFL:
        signal.signal(signal.SIGTERM, _end)
        # Python drops signals that reach a child before its first statement, so they are blocked until the child
        # has reset the handler.
        os.register_at_fork(before=_hold_back, after_in_parent=_let_through, after_in_child=_be_as_elsewhere)


def _end(number: int, _: FrameType | None) -> None:
    """Exit at once, without a farewell to the server: the sender of the signal knows what comes next."""
    for call in before_sigterm:
        call()
    os._exit(128 + number)


def _hold_back() -> None:
    _before_fork.mask = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})


def _let_through() -> None:
    signal.pthread_sigmask(signal.SIG_SETMASK, _before_fork.mask)


def _be_as_elsewhere() -> None:
    if signal.getsignal(signal.SIGTERM) is _end:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
    _let_through()
