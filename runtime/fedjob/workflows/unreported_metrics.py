"""The check that sites report the metrics that `stopWhen` and `model.best` name.  PURE

A script may validate at any interval, so only the job's end proves that a metric is missing, unless a round with all
sites has it under another spelling.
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
_LEAST_ABBREVIATION = 3  # letters, as in acc
_NEUTRAL_WORDS = frozenset({"val", "valid", "validation", "eval", "mean", "avg", "average", "score"})


def check_round(spec: JobSpec, metric: str, record: RoundRecord) -> list[Defect]:
    """Return a defect if a round has a metric, which no earlier round had, under another spelling."""
    sent = list(dict.fromkeys([*record.metrics, *(name for site in record.sites.values() for name in site.metrics)]))
    has_all_sites = len(record.contributors) >= record.job_sites
    if metric in sent or not has_all_sites or _find_other_spelling(metric, sent) is None:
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
    return next((name for name in sent if _is_spelling_of(_split(metric), _split(name))), None)


def _is_spelling_of(wanted: list[str], sent: list[str]) -> bool:
    """Return whether two names mean the same. Any other word, such as train, local or a number, makes another metric."""
    if "".join(wanted) == "".join(sent):
        return True
    sent = [word for word in sent if word not in _NEUTRAL_WORDS or any(_is_same_word(own, word) for own in wanted)]
    return len(wanted) == len(sent) and all(map(_is_same_word, wanted, sent, strict=True))


def _is_same_word(wanted: str, sent: str) -> bool:
    if not (wanted.isalpha() and sent.isalpha()):
        return wanted == sent
    short, long = sorted((wanted, sent), key=len)
    is_abbreviation = len(short) >= _LEAST_ABBREVIATION and long.startswith(short)
    return is_abbreviation or difflib.SequenceMatcher(a=wanted, b=sent).ratio() >= _TYPO_SIMILARITY


def _split(name: str) -> list[str]:
    return re.findall(r"[^\W_]+", name.lower())
