"""The check that the weights of a mean count the same thing at every site.  PURE"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from ..api.defects import Defect
from ..model import WeightSource

if TYPE_CHECKING:
    from .peers import Message

MIXED = "ExamplesNotStated"


def find_fallbacks(updates: Sequence[Message]) -> list[Defect]:
    """Return a defect for each update whose weight is a fallback, if another update has a better source.

    An update that does not name its source, such as one from fedjob 0.5, is not compared.
    """
    known = sorted((update for update in updates if update.weight_source), key=lambda update: update.sender)
    if len({update.num_examples for update in known}) < 2:
        return []
    preference = list(WeightSource)
    best = min(known, key=lambda update: preference.index(WeightSource(update.weight_source)))
    return [
        Defect(MIXED, f"{_describe(update)}, while {_describe(best)}", update.sender)
        for update in known
        if update.weight_source != best.weight_source
    ]


def _describe(update: Message) -> str:
    weight = f"{update.num_examples:,.10g}"
    if update.weight_source == WeightSource.EXAMPLES:
        return f"{update.sender} states {weight} examples"
    if update.weight_source == WeightSource.STEPS:
        return f"{update.sender} sends no num_examples and is weighted by its {weight} steps"
    return f"{update.sender} sends no num_examples and has the weight 1"
