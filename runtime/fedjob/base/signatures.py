"""Signatures of the user's functions."""

import inspect
from annotationlib import Format
from collections.abc import Callable
from typing import Any


def signature_of(function: Callable[..., Any]) -> inspect.Signature:
    """Return a function's signature, even if its annotations use names that only a type checker imports."""
    return inspect.signature(function, annotation_format=Format.FORWARDREF)
