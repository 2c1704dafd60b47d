"""Early stopping: when a job ends before its last round.  PURE"""

from __future__ import annotations

from ..api import StopWhen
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
