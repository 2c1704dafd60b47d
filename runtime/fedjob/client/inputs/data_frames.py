"""Hooks on pandas that record the columns of a DataFrame when a script turns it into an array.

`fedjob.read_table` installs them, and only in a job. They change no result. A subclass of DataFrame would not do,
because `get_dummies` and most libraries return plain ones.
"""

from __future__ import annotations

import functools
import sys
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

from .columns import ColumnUse

_use: ContextVar[ColumnUse | None] = ContextVar("column_use", default=None)  # simulated sites share a process


def watch(table: Any) -> None:
    """Record from now on how the calling thread uses its tables. table: one that it has just read."""
    _install_hooks()
    use = _use.get() or ColumnUse()
    use.read.update(table.columns)
    _use.set(use)


def find_use() -> ColumnUse | None:
    """Return what the calling thread has done with its tables; None if it has read none."""
    return _use.get()


@functools.cache
def _install_hooks() -> None:
    data_frame = sys.modules["pandas"].DataFrame
    data_frame.values = property(_hook(data_frame.values.fget, _note_array), doc=data_frame.values.__doc__)
    for name in ("to_numpy", "__array__"):
        setattr(data_frame, name, _hook(getattr(data_frame, name), _note_array))
    for name in ("dot", "__matmul__"):
        setattr(data_frame, name, _hook(getattr(data_frame, name), _note_product))
    data_frame.__getitem__ = _hook(data_frame.__getitem__, _note_column)


def _hook(method: Callable[..., Any], note: Callable[..., None]) -> Callable[..., Any]:
    @functools.wraps(method)
    def hooked(table: Any, *arguments: Any, **options: Any) -> Any:
        use = _use.get()
        if use is not None and not _is_called_by_pandas():
            note(use, table, *arguments)
        return method(table, *arguments, **options)

    return hooked


def _is_called_by_pandas() -> bool:
    """Return whether pandas itself has called a hook. It keeps the names of the columns."""
    caller = sys._getframe(1).f_back
    return caller is not None and str(caller.f_globals.get("__name__")).startswith("pandas.")


def _note_array(use: ColumnUse, table: Any, *_: Any) -> None:
    names = tuple(table.columns.tolist())
    if use.is_known(names) or not all(isinstance(name, str) for name in names):
        return
    kinds = [dtype.kind for dtype in table.dtypes]
    is_mask = set(kinds) == {"b"} and use.read.issuperset(names)  # as from isna()
    if sum(kind in "biuf" for kind in kinds) > 1 and not is_mask:
        use.note_array(names)


def _note_product(use: ColumnUse, table: Any, other: Any = None) -> None:
    if not hasattr(other, "iloc"):  # pandas aligns its own types by name
        _note_array(use, table)


def _note_column(use: ColumnUse, _: Any, key: Any = None) -> None:
    if isinstance(key, str):
        use.note_column(key)
