"""The tables that a workflow has published, as text."""

from dataclasses import dataclass

from fedjob.api.limits import REPORT_ROWS
from fedjob.base.text.formatting import count_text, metric_text, plural
from fedjob.telemetry.records import Table


@dataclass(frozen=True)
class TextRow:
    """A row of formatted cells. is_indented: it belongs to a heading above it."""

    label: str
    cells: tuple[str, ...]
    is_indented: bool = False

    @property
    def indented_label(self) -> str:
        """The label for a terminal."""
        return f"  {self.label}" if self.is_indented else self.label


@dataclass(frozen=True)
class TextTable:
    """A table with named rows, ready for any view. notes: sentences below it."""

    title: str
    columns: tuple[str, ...]
    rows: tuple[TextRow, ...]
    notes: tuple[str, ...]


def format_table(table: Table) -> TextTable:
    """Return as much of a table with named rows as a report shows."""
    columns = cells(table, REPORT_ROWS.value)
    rows = tuple(map(TextRow, table.rows, zip(*columns.values(), strict=True), strict=False))
    notes = [table.note] if table.note else []
    if more := table.length - len(rows):
        notes.append(f"{plural(more, 'more row')} in history.jsonl.")
    return TextTable(table.title, tuple(columns), rows, tuple(notes))


def cells(table: Table, most: int) -> dict[str, tuple[str, ...]]:
    """Return the first `most` rows of each column. A column of whole numbers has no decimals."""
    if table.text:
        return {name: texts[:most] for name, texts in table.text.items()}
    return {
        name: tuple(map(count_text if all(value.is_integer() for value in values) else metric_text, values[:most]))
        for name, values in table.columns.items()
    }
