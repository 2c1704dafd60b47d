"""Charts of a model on the rows of all sites: ROC, precision-recall and calibration curves, and feature importance."""

from collections.abc import Mapping

from fedjob.base.text.formatting import metric_text, name_text
from fedjob.results.report.plots import Chart, Key, escaped, plotted
from fedjob.telemetry.records import Curve, Details


def curve_charts(details: Details) -> list[Chart]:
    """Return the curves of a pooled evaluation, each beside the line that it is compared with."""
    if (curves := details.curves) is None:
        return []
    share = curves.positives / max(curves.positives + curves.negatives, 1)
    top = max((*curves.calibration.x, *curves.calibration.y), default=1.0)
    notes = {name: f"{name} {metric_text(value)}" for name, value in details.metrics.items()}
    return [
        _chart(
            "ROC curve",
            notes.get("auc", ""),
            ("false positive rate", "true positive rate"),
            curves.roc,
            ("chance", Curve((0, 1), (0, 1))),
        ),
        _chart(
            "Precision-recall curve",
            notes.get("average_precision", ""),
            ("recall", "precision"),
            curves.precision_recall,
            ("chance", Curve((0, 1), (share, share))),
        ),
        _chart(
            "Calibration",
            "Each point is a group of rows with similar scores.",
            ("mean predicted probability", "share of positives"),
            curves.calibration,
            ("perfectly calibrated", Curve((0, top), (0, top))),
        ),
    ]


def _chart(title: str, note: str, axes: tuple[str, str], curve: Curve, reference: tuple[str, Curve]) -> Chart:
    label, line = reference
    data = [
        {
            "type": "scatter",
            "mode": "lines",
            "x": list(line.x),
            "y": list(line.y),
            "line": {"color": "--soft", "width": 1.4, "dash": "dash"},
            "hoverinfo": "skip",
        },
        {
            "type": "scatter",
            "mode": "lines+markers",
            "x": list(curve.x),
            "y": list(curve.y),
            "line": {"color": "--blue", "width": 2},
            "marker": {"color": "--blue", "size": 5},
            "hovertemplate": f"{axes[0]} %{{x}}<br>{axes[1]} %{{y}}<extra></extra>",
        },
    ]
    span = [-0.02 * line.x[-1], 1.02 * line.x[-1]]
    xaxis, yaxis = ({"title": {"text": text}, "range": span, "automargin": True} for text in axes)
    keys = (Key("━", "--blue", "pooled"), Key("╌", "--soft", label))
    return Chart(title, note, keys, {"data": data, "layout": {"xaxis": xaxis, "yaxis": yaxis}})


def importance_charts(importance: Mapping[str, float]) -> list[Chart]:
    """Return a bar for each feature, in the given order; no chart without any."""
    if not importance:
        return []
    rows = list(range(len(importance)))
    bars = {
        "type": "bar",
        "orientation": "h",
        "y": rows,
        "x": [plotted(share) for share in importance.values()],
        "customdata": [escaped(name) for name in importance],
        "marker": {"color": "--blue"},
        "hovertemplate": "%{customdata}: %{x:.1%}<extra></extra>",
    }
    names = [escaped(name_text(name, 32)) for name in importance]
    yaxis = {"tickvals": rows, "ticktext": names, "autorange": "reversed", "automargin": True, "showgrid": False}
    figure = {"data": [bars], "layout": {"xaxis": {"tickformat": ".1~%"}, "yaxis": yaxis}}
    return [Chart("Total gain", "Each feature's share of the gain of all splits.", (), figure, 90 + 20 * len(rows))]
