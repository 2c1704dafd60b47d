"""Imports without garbage collection, which would take a fifth of their time and find next to nothing."""

from __future__ import annotations

import contextlib
import gc
import sys
from collections.abc import Iterator


@contextlib.contextmanager
def gc_paused(*, freeze: bool = False) -> Iterator[None]:
    """Pause the garbage collector for a block that imports modules and waits for nothing.

    freeze: hide all objects from later collections, those at exit included. Only for fedjob's own processes.
    """
    if not gc.isenabled():
        yield
        return
    modules = len(sys.modules)
    gc.disable()
    try:
        yield
    finally:
        if freeze:
            gc.freeze()
        elif len(sys.modules) > modules and not gc.get_freeze_count():
            gc.freeze()
            gc.unfreeze()  # into the oldest generation, without the two passes that would take the new objects there
        gc.enable()
