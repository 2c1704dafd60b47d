"""What a site keeps for secure aggregation: its update until it is masked, and the last roster that it has opened."""

from __future__ import annotations

import logging
import math
import secrets
from dataclasses import dataclass
from pathlib import Path

from ....base.files import atomic_write, exists, make_folder
from ....client.outbound.folder_lock import locked
from ....errors import StateError
from ....tensors.dtypes import FLOATS
from ....tensors.safetensors import TensorSpec
from ....tensors.tree import Block, LazyTree, Tree
from ....transport.objects.tensor_file import TensorFile, open_tensor_file, write
from .. import dither
from ..fixed_point import exponent_of, magnitude_of
from ..roster import Frozen, Roster, read, to_json

_OPENED = "opened.json"
log = logging.getLogger("fedjob")


@dataclass(frozen=True)
class Stored:
    """An update in a file. digest: of the file, so that no other numbers are ever masked under its ID."""

    round: int
    examples: float
    digest: str
    frozen: Frozen


@dataclass(frozen=True)
class _Opened:
    job: str
    round: int
    roster: str


class NotFinite(ValueError):  # noqa: N818 - the reason
    """The tensor in `args` has NaN or infinity."""


class FrozenUpdates:
    """The files in a folder. An update is not synced: if a power cut damages it, the site trains again.

    shared: the folder of the opened roster, if other code of the job must find it too.
    """

    def __init__(self, folder: Path, shared: Path | None = None) -> None:
        self._folder, self._shared = folder, shared or folder
        self._last: tuple[Stored, TensorFile] | None = None  # need not be verified

    def freeze(
        self, number: int, update: Tree, examples: float, model: str, key: str, introduction: str, base: Tree | None
    ) -> Frozen:
        """Store the update of a round under a new ID, and delete those of other rounds. Raises NotFinite and OSError.

        base: the model of which it is the difference; None if the update is never dithered.
        """
        make_folder(self._folder)
        self._last = None  # an open file keeps its disk space
        for path in (*self._folder.glob("update-*"), *self._folder.glob(".update-*")):
            if not path.name.startswith(f"update-{number}-"):
                path.unlink()
        magnitudes = {spec.name: [0.0] for spec in update.layout.specs if spec.dtype in FLOATS}

        def measured(spec: TensorSpec, start: int, stop: int) -> Block:
            block = update.read(spec, start, stop)
            if spec.name in magnitudes and block.size:
                if not math.isfinite(magnitude := magnitude_of(block)):
                    raise NotFinite(spec.name)
                magnitudes[spec.name].append(magnitude)
            return block

        name = secrets.token_hex(32)
        file = write(self._path(number, name), LazyTree(update.layout, measured))
        exponents = tuple(exponent_of(max(magnitudes[tensor])) for tensor in sorted(magnitudes))
        is_coarse = base is not None and dither.is_coarse(file, base)
        stored = Stored(number, examples, file.digest, Frozen(name, model, key, introduction, exponents, is_coarse))
        atomic_write(file.path.with_suffix(".json"), to_json(stored), durable=False)
        self._last = stored, file
        return stored.frozen

    def settle(self, name: str, *, accepted: bool) -> None:
        """Delete an update that the server has not accepted, or else all others."""
        for path in self._folder.glob("update-*"):
            if (name in path.name) != accepted:
                path.unlink()

    def find(self, number: int, name: str) -> tuple[Stored, TensorFile] | None:
        """Return an update of a round by its ID; None if it is lost."""
        path, last = self._path(number, name), self._last
        if last and last[1].path == path and path.exists():
            return last
        try:
            stored = read(Stored, path.with_suffix(".json").read_bytes())
            return stored, open_tensor_file(path, stored.digest)
        except (OSError, ValueError, StateError) as e:
            log.warning("lost the update of round %d: %s", number + 1, e)
            return None

    def may_open(self, roster: Roster) -> bool:
        """Return False if this site has opened another roster for that round or a later one.

        Raises ValueError if the record is damaged, and OSError.
        """
        wanted = _Opened(roster.job, roster.round, roster.digest.hex())
        return not any(
            last != wanted and last.job == wanted.job and last.round >= wanted.round for last in self._opened()
        )

    def commit_to(self, roster: Roster) -> bool:
        """Record on disk that this site opens a roster, if it `may_open` it; return whether it may."""
        with locked(self._shared):
            if allowed := self.may_open(roster):  # also if it is there: an earlier process may not have synced it
                atomic_write(self._shared / _OPENED, to_json(_Opened(roster.job, roster.round, roster.digest.hex())))
        return allowed

    def adopt(self, job: str) -> None:
        """Share the roster that a client without the shared folder has opened. Raises as `may_open` does."""
        if self._shared != self._folder and exists(self._folder / _OPENED):
            with locked(self._shared):
                if found := [each for each in self._opened() if each.job == job]:
                    atomic_write(self._shared / _OPENED, to_json(max(found, key=lambda each: each.round)))

    def _opened(self) -> list[_Opened]:
        paths = dict.fromkeys(folder / _OPENED for folder in (self._shared, self._folder))
        return [read(_Opened, path.read_bytes()) for path in paths if exists(path)]

    def _path(self, number: int, name: str) -> Path:
        return self._folder / f"update-{number}-{name}.safetensors"
