"""The comparison of several runs on one self-contained page."""

from fedjob.api.limits import REPORT_NAMES
from fedjob.report.comparison import Comparison, by_value
from fedjob.report.comparison_plots import logged_charts, score_charts
from fedjob.report.layout import Section, fill, in_rows
from fedjob.text.formatting import plural

COMPARISON_FILE = "comparison.html"

_SCORES = "Of the model that the sites received: pooled metrics, or means weighted by number of examples."
_LOGGED = "Means over the sites of each site's mean in a round."


def render(comparison: Comparison) -> str:
    """Return the page's HTML."""
    most = REPORT_NAMES.value
    sections = [
        Section("Scores", _SCORES + _left_out(comparison.metric_names), in_rows(score_charts(comparison))),
        Section("Logged values", _LOGGED + _left_out(comparison.logged_keys), in_rows(logged_charts(comparison))),
    ]
    return fill(
        "comparison.html.j2",
        comparison=comparison,
        runs=comparison.runs,
        jobs=list(dict.fromkeys(run.outcome.status.job.name for run in comparison.runs)),
        columns=[
            *comparison.score_columns()[:most],
            *comparison.statistics_columns(),
            *comparison.privacy_columns(),
            *comparison.logged_columns()[:most],
        ],
        common=comparison.common_columns()[:most],
        sections=[section for section in sections if section.charts],
        by_value=by_value,
    )


def _left_out(names: list[str]) -> str:
    more = len(names) - REPORT_NAMES.value
    return f" Not shown: {plural(more, 'more name')}." if more > 0 else ""
