"""The matrix of a cross-site evaluation, for the report and the final table."""

from collections import Counter
from collections.abc import Sequence
from itertools import groupby

from fedjob.api.limits import MATRIX_METRICS
from fedjob.api.v1alpha1.job import SERVER_NAME
from fedjob.base.text.formatting import metric_text
from fedjob.results.report.plots import Chart, escaped, plotted
from fedjob.telemetry.records import Cell

_LABELLED_SITES = 12  # with more, the text of a cell does not fit; it shows on hover


def rows(matrix: Sequence[Cell]) -> dict[str, list[Cell]]:
    """Return the cells by model, with its name for people."""
    by_model = groupby(matrix, lambda cell: cell.model)
    return {"global model" if model == SERVER_NAME else model: list(cells) for model, cells in by_model}


def metric_names(matrix: Sequence[Cell]) -> list[str]:
    """Return the metrics to show, those of the most cells first."""
    return [
        name for name, _ in Counter(name for cell in matrix for name in cell.metrics).most_common(MATRIX_METRICS.value)
    ]


def cell_text(cell: Cell, metric: str) -> str:
    """Return a score, or why there is none."""
    return metric_text(cell.metrics[metric]) if metric in cell.metrics else cell.reason or "NotSent"


def matrix_charts(matrix: Sequence[Cell]) -> list[Chart]:
    """Return a heat map for each metric."""
    return [_heat_map(rows(matrix), metric) for metric in metric_names(matrix)]


def _heat_map(table: dict[str, list[Cell]], metric: str) -> Chart:
    sites = [escaped(cell.site) for cell in next(iter(table.values()))]
    labelled = len(sites) <= _LABELLED_SITES
    scores = {
        "type": "heatmap",
        "x": sites,
        "y": [escaped(model) for model in table],
        "z": [[plotted(cell.metrics.get(metric)) for cell in row] for row in table.values()],
        "text": [[cell_text(cell, metric) if metric in cell.metrics else "" for cell in row] for row in table.values()],
        "texttemplate": "%{text}" if labelled else "",
        "hovertemplate": "%{y} at %{x}: %{text}<extra></extra>",
        "hoverongaps": False,
        "colorscale": "Cividis",
        "xgap": 1,
        "ygap": 1,
        "colorbar": {"thickness": 12, "outlinewidth": 0, "nticks": 5},
    }
    missing = [(model, cell) for model, row in table.items() for cell in row if metric not in cell.metrics]
    gaps = {
        "type": "scatter",
        "mode": "text",
        "x": [escaped(cell.site) for _, cell in missing],
        "y": [escaped(model) for model, _ in missing],
        "text": [escaped(cell_text(cell, metric)) if labelled else "×" for _, cell in missing],
        "customdata": [escaped(f"{cell_text(cell, metric)} {cell.message}") for _, cell in missing],
        "hovertemplate": "%{y} at %{x}: %{customdata}<extra></extra>",
    }
    axis = {"type": "category", "automargin": True, "showgrid": False}
    layout = {
        "xaxis": axis | {"title": {"text": "data of"}},
        "yaxis": axis | {"title": {"text": "model of"}, "autorange": "reversed"},
    }
    height = 110 + min(len(table), 40) * (40 if labelled else 14)
    return Chart(metric, "", (), {"data": [scores, gaps], "layout": layout}, height=height, wide=len(sites) > 4)
