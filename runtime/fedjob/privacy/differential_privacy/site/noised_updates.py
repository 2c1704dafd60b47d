"""The noised updates of a site and its record of trainings, on its disk. See docs/contributing/design.md.

The record names the files of the last update. Replacing it counts a training and freezes its update in one step, after
those files are synced and before a byte leaves. Files that it does not name are never read.

On a cluster, record and update lie in a folder that all code of the job shares. What has no noise stays in the folder
of the code that made it: the kept state, and the header with the script's metrics.
"""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Callable
from pathlib import Path
from typing import Any

from ....api.accounting import epsilon
from ....api.config import SiteConfig
from ....base.files import atomic_write, exists, sync_file, sync_folder
from ....client.messages import model_digest
from ....client.outbound import kept_state
from ....client.outbound.folder_lock import LOCK, locked
from ....client.outbound.purposes import task_kinds
from ....client.outbound.withheld import WARNINGS_UNDER_NOISE, without_metrics
from ....errors import StateError
from ....model.task_kinds import TRAIN
from ....telemetry.warnings import TRAINED_AGAIN
from ....tensors.tree import LazyTree, Tree, in_memory
from ....transport.objects.tensor_file import TensorFile, open_tensor_file, write
from ....transport.wire import wire_pb2 as wire
from ..spending import FrozenUpdate, Spending, decoded

FOLDER, RECORD = "noised", "spending"  # within the site's work folder, and within its privacy folder
_MOVED = b"moved to the job's privacy folder\n"  # a client that lacks that folder finds its record damaged
_UNKNOWN = (
    "SpendingUnknown: this site's record of the epsilon that it has spent is damaged, lost or out of date, so it trains "
    "no more; start a new job (pods.stateClaim of a SitePolicy keeps the record)"
)
log = logging.getLogger("fedjob")


class NoisedUpdates:
    """Counts the trainings of a site, and keeps its last update. Its methods raise OSError. warn: see `Client.warn`."""

    def __init__(self, config: SiteConfig, warn: Callable[[str, str], None]) -> None:
        assert config.noise is not None
        self._config, self._noise, self._warn = config, config.noise, warn
        self._own, self._folder = config.work / FOLDER, (config.privacy_folder or config.work) / FOLDER
        self._training: int | None = None  # the round that the script trains, until it is counted
        self._received = False
        if self._own != self._folder:
            with contextlib.suppress(OSError, StateError), locked(self._folder):  # `frozen` tries again
                self._adopt()

    @property
    def is_untouched(self) -> bool:
        """Whether the script has had no task, as far as this process and the record know."""
        return not (self._received or exists(self._folder / RECORD) or self._is_unadopted())

    def frozen(self, task: wire.Task) -> tuple[str, TensorFile] | None:
        """Return the header and the update that the site has made for a task's round and model, if any.

        The state that the script has kept with it becomes that of this task.
        """
        with locked(self._folder), contextlib.suppress(StateError):  # `objection` tells of a damaged record
            self._adopt()
            spent = self._read()
            if (last := spent.frozen) and (last.round, last.base) == (task.key.round, model_digest(task)):
                update, last = open_tensor_file(self._folder / last.update, last.update), self._whole(last)
                keep = open_tensor_file(self._own / last.keep, last.keep) if last.keep else None
                sync_folder(self._folder)  # the process that has replaced the record may have died before this
                if keep and not task.key.HasField("sender"):
                    kept_state.link(self._config.work, task.key, keep)
                self._mind(spent)
                return last.header, update
        return None

    def objection(self, task: wire.Task) -> str:
        """Return why the script may not train for a task, or "". The text is the same for any data."""
        self.count()
        try:
            spent = self._read()
        except StateError as e:
            log.warning("%s", e)
            return _UNKNOWN
        # An asynchronous workflow counts an update in the round that takes it, which may be a later one.
        counted = min(task.counted, 1) if self._config.traits.is_asynchronous else task.counted
        why = _UNKNOWN if counted > spent.next_round else spent.objection(self._noise, self._config.workflow["rounds"])
        self._mind(spent if why else spent.after(self._noise, task.key.round))
        return why

    def begin(self, number: int | None) -> None:
        """Note that the script has got a task. number: of its round, if it is to train."""
        self.count()
        self._received, self._training = True, number

    def count(self) -> None:
        """Count a training that has ended without an update, before the optimizer can carry it into another result.

        If the process ends first, as when the job fails, nothing of it is left, and the round can be trained again.
        """
        if self._training is not None:
            with locked(self._folder), contextlib.suppress(StateError):  # a damaged record lets nothing leave anyway
                self._write(self._read().after(self._noise, self._training))
            self._training = None

    def freeze(self, task: wire.Task, header: str, update: Tree, keep: Any) -> None:
        """Read an update once, into its file, and count its training. Raises StateError or CodecError."""
        with locked(self._folder):
            spent = self._read()
            if why := spent.objection(self._noise, self._config.workflow["rounds"]):  # another process was faster
                raise StateError(why)
            self._tidy(spent)
            kept = "" if keep is None else _stored(self._own, in_memory(keep))
            files = {"update": _stored(self._folder, update), "keep": kept}
            last = self._shared(FrozenUpdate(round=task.key.round, base=model_digest(task), header=header, **files))
            sync_folder(self._folder)
            spent = spent.after(self._noise, task.key.round).model_copy(update={"frozen": last})
            self._write(spent)
            self._training = None
            self._tidy(spent)

    def _mind(self, spent: Spending) -> None:
        if spent.irregular:  # the server then reports the job's whole ε for this site
            self._warn(TRAINED_AGAIN, WARNINGS_UNDER_NOISE[TRAINED_AGAIN])

    def _shared(self, last: FrozenUpdate) -> FrozenUpdate:
        """Return what other code may read of an update; store all of it in this code's folder."""
        if self._own == self._folder:
            return last
        atomic_write(self._own / f"{last.update}.json", last.model_dump_json().encode())
        kind = task_kinds(self._config.workflow["type"])[TRAIN.name]
        return last.model_copy(update={"header": without_metrics(last.header, kind, ()), "keep": ""})

    def _whole(self, last: FrozenUpdate) -> FrozenUpdate:
        """Return an update with its header and kept state, if this code has made it."""
        with contextlib.suppress(FileNotFoundError, ValueError):
            return FrozenUpdate.model_validate_json((self._own / f"{last.update}.json").read_bytes())
        return last

    def _is_unadopted(self) -> bool:
        path = self._own / RECORD
        return self._own != self._folder and exists(path) and path.read_bytes() != _MOVED

    def _adopt(self) -> None:
        """Add the record that a client without the privacy folder has left beside its state. Raises StateError."""
        path = self._own / RECORD
        if self._own == self._folder or (exists(path) and not self._is_unadopted()):
            return
        with locked(self._own):
            if exists(path):
                earlier = _read(path)
                if last := earlier.frozen:
                    with contextlib.suppress(StateError):  # then the site trains again, and counts that
                        _stored(self._folder, _copy(open_tensor_file(self._own / last.update, last.update)))
                    sync_folder(self._folder)
                    earlier = earlier.model_copy(update={"frozen": self._shared(last)})
                self._write(_read(self._folder / RECORD).adopting(earlier))
            atomic_write(path, _MOVED)

    def _tidy(self, spent: Spending) -> None:
        last = spent.frozen and self._whole(spent.frozen)
        named = (RECORD, LOCK, *((last.update, f"{last.update}.json", last.keep) if last else ()))
        for path in {*self._folder.iterdir(), *self._own.iterdir()}:
            if path.name not in named and not path.name.startswith(".nfs"):  # NFS keeps deleted files that are open
                path.unlink()

    def _read(self) -> Spending:
        if self._is_unadopted():
            raise StateError(
                f"{self._own / RECORD}: cannot be added to {self._folder / RECORD}; one of them is damaged"
            )
        return _read(self._folder / RECORD)

    def _write(self, spent: Spending) -> None:
        atomic_write(self._folder / RECORD, spent.encoded())
        log.info("epsilon %.4g of %g spent", epsilon(spent.mechanisms, self._noise.delta), self._noise.epsilon)


def _read(path: Path) -> Spending:
    try:
        return decoded(path.read_bytes())
    except FileNotFoundError:
        return Spending()
    except ValueError as e:
        raise StateError(f"{path}: damaged: {e}") from e


def _stored(folder: Path, tree: Tree) -> str:
    file = write(folder / "new", tree)
    sync_file(file.path)
    file.path.rename(folder / file.digest)
    return file.digest


def _copy(file: TensorFile) -> Tree:
    return LazyTree(file.layout, file.read)
