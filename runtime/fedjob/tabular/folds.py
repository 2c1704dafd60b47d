"""Folds for cross-validation, by a hash of each person's ID.  PURE"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Set
from decimal import Decimal
from numbers import Integral, Real
from typing import Any, Final
from uuid import UUID

import numpy as np
from numpy.typing import NDArray

_EXACT: Final = 2**53  # float64 has every integer below this


def assign_folds(ids: Any, count: Any, seed: Any) -> NDArray[np.int64]:
    """Return the fold of each row. `fedjob.fold` documents the arguments."""
    for name, value, least in (("k", count, 2), ("seed", seed, 0)):
        if isinstance(value, bool) or not isinstance(value, Integral) or int(value) < least:
            raise ValueError(f"fold(): {name} is {value!r}, expected a whole number of at least {least}")
    names = name_ids(ids, "fold(): ids")
    folds = {name: _hash_id(name, int(seed)) % int(count) for name in set(names)}
    return np.array([folds[name] for name in names], np.int64)


def name_ids(ids: Any, what: str) -> list[str]:
    """Return each ID as text, so that 17, 17.0 and "17" are one person. No error quotes an ID."""
    if isinstance(ids, str | bytes | Mapping | Set) or not hasattr(ids, "__len__") or getattr(ids, "ndim", 1) != 1:
        raise TypeError(f"{what} is a {type(ids).__name__}, expected one column with an ID for each row")
    listed = next((getattr(ids, to) for to in ("to_pylist", "to_list", "tolist") if hasattr(ids, to)), None)
    names = [_name_id(value) for value in (listed() if listed else ids)]
    if "" in names:
        expected = "text or a whole number; drop rows without an ID, and read long IDs as text"
        raise ValueError(f"{what}: row {names.index('')} has no usable ID, expected {expected}")
    return names


def _name_id(value: Any) -> str:
    """Return an ID as text; "" if it is missing, or may have been rounded."""
    if isinstance(value, bytes):
        value = value.decode(errors="surrogateescape")
    if isinstance(value, str | UUID):
        return str(value).strip()
    if isinstance(value, Integral):
        return str(int(value))
    if isinstance(value, Decimal):
        return str(int(value)) if value.is_finite() and value == int(value) else ""
    if isinstance(value, Real) and float(value).is_integer() and abs(float(value)) < _EXACT:
        return str(int(float(value)))
    return ""


def _hash_id(name: str, seed: int) -> int:
    digest = hashlib.sha256(f"{seed}/{name}".encode(errors="surrogatepass")).digest()
    return int.from_bytes(digest[:8], "big")
