"""The table of an external validation, for the terminal, the report and the console."""

import math
from collections.abc import Sequence

from fedjob.base.text.absences import explain, grouped
from fedjob.base.text.formatting import names_text
from fedjob.telemetry.contribution import has_example_counts
from fedjob.telemetry.records import ExternalScore, Table

TITLE = "External validation"


def tabulate(scores: Sequence[ExternalScore]) -> Table:
    """Return a row for each site and model, with NaN where a site has sent no value."""
    names = dict.fromkeys(name for score in scores for name in score.metrics)
    columns = {name: tuple(score.metrics.get(name, math.nan) for score in scores) for name in names}
    if not columns or has_example_counts(score.examples for score in scores):
        columns = {"examples": tuple(score.examples for score in scores), **columns}
    return Table(TITLE, columns, rows=tuple(map(_name_row, scores)), note=_write_note(scores))


def _name_row(score: ExternalScore) -> str:
    doubt = ", possibly fine-tuned" if score.may_have_trained else ""
    return f"{score.site} ({score.model} model{doubt})"


def _write_note(scores: Sequence[ExternalScore]) -> str:
    note = "These sites only evaluated. The global metrics do not include them."
    if doubtful := sorted({score.site for score in scores if score.may_have_trained}):
        note = (
            f"The global metrics do not include these sites. The script at {names_text(doubtful)} changed the "
            "weights, so it may have trained before it scored. If fedjob.is_evaluate() is true, skip training."
        )
    missing = [(_name_row(score), explain(score.failure)) for score in scores if score.failure]
    return f"{note} No metrics from {grouped(missing)}" if missing else note
