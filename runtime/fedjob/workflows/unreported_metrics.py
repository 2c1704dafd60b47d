"""The check that sites report the metrics that `stopWhen` and `model.best` name.  PURE

A script may validate at any interval, so only the job's end proves that a metric is missing, unless a round has it under
another spelling.
"""

from __future__ import annotations

import difflib
import re
from collections.abc import Collection

from ..api import JobSpec
from ..api.defects import Defect
from ..base.text.formatting import names_text, plural
from ..telemetry.records import RoundRecord

_TYPO_SIMILARITY = 0.87  # about one wrong letter in eight


def check_round(spec: JobSpec, metric: str, record: RoundRecord) -> list[Defect]:
    """Return a defect if a round has a metric, which no earlier round had, under another spelling."""
    sent = list(dict.fromkeys([*record.metrics, *(name for site in record.sites.values() for name in site.metrics)]))
    if metric in sent or _find_other_spelling(metric, sent) is None:
        return []
    return [describe(spec, metric, sent, record.round + 1)]


def describe(spec: JobSpec, metric: str, sent: Collection[str], rounds: int) -> Defect:
    """Return the defect for a metric that has had no value in so many rounds. sent: the latest metrics."""
    stop_when = spec.workflow.stop_when
    field = "spec.workflow.stopWhen" if stop_when and stop_when.metric == metric else "spec.model.best"
    cause = f"{field} names {metric}, for which no site has reported a value in {plural(rounds, 'round')}"
    if meant := _find_other_spelling(metric, sent):
        cause += f" (did you mean {meant}?)"
    found = names_text(sorted(sent)) if sent else "no metrics"
    return Defect("MetricNotReported", f"{cause}; the sites sent {found}")


def _find_other_spelling(metric: str, sent: Collection[str]) -> str | None:
    """Return the sent name that `metric` misspells or abbreviates, such as eval_accuracy for acc."""
    wanted = _normalize(metric)
    for name in sent:
        spelled = _normalize(name)
        is_of_training = any(word in spelled and word not in wanted for word in ("train", "loss"))
        adds_words = spelled != wanted and _split(name) < _split(metric)  # val_loss is another metric than loss
        if is_of_training or adds_words:
            continue
        if wanted in spelled or difflib.SequenceMatcher(a=wanted, b=spelled).ratio() >= _TYPO_SIMILARITY:
            return name
    return None


def _normalize(name: str) -> str:
    return re.sub(r"[\W_]", "", name.lower())


def _split(name: str) -> set[str]:
    return set(re.split(r"[\W_]+", name.lower()))
