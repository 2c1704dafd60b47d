"""How long tests wait for what must happen. On a slow or busy machine, TIMEOUT_SCALE=3 triples these timeouts.

The shared wait helpers apply SCALE, so their callers do not. A caller passes `scaled=False` if its timeout is a
deadline that the product promises.
"""

from __future__ import annotations

import math
import os
import time
from collections.abc import Callable

SCALE = float(os.environ.get("TIMEOUT_SCALE", "1"))
PATIENCE_SECONDS = 60.0  # only reached after a failure


def wait_until[T](
    condition: Callable[[], T], seconds: float = PATIENCE_SECONDS, pause: float = 0.005, *, scaled: bool = True
) -> T:
    """Return what `condition` returns, once that is true. Raises AssertionError at the deadline."""
    seconds *= SCALE if scaled else 1
    deadline = time.monotonic() + seconds
    while not (value := condition()):
        assert time.monotonic() < deadline, f"not within {seconds:g} s: {condition}"
        time.sleep(pause)
    return value


def scale(seconds: int) -> int:
    """Return a scaled timeout in whole seconds, also for a limit that a test sets in the product and must meet."""
    return math.ceil(seconds * SCALE)
