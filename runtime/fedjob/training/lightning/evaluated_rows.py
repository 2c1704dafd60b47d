"""The rows behind each metric of a `validate`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Any

from ..examples import Examples, gather_ranks, total


class EvaluatedRows:
    """The count of one process in one `validate`."""

    def __init__(self, trainer: Any) -> None:
        self._loop = trainer.validate_loop
        self._counts: dict[int, Examples] = {}  # by the number of the loader

    def count_step(self, step: Any, batch: Any, place: int, number: int, iterator: Any) -> None:
        """Wrap the loop's `_evaluation_step`."""
        step(batch, place, number, iterator)
        if iterator is not None:  # the module draws its own batches
            return
        loaders = self._loop._combined_loader
        loader = loaders.flattened[number] if self._loop._is_sequential else loaders.iterables
        self._counts.setdefault(number, Examples()).add(loader, batch, place)

    def by_metric(self, results: list[Mapping[str, float]]) -> dict[str, int]:
        """Return the site's rows behind each metric. results: of each loader. Every rank must call it."""
        ranks = gather_ranks({number: count.read() for number, count in self._counts.items()})
        rows = Counter[str]()
        # Lightning repeats what a module logs at the end of the epoch in the results of every loader.
        for number, metrics in enumerate(results):
            if any(number in rank for rank in ranks):
                rows.update(dict.fromkeys(metrics, total([rank.get(number, []) for rank in ranks])))
        return dict(rows)
