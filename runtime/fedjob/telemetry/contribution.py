"""What each site has contributed in the terms of its workflow, summed over the rounds, and how to show it.  PURE"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from ..base.text.formatting import bytes_text, metric_text, names_text, plural, share_text
from .records import Contribution, Details, RoundRecord

_NOTABLE = 0.01  # difference between a site's share in the model and its share of the examples


@dataclass
class Contributions:
    """Sums and latest values by site. One thread adds rounds, any may read. last: of the last training round."""

    last: Details = field(default_factory=Details)
    weights: defaultdict[str, float] = field(default_factory=lambda: defaultdict(float))
    total_weight: float = 0.0
    led: Counter[str] = field(default_factory=Counter)
    staleness: dict[str, int] = field(default_factory=dict)
    drift: dict[str, float] = field(default_factory=dict)
    direct: Counter[str] = field(default_factory=Counter)
    relayed: Counter[str] = field(default_factory=Counter)

    def add(self, record: RoundRecord) -> None:
        """Count a completed round. Of an evaluation, only the transfers count."""
        for transfer in record.transfers:
            (self.relayed if transfer.relayed else self.direct)[transfer.sender] += transfer.bytes
        if record.kind != "Train":
            return
        self.last = details = record.details
        self.total_weight += sum(details.weights.values())
        for site, weight in details.weights.items():
            self.weights[site] += weight
        self.led[details.leader] += 1
        self.staleness.update(details.staleness)
        self.drift.update(details.drift)

    def of(self, site: str) -> Contribution:
        """Return the contribution of one site."""
        return Contribution(
            share=self.weights.get(site, 0.0) / self.total_weight if self.total_weight else None,
            rounds_led=self.led[site],
            staleness=self.staleness.get(site),
            drift=self.drift.get(site),
            bytes_direct=self.direct[site],
            bytes_relayed=self.relayed[site],
        )


def summed(history: Iterable[RoundRecord]) -> Contributions:
    """Return the contributions over a whole history."""
    found = Contributions()
    for record in history:
        found.add(record)
    return found


def has_example_counts(examples: Iterable[float]) -> bool:
    """Return whether the sites' numbers of examples are worth showing: not all are 0 (unknown) or 1.

    A script without `num_examples` reports 1, which the records cannot tell from a site with one example.
    """
    return any(count not in (0, 1) for count in examples)


def columns(sites: Sequence[tuple[float, Contribution]]) -> dict[str, tuple[str, ...]]:
    """Return the columns that a table of sites gains: header -> cells. sites: each with its number of examples.

    Empty columns are left out, and so are shares that only repeat the examples.
    """
    parts = [part for _, part in sites]
    found = {
        "share": tuple(share_text(part.share or 0.0, 1.0) for part in parts) if _is_uneven(sites) else (),
        "led": tuple(str(part.rounds_led or "") for part in parts),
        "staleness": tuple("" if part.staleness is None else str(part.staleness) for part in parts),
        "drift": tuple("" if part.drift is None else metric_text(part.drift) for part in parts),
        "direct": tuple(bytes_text(part.bytes_direct) if part.bytes_direct else "" for part in parts),
        "relayed": tuple(bytes_text(part.bytes_relayed) if part.bytes_relayed else "" for part in parts),
    }
    return {header: cells for header, cells in found.items() if any(cells)}


def _is_uneven(sites: Sequence[tuple[float, Contribution]]) -> bool:
    """Return whether the shares depend on the speed of the sites, or differ from those of their examples."""
    examples, shares = sum(count for count, _ in sites), sum(part.share or 0.0 for _, part in sites)
    return bool(examples and shares) and any(
        part.staleness is not None or abs((part.share or 0.0) / shares - count / examples) > _NOTABLE
        for count, part in sites
    )


def course(leader: str, term: int, order: Sequence[str]) -> list[str]:
    """Return who led a round, and in which order its sites trained, as far as that applies. See `Details`."""
    after = f" after {plural(term, 'failed leader')}" if term else ""
    return [*([f"leader {leader}{after}"] if leader else []), *([f"order {names_text(order)}"] if order else [])]
