"""Early stopping: when a job ends before its last round.  PURE"""

from __future__ import annotations

import difflib
from collections.abc import Sequence

from ..api import StopWhen
from ..base.text.sanitize import one_line
from .ranking import Ranking


def reached(rule: StopWhen, ranking: Ranking) -> str:
    """Return why the job should stop, or "". ranking: of the completed rounds, by the rule's metric."""
    best, last = ranking.best, ranking.last
    if best is None or last is None:
        return ""
    sign = 1.0 if rule.goal == "Maximize" else -1.0
    if rule.value is not None and sign * last >= sign * rule.value:
        return f"{rule.metric} is {last:g}, {'at least' if sign > 0 else 'at most'} {rule.value:g}"
    if rule.patience_rounds is not None and ranking.waited >= rule.patience_rounds:
        return f"{rule.metric} has not improved on {best.value:g} for {rule.patience_rounds} rounds"
    return ""


def unsent(rule: StopWhen | None, sent: Sequence[str], rounds: int) -> str:
    """Return a warning if no site has sent the metric of the stop condition in a round, or "".

    sent: names of the round's metrics. rounds: of the job, which runs all of them then.
    """
    if rule is None or rule.metric in sent:
        return ""
    near = difflib.get_close_matches(rule.metric, sent)
    meant = f" (did you mean {one_line(near[0])}?)" if near else ""
    others = (
        f"sites sent {', '.join(map(one_line, sorted(sent)[:8]))}" if sent else "sites sent none: FLModel(metrics={…})"
    )
    return (
        f"no site sent the metric {rule.metric} that spec.workflow.stopWhen.metric names{meant}; {others}; "
        f"without it, all {rounds} rounds run"
    )
