"""Where each site of a job with noise may have trained without a trace in the history: in rounds left open."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping, Sequence, Set
from pathlib import Path

from pydantic import BaseModel, ConfigDict

from ...base.files import atomic_write, make_folder

_FILE = "attempt-rounds.json"


class AttemptRounds(BaseModel):
    """What the servers of a job know of its attempts.

    attempt, sites: of the last server. unknown: attempts of which they know nothing. left_open: site -> rounds in which
    an attempt with that site has ended, or whose checkpoint was lost. joined: site -> the first round that it may have
    trained. examples: site -> the numbers with which it may have trained, which determine its noise.
    """

    model_config = ConfigDict(frozen=True)

    attempt: int
    sites: tuple[str, ...] = ()
    unknown: int = 0
    left_open: dict[str, frozenset[int]] = {}
    joined: dict[str, int] = {}
    examples: dict[str, frozenset[int | None]] = {}

    def following(self, attempt: int, sites: Sequence[str], completed: int) -> AttemptRounds:
        """Return the record for a server of this attempt. completed: rounds in the history."""
        if attempt <= self.attempt:
            return self
        unknown = self.unknown + attempt - self.attempt - 1
        ended = {site: self.left_open.get(site, frozenset()) | {completed} for site in self.sites}
        joined = dict.fromkeys(sites, 0 if unknown else completed) | self.joined
        new = {"attempt": attempt, "sites": tuple(sites), "unknown": unknown, "joined": joined}
        return self.model_copy(update={**new, "left_open": self.left_open | ended})

    def training(self, first: int, examples: Mapping[str, int | None], lost: Mapping[str, Set[int]]) -> AttemptRounds:
        """Return the record for a server that trains from round `first`.

        examples: of its sites. lost: site -> rounds that it may train or have trained, whose records are replaced.
        """
        joined = {site: min(self.joined.get(site, 0), first) for site in examples}
        counts = {site: self.examples.get(site, frozenset()) | {count} for site, count in examples.items()}
        rounds = {site: self.left_open.get(site, frozenset()) | more for site, more in lost.items() if more}
        new = {"joined": self.joined | joined, "examples": self.examples | counts, "left_open": self.left_open | rounds}
        return self.model_copy(update=new)


def updated(state: Path, attempt: int, sites: Sequence[str], completed: int) -> AttemptRounds:
    """Add a server to the record in its folder, and return that. If the file is lost, earlier attempts are unknown."""
    before = AttemptRounds(attempt=0)
    with contextlib.suppress(OSError, ValueError):
        before = AttemptRounds.model_validate_json((state / _FILE).read_bytes())
    if (found := before.following(attempt, sites, completed if before.attempt else 0)) != before:
        with contextlib.suppress(OSError):
            write(state, found)
    return found


def write(state: Path, record: AttemptRounds) -> None:
    """Store the record. Raises OSError."""
    make_folder(state)
    atomic_write(state / _FILE, record.model_dump_json().encode())
