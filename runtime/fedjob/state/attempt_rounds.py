"""Where each site of a job with noise may have trained without a trace in the history: in rounds left open."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from pathlib import Path

from pydantic import BaseModel, ConfigDict

from ..objects.files import atomic_write, make_folder

_FILE = "attempt-rounds.json"


class AttemptRounds(BaseModel):
    """What the servers of a job know of its attempts.

    attempt, sites: of the last server. unknown: attempts of which they know nothing. left_open: site -> rounds in which
    an attempt with that site has ended. joined: site -> rounds that were complete when it was first added.
    """

    model_config = ConfigDict(frozen=True)

    attempt: int
    sites: tuple[str, ...] = ()
    unknown: int = 0
    left_open: dict[str, frozenset[int]] = {}
    joined: dict[str, int] = {}

    def following(self, attempt: int, sites: Sequence[str], completed: int) -> AttemptRounds:
        """Return the record for a server of this attempt. completed: rounds in the history."""
        if attempt <= self.attempt:
            return self
        unknown = self.unknown + attempt - self.attempt - 1
        ended = {site: self.left_open.get(site, frozenset()) | {completed} for site in self.sites}
        joined = dict.fromkeys(sites, 0 if unknown else completed) | self.joined
        return AttemptRounds(
            attempt=attempt, sites=tuple(sites), unknown=unknown, left_open=self.left_open | ended, joined=joined
        )


def updated(state: Path, attempt: int, sites: Sequence[str], completed: int) -> AttemptRounds:
    """Add a server to the record in its folder, and return that. If the file is lost, earlier attempts are unknown."""
    before = AttemptRounds(attempt=0)
    with contextlib.suppress(OSError, ValueError):
        before = AttemptRounds.model_validate_json((state / _FILE).read_bytes())
    if (found := before.following(attempt, sites, completed if before.attempt else 0)) != before:
        with contextlib.suppress(OSError):
            make_folder(state)
            atomic_write(state / _FILE, found.model_dump_json().encode())
    return found
