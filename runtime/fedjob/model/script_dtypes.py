"""The dtypes in which a script trains, which a job that starts from a checkpoint adopts.  PURE

A site lists a dtype for each kind of tensor, which is a name without its numbers, and for the names that differ from
their kind. The list therefore does not grow with the number of layers.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

DTYPES = "dtypes"  # in the meta of an offer: the server asks for the list; in that of its result: the list
UNMATCHED = "unmatched"  # beside the list: the patterns of `exchange.include` that match none of the script's tensors
ADOPTED = ("F16", "BF16", "F32")


def abbreviate(dtypes: Mapping[str, str]) -> dict[str, str]:
    """Return the list for these tensors. dtypes: name -> safetensors code."""
    floats = {name: dtype for name, dtype in dtypes.items() if dtype in ADOPTED}
    kinds = {_kind_of(name): dtype for name, dtype in floats.items()}
    return kinds | {name: dtype for name, dtype in floats.items() if kinds[_kind_of(name)] != dtype}


def look_up(listed: object, name: str) -> str:
    """Return the dtype of a tensor in what a site has sent as its list; "" if that has no valid one."""
    if not isinstance(listed, Mapping):
        return ""
    dtype = listed.get(name, listed.get(_kind_of(name)))
    return str(dtype) if dtype in ADOPTED else ""


def _kind_of(name: str) -> str:
    return re.sub(r"\d+", "*", name)
