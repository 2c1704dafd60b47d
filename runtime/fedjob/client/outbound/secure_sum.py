"""A site's part in a secure sum of integers. `workflows.secure_sum` is the server's side."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import NoReturn

from ...config import SiteConfig
from ...errors import PeerFailed
from ...objects.files import atomic_write
from ...privacy import masks
from ...privacy.roster import read, to_json
from ...security.sealing import derived
from ...tensors.tree import Block, Tree
from ...workflows.encodings import bytes_in
from ...workflows.peers import Message
from ...workflows.secure_sum import ROSTER, part_of
from ..peers.keyring import Keyring
from .folder_lock import locked

_FOLDER, _RECORD = "masking", "sums.json"
_OPENED = (
    "this site has answered another request for this sum, or one of a later round, and two sums could reveal its "
    "answer. The server has lost its state, or the job was changed in the middle of a round"
)
_OTHER_DATA = (
    "the site's rows have changed since the job began, and the difference of two sums would reveal the change; give "
    "the script the same rows in every process (seed its split), or start a new job"
)


class NewKey(Exception):  # noqa: N818 - the cause
    """The roster has a key that this site no longer has."""


@dataclass(frozen=True)
class _Record:
    """data: see `SumMasker.masked`. sums: name -> digest of its sites, its request and the answer, in that round."""

    job: str
    data: str
    round: int
    sums: Mapping[str, str]


class SumMasker:
    """Masks this site's answers. least_sites: the fewest members of a roster, if more than the job's."""

    def __init__(self, config: SiteConfig, keyring: Keyring, least_sites: int = 0) -> None:
        assert config.masking is not None
        self._config, self._keyring = config, keyring
        self._least = max(config.masking.least_sites, config.min_sites, least_sites)
        self._folder = (config.privacy_folder or config.work) / _FOLDER

    def masked(self, task: Message, name: str, request: str, integers: Block, data: str = "") -> Tree:
        """Return int64 under the masks of the task's roster, once it is on disk that this site has answered.

        name: of the sum, chosen by this site; a round has one sum of each name. request: all that the server has asked.
        data: a digest of the site's rows, if they must stay the same for the whole job.
        Raises NewKey, PeerFailed, OSError, and ValueError if the roster or the record is damaged.
        """
        site, introductions = self._config.site, read(dict[str, str], bytes_in(task.parts[ROSTER]))
        if site not in introductions or len(introductions) < self._least:
            self._refuse("BadRoster", f"refusing the roster: expected this site among at least {self._least} members")
        if json.loads(introductions[site])["card"] != self._keyring.card.to_json():
            raise NewKey
        with self._keyring.reporting():  # with a key of its own, the server could remove a mask
            pairs = {member: self._keyring.sender(member, told.encode()) for member, told in introductions.items()}
        asked = json.dumps([self._config.uid, task.round, name, request, sorted(pairs)]).encode()
        self._commit(task.round, name, hashlib.sha256(asked + integers.tobytes()).hexdigest(), data)
        keys = to_json({member: pair.other.key for member, pair in pairs.items()})
        purpose = b"sum mask" + hashlib.sha256(asked + keys).digest()
        added = [derived(pair.key, purpose) for member, pair in pairs.items() if member > site]
        subtracted = [derived(pair.key, purpose) for member, pair in pairs.items() if member < site]
        return masks.masked(part_of(integers), added, subtracted)

    def _commit(self, number: int, name: str, digest: str, data: str) -> None:
        """Record a sum. Only the very same one may be repeated: a mask must never hide two different answers."""
        path, job = self._folder / _RECORD, self._config.uid
        with locked(self._folder):
            last = read(_Record, path.read_bytes()) if path.exists() else None
            if last is None or last.job != job:
                last = _Record(job, data, number, {})
            if last.data != data:
                self._refuse("DataChanged", _OTHER_DATA)
            sums = last.sums if last.round == number else {}
            if last.round > number or sums.get(name, digest) != digest:
                self._refuse("AlreadyOpened", _OPENED)
            atomic_write(path, to_json(_Record(job, data, number, {**sums, name: digest})))

    def _refuse(self, reason: str, why: str) -> NoReturn:
        raise PeerFailed(self._config.site, reason, why)
