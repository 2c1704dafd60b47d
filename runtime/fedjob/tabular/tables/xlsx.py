"""Checks of an .xlsx file that must precede its parser.

The parser allocates the whole rectangle of a sheet's cells, and ends the process if that fails. It also returns an
empty cell or 0 for a formula that was never calculated, and an empty cell for an error such as #DIV/0!.
"""

from __future__ import annotations

import posixpath
import re
import zipfile
from collections.abc import Iterator
from string import ascii_uppercase
from typing import IO
from xml.etree import ElementTree

from .options import Options

_WORKBOOK = "xl/workbook.xml"
_BYTES_PER_CELL = 64  # in memory
_SHARE_OF_LIMIT = 0.25  # in memory, a sheet takes several times the size of its XML
_PREFIX = r"(?:\w+:)?"  # of a namespace
_CELL = rf'<{_PREFIX}c\b[^<>]*?\br="([A-Z]{{1,3}})(\d+)"'
_FORMULA = rf"\s*<{_PREFIX}f\b[^<>]*(?:/>|>[^<]*</{_PREFIX}f>)\s*"
_FILLED_CELL = re.compile(rf"{_CELL}[^<>]*(?<!/)>(?!\s*</)")
_WITHOUT_RESULT = re.compile(rf'{_CELL}(?![^<>]*\bt="str")[^<>]*>{_FORMULA}(?:<{_PREFIX}v ?/>|<v></v>)?\s*</')
_WITH_ZERO = re.compile(rf"{_CELL}[^<>]*>{_FORMULA}<{_PREFIX}v>0<")
_ERROR = re.compile(rf'{_CELL}[^<>]*\bt="e"[^<>]*>(?:{_FORMULA})?\s*<{_PREFIX}v>([^<]*)<')
UNCALCULATED = "#UNCALCULATED"  # stands for a formula without a saved result


class Package:
    """The zip archive of a workbook. Raises ValueError if it is none or too large, and BadZipFile if damaged."""

    def __init__(self, file: IO[bytes], options: Options) -> None:
        self._archive, self._options = zipfile.ZipFile(file), options
        if _WORKBOOK not in self._archive.namelist():
            raise ValueError("the file is a zip archive, but not an .xlsx workbook; unpack it, or save it as .xlsx")
        unpacked = sum(part.file_size for part in self._archive.infolist())
        options.check_size(unpacked, "the unpacked workbook", options.max_bytes * _SHARE_OF_LIMIT)
        self._workbook = ElementTree.fromstring(self._archive.read(_WORKBOOK))
        # Libraries that cannot calculate store 0 for each formula, and ask Excel to calculate on opening.
        self._is_uncalculated = self._workbook.find("{*}calcPr[@fullCalcOnLoad='1']") is not None

    def inspect(self, sheet: str) -> dict[tuple[int, int], str]:
        """Return the text of a sheet's error cells by row and column, from 0. Raises ValueError if it is too large."""
        height = width = 0
        errors: dict[tuple[int, int], str] = {}
        for piece in self._read_pieces(sheet):
            if filled := _FILLED_CELL.findall(piece):
                letters, rows = zip(*filled, strict=True)
                height = max(height, *map(int, set(rows)))
                width = max(width, *map(_count_columns, set(letters)))
            if 't="e"' in piece:
                errors |= {_locate(found): found[3] for found in _ERROR.finditer(piece)}
            if "f>" in piece:
                errors |= {_locate(found): UNCALCULATED for found in _WITHOUT_RESULT.finditer(piece)}
            if "f>" in piece and self._is_uncalculated:
                errors |= {_locate(found): UNCALCULATED for found in _WITH_ZERO.finditer(piece)}
        extent = f"the sheet, whose cells reach row {height:,} and column {width:,},"
        self._options.check_size(height * width * _BYTES_PER_CELL, extent)
        return errors

    def find_totals(self, sheet: str) -> list[int]:
        """Return the numbers of the rows that the sheet's Excel tables declare as their Total Row."""
        rows = []
        for part in self._list_related(self._find_part(sheet), "table").values():
            table = ElementTree.fromstring(self._archive.read(part))
            if table.get("totalsRowCount") == "1":
                rows.append(int(table.attrib["ref"].rpartition(":")[2].lstrip(ascii_uppercase)))
        return rows

    def _read_pieces(self, sheet: str) -> Iterator[str]:
        """Yield a sheet's XML in pieces that end with a row."""
        rest = b""
        with self._archive.open(self._find_part(sheet)) as part:
            while block := part.read(max(2**22, len(rest))):
                piece, _, rest = (rest + block).rpartition(b"row>")
                yield piece.decode("latin-1")  # only its ASCII matters
        yield rest.decode("latin-1")

    def _find_part(self, sheet: str) -> str:
        entries = {entry.get("name"): entry for entry in self._workbook.iterfind(".//{*}sheet")}
        attributes = {key.rpartition("}")[2]: value for key, value in entries[sheet].attrib.items()}
        return self._list_related(_WORKBOOK, "worksheet")[attributes["id"]]

    def _list_related(self, part: str, kind: str) -> dict[str, str]:
        """Return the paths of the parts of one kind that a part refers to, by the ID of the relationship."""
        directory, name = posixpath.split(part)
        if (listing := f"{directory}/_rels/{name}.rels") not in self._archive.namelist():
            return {}
        paths = {}
        for relationship in ElementTree.fromstring(self._archive.read(listing)):
            if relationship.attrib["Type"].endswith(f"/{kind}"):
                path = posixpath.normpath(posixpath.join(directory, relationship.attrib["Target"]))
                paths[relationship.attrib["Id"]] = path.lstrip("/")
        return paths


def _locate(cell: re.Match[str]) -> tuple[int, int]:
    return int(cell[2]) - 1, _count_columns(cell[1]) - 1


def _count_columns(letters: str) -> int:
    """Return the number of a column, such as 28 for AB."""
    number = 0
    for letter in letters:
        number = 26 * number + ord(letter) - ord("A") + 1
    return number
