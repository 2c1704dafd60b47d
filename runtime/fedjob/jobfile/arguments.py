"""The arguments `rounds` and `set` of the Python API, as overrides of a job file."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from ..model import values
from .overrides import Override


def read_overrides(fields: Mapping[str, Any] | None, rounds: int | None = None) -> list[Override]:
    """Return the overrides of fields with Python values, also numbers of numpy. Raises TypeError for other objects."""
    if fields and not hasattr(fields, "keys"):
        raise TypeError(f"set is {fields!r}, expected a dict such as {{'trainer.env.LR': 0.05}}")
    changed = {**(fields or {}), **({} if rounds is None else {"workflow.rounds": rounds})}
    return [Override(field, json.dumps(value), "set") for field, value in values.notes(changed, "set").items()]
