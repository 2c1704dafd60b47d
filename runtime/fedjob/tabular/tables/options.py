"""What the caller says about a table's file, where the reader would otherwise assume it, detect it or fail."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, fields
from numbers import Integral, Real
from typing import Any

from ...base.text.formatting import bytes_text

Marker = str | float
Missing = Marker | Sequence[Marker] | Mapping[str, Marker | Sequence[Marker]]


@dataclass(frozen=True)
class Options:
    """The arguments of `fedjob.read_table` that describe the file. Raises ValueError or TypeError for a wrong one."""

    decimal: str | None = None
    separator: str | None = None
    encoding: str | None = None
    missing: Missing = ()
    not_missing: Sequence[str] = ()
    sheet: str | None = None
    header_line: int | None = None
    skip_lines: Sequence[int] = ()
    all_rows: bool = False
    max_bytes: int = 2 * 2**30

    @classmethod
    def from_arguments(cls, arguments: Mapping[str, Any]) -> Options:
        """Return the options among some arguments, with the default for each that is None."""
        names = (field.name for field in fields(cls))
        return cls(**{name: arguments[name] for name in names if arguments[name] is not None})

    def __post_init__(self) -> None:
        self._check_text_format()
        self._check_layout()
        if not _is_list_of(self.not_missing, str):
            raise TypeError(f'not_missing is {self.not_missing!r}, expected a list such as ["NA"]')
        if not (_is(self.max_bytes, Real) and self.max_bytes > 0):
            raise ValueError(f"max_bytes is {self.max_bytes!r}, expected a positive number")
        self._check_missing_markers()

    def _check_text_format(self) -> None:
        """Check the options that say how the text of a CSV file is written."""
        if self.decimal not in (None, ".", ","):
            raise ValueError(f'decimal is {self.decimal!r}, expected "." or ","')
        if self.separator is not None and (len(self.separator) != 1 or self.separator in '"\r\n'):
            raise ValueError(f'separator is {self.separator!r}, expected one character, such as ";"')
        if self.encoding:
            try:
                "".encode(self.encoding)
            except LookupError, TypeError, ValueError:
                raise ValueError(f'encoding is {self.encoding!r}, expected a name such as "cp1250"') from None

    def _check_layout(self) -> None:
        """Check the options that say where in the file the table is."""
        if self.sheet is not None and not _is(self.sheet, str):
            raise TypeError(f"sheet is {self.sheet!r}, expected the name of a sheet")
        if self.header_line is not None and not (_is(self.header_line, Integral) and self.header_line >= 1):
            raise ValueError(f"header_line is {self.header_line!r}, expected a line number; the first line is 1")
        if not _is_list_of(self.skip_lines, Integral) or 0 in self.skip_lines:
            raise ValueError(
                f"skip_lines is {self.skip_lines!r}, expected a list of line numbers; the first line is 1, the last -1"
            )

    def _check_missing_markers(self) -> None:
        """Check `missing`, which has markers for all columns, or markers by column."""
        lists = self.missing.values() if isinstance(self.missing, Mapping) else [self.missing]
        if not all(_is_list_of(_as_list(markers), str, Real) for markers in lists):
            raise TypeError(f'missing is {self.missing!r}, expected a list such as [-999], or {{"chol": [0]}}')

    def list_markers(self, column: str) -> list[Marker]:
        """Return the markers for missing values that the caller adds to a column."""
        if isinstance(self.missing, Mapping):
            return _as_list(self.missing.get(column, ()))
        return _as_list(self.missing)

    def check_size(self, size: float, what: str, most: float | None = None) -> None:
        """Raise ValueError if `size` bytes exceed the limit, which is `max_bytes` unless `most` is given."""
        limit = self.max_bytes if most is None else most
        if size > limit:
            raise ValueError(
                f"{what} exceeds the size limit of {bytes_text(limit)}; export fewer rows or columns, or "
                "raise max_bytes= if this machine has the memory"
            )


def _as_list(markers: Marker | Sequence[Marker]) -> list[Marker]:
    if isinstance(markers, str) or not isinstance(markers, Iterable):
        return [markers]
    return list(markers)


def _is(value: object, *types: type) -> bool:
    return isinstance(value, types) and not isinstance(value, bool)


def _is_list_of(values: object, *types: type) -> bool:
    return isinstance(values, Iterable) and not isinstance(values, str) and all(_is(each, *types) for each in values)
