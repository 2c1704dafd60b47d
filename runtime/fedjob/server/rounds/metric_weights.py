"""The weight of each site in the mean of a metric.  PURE

A metric is weighted by the rows on which the sites computed it. If a site does not state them, the metric is weighted
by each site's first update for the rest of the run, so that an unchanged model keeps its score. If only some sites
state their examples either, all count alike.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from ...api.limits import ANSWER_METRICS
from ...model import WeightSource
from ...model.header import read_evaluated
from ...model.task_kinds import EVALUATE
from ...telemetry.records import RoundRecord
from ...workflows.peers import Message

Weights = dict[str, dict[str, float]]
"""Site -> metric -> weight."""


def name_fallback(result: Message) -> str:
    """Return what the weight of an update counts in place of examples; "" if it does count them."""
    return "" if result.weight_source == WeightSource.EXAMPLES else str(result.weight_source)


@dataclass
class _Site:
    """A site's earlier rounds.

    examples, fallback: of its first update. evaluated: its latest row counts, by metric. uncounted: metrics that came
    without.
    """

    examples: float = 0.0
    fallback: str = ""
    evaluated: Mapping[str, float] = field(default_factory=dict)
    uncounted: set[str] = field(default_factory=set)


class MetricWeights:
    """Follows the rounds of a run. max_examples: bounds a site's weight; None for no bound."""

    def __init__(self, max_examples: int | None) -> None:
        self._max_examples = max_examples or float("inf")
        self._sites: dict[str, _Site] = {}

    def follow(self, records: Iterable[RoundRecord]) -> None:
        """Take note of completed rounds. A final evaluation is ignored, as the job may get more rounds."""
        for record in records:
            if record.kind != "Train":
                continue
            for name, part in record.sites.items():
                site = self._sites.setdefault(name, _Site())
                if not site.examples:
                    site.examples = part.examples
                    site.fallback = part.fallback
                site.evaluated = part.evaluated or site.evaluated
                if len(site.uncounted) < ANSWER_METRICS.value:  # a site could invent names in every round
                    site.uncounted |= part.metrics.keys() - part.evaluated.keys()

    def count_rows(self, result: Message) -> dict[str, float]:
        """Return the number of rows behind each metric of a result, where it is known."""
        counts: dict[str, float] = {}
        if result.kind == EVALUATE.name and result.num_examples != 1:  # 1 is the default
            counts = dict.fromkeys(result.metrics, result.num_examples)
        counts |= self._site_of(result).evaluated
        counts |= read_evaluated(result.meta, result.metrics)
        return {name: min(counts[name], self._max_examples) for name in result.metrics if counts.get(name)}

    def weigh(self, results: Sequence[Message]) -> Weights:
        """Return the weights of the metrics in the results of one round."""
        weights = {result.sender: self.count_rows(result) for result in results}
        uncounted = {name for site in self._sites.values() for name in site.uncounted}
        for result in results:
            uncounted |= result.metrics.keys() - weights[result.sender].keys()

        for result, examples in zip(results, self._count_examples(results), strict=True):
            rows = weights[result.sender]
            weights[result.sender] = {name: examples if name in uncounted else rows[name] for name in result.metrics}
        return weights

    def _count_examples(self, results: Sequence[Message]) -> list[float]:
        """Return the examples in each site's first update; if a site has none, those that all state in this round."""
        has_untrained = bool(self._find_untrained(results))
        counts = [_read_count(each) if has_untrained else self._find_first_count(each) for each in results]
        fallbacks = {count.fallback for count, result in zip(counts, results, strict=True) if result.metrics}
        are_comparable = len(fallbacks) <= 1
        return [count.examples if are_comparable else 1.0 for count in counts]

    def _find_first_count(self, result: Message) -> _Site:
        site = self._site_of(result)
        return site if site.examples else _read_count(result)

    def find_unweighted(self, results: Sequence[Message]) -> list[str]:
        """Return the sites in an evaluation that have given no count at all, although others have in their updates."""
        if all(site.examples in (0, 1) for site in self._sites.values()):
            return []
        return [each.sender for each in self._find_untrained(results) if each.metrics and not self.count_rows(each)]

    def _find_untrained(self, results: Sequence[Message]) -> list[Message]:
        return [each for each in results if each.kind == EVALUATE.name and not self._site_of(each).examples]

    def _site_of(self, result: Message) -> _Site:
        return self._sites.get(result.sender) or _Site()


def _read_count(result: Message) -> _Site:
    """Return the examples that a result states. An evaluation does not name their source, and 1 is its default."""
    has_default = result.kind == EVALUATE.name and result.num_examples == 1
    return _Site(result.num_examples, WeightSource.DEFAULT if has_default else name_fallback(result))
