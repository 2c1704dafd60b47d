"""The counts of a pooled evaluation under secure aggregation: they wait on disk until the server asks for their sum."""

from __future__ import annotations

import contextlib

from ....api.config import SiteConfig
from ....base.files import atomic_write, make_folder
from ....client.peers.keyring import Keyring
from ....errors import PeerFailed
from ....model.score_counts import MASKED, unpacked
from ....workflows.peers import Message
from ..tasks import COUNTS, SCORES
from .secure_sum import NewKey, SumMasker


class MaskedScores:
    """Keeps the counts of the newest round, and masks them for the roster of all sites."""

    def __init__(self, config: SiteConfig, keyring: Keyring) -> None:
        self._site, self._path = config.site, config.work / "scores"
        self._masker = SumMasker(config, keyring, len(config.training_sites))

    def keep(self, number: int, packed: str) -> str:
        """Store the counts of a round; return what its result says in their place. Raises OSError."""
        make_folder(self._path.parent)
        atomic_write(self._path, f"{number} {packed}".encode(), durable=False)
        return MASKED + self._masker.introduction()

    def answer(self, task: Message) -> Message:
        """Return the masked counts of the task's round. Raises as `SumMasker.masked` does, except for NewKey."""
        with contextlib.suppress(FileNotFoundError, NewKey):
            number, _, packed = self._path.read_text(encoding="ascii").partition(" ")
            if number == str(task.round) and (counts := unpacked(packed)) is not None:
                masked = self._masker.masked(task, "scores", "", counts, pins_nonces=True)
                return Message(SCORES.name, task.round, {COUNTS: masked})
        raise PeerFailed(self._site, "Declined", "the site has lost its scores or its key in a restart")
