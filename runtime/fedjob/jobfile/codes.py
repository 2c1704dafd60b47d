"""Codes of categories, which need no quotes. A code is its text as written: 01 is not 1, nor 250.10 250.1.  PURE"""

from collections.abc import Iterator
from typing import Any

from fedjob.api.v1alpha1.workflows.tabular import CODE_TYPES
from fedjob.jobfile.schema import WORKFLOW, FieldPath, find

_OPTIONS = (*WORKFLOW, "options")


def is_code(path: FieldPath) -> bool:
    """Return whether the value at `path` is a code."""
    is_listed_in_options = path[: len(_OPTIONS)] == _OPTIONS and isinstance(path[-1], int)
    if not is_listed_in_options:  # spares most jobs the time to build the schema
        return False
    return (find(path) or {}).get("type") == CODE_TYPES


def find_parsed_codes(value: Any, path: FieldPath = ()) -> Iterator[FieldPath]:
    """Yield the path of each code that a parser has turned into a number or a boolean. path: of `value`."""
    if isinstance(value, dict | list):
        steps = value if isinstance(value, dict) else range(len(value))
        for step in steps:
            yield from find_parsed_codes(value[step], (*path, step))
    elif isinstance(value, int | float) and is_code(path):
        yield path
