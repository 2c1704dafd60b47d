"""The scores that a site's other ranks add to a task, on their way to rank 0.

They travel through the store, not in a collective, because a script may score and send on rank 0 alone. Each other rank
posts one entry between two requests for a task: its scores, or that it has none. A rank that waits in one of the
script's own collectives posts nothing, so rank 0 waits only for a while, and only once.
"""

from __future__ import annotations

import time
from typing import Any

from ...api.config import Ranks
from ...errors import LocalProtocolError

_NONE = "-"
_TOO_LATE = "!"
_FIRST_WAIT_SECONDS = 30.0
_WAIT_SECONDS = 1800.0  # for a rank that has added scores before
_PAUSE_SECONDS = 0.005
_MISSED = (
    "add_scores(): rank 0 has already sent its result without the rows of this rank; call add_scores on all ranks, and "
    "torch.distributed.barrier() before fedjob.send"
)


class RankScores:
    """One rank's access to the entries. store: shared by the ranks."""

    def __init__(self, ranks: Ranks, store: Any) -> None:
        self._rank = ranks.rank
        self._store = store
        self._turn = 0
        self._patience = dict.fromkeys(range(1, ranks.world_size), _FIRST_WAIT_SECONDS)

    def begin_turn(self) -> None:
        """Discard the entries. Every rank calls it once all have asked for a task."""
        if self._rank:
            self._store.delete_key(self._key(self._rank))
        self._turn += 1

    def post(self, packed: str = "") -> None:
        """Post this rank's scores, or that it has none. Raises LocalProtocolError if scores come too late."""
        if self._rank and self._settle(self._rank, packed or _NONE) == _TOO_LATE and packed:
            raise LocalProtocolError(_MISSED)

    def collect(self, *, has_scores: bool) -> list[str]:
        """Return the scores of the other ranks on rank 0. has_scores: whether rank 0 has added any."""
        if self._rank:
            return []
        posted = (self._store.get(key).decode() for key in map(self._key, self._patience) if self._store.check([key]))
        if has_scores or any(entry not in (_NONE, _TOO_LATE) for entry in posted):
            self._await_entries()

        entries = {rank: self._settle(rank, _TOO_LATE) for rank in self._patience}
        scores = {rank: entry for rank, entry in entries.items() if entry not in (_NONE, _TOO_LATE)}
        self._patience |= dict.fromkeys(scores, _WAIT_SECONDS)
        return list(scores.values())

    def _await_entries(self) -> None:
        began = time.monotonic()
        for rank, seconds in self._patience.items():
            while not self._store.check([self._key(rank)]):
                if time.monotonic() - began >= seconds:
                    self._patience[rank] = 0.0
                    break
                time.sleep(_PAUSE_SECONDS)

    def _settle(self, rank: int, entry: str) -> str:
        """Set a rank's entry unless it has one; return the one that counts."""
        return str(self._store.compare_set(self._key(rank), "", entry).decode())

    def _key(self, rank: int) -> str:
        return f"scores/{self._turn}/{rank}"
