"""The tables that a workflow has published, as text."""

from fedjob.base.text.formatting import count_text, metric_text
from fedjob.telemetry.records import Table


def cells(table: Table, most: int) -> dict[str, tuple[str, ...]]:
    """Return the first `most` rows of each column. A column of whole numbers has no decimals."""
    if table.text:
        return {name: texts[:most] for name, texts in table.text.items()}
    return {
        name: tuple(map(count_text if all(value.is_integer() for value in values) else metric_text, values[:most]))
        for name, values in table.columns.items()
    }
