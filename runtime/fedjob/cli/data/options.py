"""The options that describe a table's file: those of `fedjob.read_table`, spelled for a command line."""

from __future__ import annotations

import re
import shlex
from pathlib import Path
from typing import Annotated

import typer

_PANEL = "If a file is not read correctly"
_ARGUMENT = re.compile(
    r"\b(decimal|separator|encoding|missing|sheet|header_line|skip_lines|all_rows|max_bytes)=(True|\[[^\]]*\]|\d+|\"[.,]\")?"
)


def _declare(metavar: str, description: str) -> object:
    return typer.Option(metavar=metavar, help=description, rich_help_panel=_PANEL, show_default=False)


Decimal = Annotated[str | None, _declare("MARK", "Decimal mark of ambiguous numbers: `.` or `,`.")]
Separator = Annotated[str | None, _declare("CHARACTER", "Character between cells; `\\t` for a tab.")]
Encoding = Annotated[str | None, _declare("NAME", "Character encoding of a CSV file, such as cp1250. Default: UTF-8.")]
Encodings = Annotated[
    list[str] | None,
    _declare(
        "[FILE=]NAME", "Character encoding of all CSV files or of one, such as cp1250. Repeatable. Default: UTF-8."
    ),
]
Missing = Annotated[list[str] | None, _declare("MARKER", "Another marker for missing values. Repeatable.")]
NotMissing = Annotated[list[str] | None, _declare("MARKER", "A default marker that is a value in text. Repeatable.")]
Sheet = Annotated[str | None, _declare("NAME", "Sheet of a workbook.")]
HeaderLine = Annotated[int | None, _declare("N", "Line of the header, from 1.")]
SkipLines = Annotated[list[int] | None, _declare("N", "Line to leave out; -1 is the last row. Repeatable.")]
MaxBytes = Annotated[int | None, _declare("N", "Size limit of the unpacked file. Default: 2 GiB.")]
AllRows = Annotated[
    bool, typer.Option("--all-rows", help="Treat rows that look like totals or notes as data.", rich_help_panel=_PANEL)
]


def respell_arguments(message: str, one_of_several: Path | None) -> str:
    """Return a message of the reader with options in place of arguments: `--skip-lines 6` for `skip_lines=[6]`.

    one_of_several: the file that the message is about, if the command reads others too.
    """

    def respell(argument: re.Match[str]) -> str:
        option = "--" + argument[1].replace("_", "-")
        value = (argument[2] or "").strip("[]")
        if option == "--encoding" and one_of_several:
            value = shlex.quote(f"{one_of_several}=NAME")
        return option if value in ("", "True", "...") else f"{option} {value}"

    return _ARGUMENT.sub(respell, message)
