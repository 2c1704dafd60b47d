"""The start of each `fit` of a Keras model, after its callbacks have loaded whatever they load."""

from __future__ import annotations

import functools
import sys
import threading
import weakref
from typing import Any

_watches: set[weakref.ref[Any]] = set()
_registration = threading.Lock()


def loaded() -> Any:
    """Return Keras if the script has imported version 3 or later, else None."""
    keras = sys.modules.get("keras")
    return keras if hasattr(keras, "Variable") else None


def watch_fits(watch: Any) -> None:
    """Call `watch.note_fit(variables)` before the first step of each `fit`, until the watch is freed."""
    if (keras := loaded()) is not None:
        with _registration:
            _wrap(keras.callbacks.CallbackList)
        _watches.add(weakref.ref(watch, _watches.discard))


@functools.cache
def _wrap(callback_list: Any) -> None:
    """Wrap the method for good, since Keras has no global hooks."""
    begin = callback_list.on_train_begin

    @functools.wraps(begin)
    def on_train_begin(callbacks: Any, *args: Any, **options: Any) -> None:
        begin(callbacks, *args, **options)
        variables = getattr(getattr(callbacks, "model", None), "trainable_variables", ())
        for reference in _watches.copy():
            if (watch := reference()) is not None:
                watch.note_fit(variables)

    callback_list.on_train_begin = on_train_begin
