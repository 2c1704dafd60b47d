"""Hooks on pandas that record the columns of a DataFrame, or of one of its rows, when a script turns it into an array.

They change no result. A subclass of DataFrame would not do, because `get_dummies` and most libraries return plain ones.
"""

from __future__ import annotations

import functools
import re
import sys
from collections.abc import Callable, Iterable, Iterator
from numbers import Integral
from types import CodeType, FrameType
from typing import Any

from .current import find_usage, note_after
from .usage import MOST_RECORDS, SORTS, Names, Usage

_MOST_TEXTS = 10_000  # in a collection that may list features
_KEEP_NAMES = ("pandas.", "fedjob.")  # packages whose arrays get their names back
_NUMBER = re.compile(r"[-+]?[\d.]+(e[-+]?\d+)?")


def hook_pandas(pandas: Any) -> None:
    """Record the headers of files, and what a script does with its tables."""
    reader = pandas.io.parsers.TextFileReader  # of CSV files and workbooks
    reader.read = note_after(reader.read, _note_file)

    table = pandas.DataFrame
    _hook_conversions(table, ("to_numpy", "__array__"), _note_array)
    _hook_conversions(pandas.Series, ("to_numpy", "__array__", "tolist", "to_list"), _note_row)
    for name in ("dot", "__matmul__"):
        setattr(table, name, _hook(getattr(table, name), _note_product))
    table.__getitem__ = _hook(table.__getitem__, _note_column)
    table.__iter__ = _hook(table.__iter__, _note_header)
    columns = vars(table)["columns"]
    table.columns = property(_hook(columns.__get__, _note_header), columns.__set__, doc=columns.__doc__)


def _hook_conversions(kind: Any, methods: Iterable[str], note: Callable[..., None]) -> None:
    kind.values = property(_hook(kind.values.fget, note), doc=kind.values.__doc__)
    for name in methods:
        setattr(kind, name, _hook(getattr(kind, name), note))


def _hook(method: Callable[..., Any], note: Callable[..., None]) -> Callable[..., Any]:
    """Return a method that first calls `note` with the record, the calling frame, and the arguments."""

    @functools.wraps(method)
    def hooked(self: Any, /, *arguments: Any, **options: Any) -> Any:
        usage = find_usage()
        caller = sys._getframe().f_back if usage is not None else None
        if caller is not None and not _is_in(caller, _KEEP_NAMES):
            note(usage, caller, self, *arguments)
        return method(self, *arguments, **options)

    return hooked


def _is_in(frame: FrameType, packages: tuple[str, ...]) -> bool:
    return str(frame.f_globals.get("__name__")).startswith(packages)


def _note_file(usage: Usage, _: Any, table: Any) -> None:
    usage.read.update(table.columns)


def _note_array(usage: Usage, _: FrameType, table: Any, *__: Any) -> None:
    names = tuple(table.columns.tolist())
    if usage.has_array(names) or not _are_features(usage, names):
        return
    if len(table) and table.index[0] in table.columns:  # as in a matrix of correlations or confusions
        return
    kinds = [dtype.kind for dtype in table.dtypes]
    is_mask = set(kinds) == {"b"} and usage.read.issuperset(names)  # as from isna()
    if sum(kind in "biuf" for kind in kinds) > 1 and not is_mask:
        usage.indicators.update(name for name, kind in zip(names, kinds, strict=True) if kind == "b")
        usage.note_array(names)


def _note_row(usage: Usage, _: FrameType, series: Any, *__: Any) -> None:
    """Record a series that is a row. Its name is its label, whereas a column or a summary has another name or none."""
    label, index = series.name, series.index
    if not isinstance(label, Integral | str) or not len(index) or not isinstance(index[0], str):
        return
    is_from_file = label not in usage.read and index[0] in usage.read
    is_from_code = isinstance(label, Integral) and not usage.read
    if is_from_file or is_from_code:
        names = tuple(index.tolist())
        if not usage.has_array(names) and _are_features(usage, names):
            usage.note_array(names)


def _are_features(usage: Usage, names: Names) -> bool:
    """Return whether columns have names. If a file lacks a header, pandas takes its first record for one."""
    are_texts = all(isinstance(name, str) for name in names)
    return are_texts and len(names) > 1 and not any(_NUMBER.fullmatch(name) for name in names if name in usage.read)


def _note_product(usage: Usage, caller: FrameType, table: Any, other: Any = None) -> None:
    if not hasattr(other, "iloc"):  # pandas aligns its own types by name
        _note_array(usage, caller, table)


def _note_column(usage: Usage, _: FrameType, __: Any, key: Any = None) -> None:
    if isinstance(key, str):
        usage.note_column(key)


def _note_header(usage: Usage, caller: FrameType, table: Any) -> None:
    """Record that the script reads a header, in which it may look up the positions of its features."""
    if len(usage.headers) > MOST_RECORDS or _is_in(caller, ("sklearn.",)):
        return
    code = caller.f_code
    last_columns, last_code = usage.last_header
    if table.columns is last_columns and code is last_code:  # as in a loop over thousands of columns
        return
    usage.last_header = (table.columns, code)
    names = tuple(table.columns.tolist())
    if (names, code) not in usage.header_readers:
        usage.header_readers.add((names, code))
        variables = [value for value in caller.f_globals.copy().values() if not _repeats(value, names)]
        texts = set(_list_texts([*code.co_consts, *variables]))
        if not {"sorted", "argsort"}.isdisjoint(code.co_names):
            texts.add(SORTS)
        usage.headers[names] = texts | usage.headers.get(names, set())


def _repeats(value: Any, names: Names) -> bool:
    """Return whether a value is a list that has these columns in the same order, as a copy of the header does."""
    if type(value) is not list or len(value) > _MOST_TEXTS:
        return False
    known = set(names)
    return tuple(each for each in value if type(each) is str and each in known) == names


def _list_texts(values: Iterable[Any]) -> Iterator[str]:
    """Yield the texts among some constants or variables, and those directly in their collections and functions."""
    for value in values:
        if type(value) is str:
            yield value
        elif type(value) is CodeType:
            yield from _list_texts(value.co_consts)
        elif type(value) in (list, tuple, frozenset, dict) and len(value) <= _MOST_TEXTS:
            yield from (each for each in tuple(value) if type(each) is str)
