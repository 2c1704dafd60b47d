"""A site's estimates on its disk. Each goes with a result, as a script's state does; see `kept_state`."""

from __future__ import annotations

import errno
import math
import shutil
from dataclasses import dataclass
from pathlib import Path

from ...api.config import SiteConfig, state_limit_bytes
from ...api.endings import STATE_UNWRITABLE
from ...api.v1alpha1.names import STATE_FOLDER
from ...base.files import recycle
from ...base.text.formatting import bytes_text
from ...tensors.tree import Tree, in_memory
from ...transport.objects.tensor_file import TensorFile, write
from ...transport.wire import wire_pb2 as wire
from ..link.delta_base import count_other_models
from ..outbound import kept_state
from .estimate import Estimate, OpenRound, TrainedRound

_DIRECTORY = "overlap"  # within the site's work directory
_MODEL, _DRIFT, _MOMENTUM, _OPTIMIZER = _KINDS = "model", "drift", "momentum", "optimizer"
_RESULT, _OFFSET = _SCRATCH = "result.safetensors", "offset.safetensors"


@dataclass(frozen=True)
class Start:
    """The files that a script receives in place of a task's parts. optimizer: what it has sent as optimizer_params."""

    model: TensorFile
    optimizer: TensorFile | None


class EstimateFiles:
    """The directory of a site's estimates. Methods that write raise OSError."""

    def __init__(self, config: SiteConfig) -> None:
        self._work = config.work
        self._root = config.work / _DIRECTORY
        self._recycled = self._root / "recycled"
        self._models = count_other_models(config)
        self._has_momentum = config.traits.keeps_momentum

    def create(self, model_bytes: int) -> None:
        """Create the directory, unless it exists. Raises OSError if the files of all rounds would not fit."""
        if self._root.exists():
            return
        needed = self._models * model_bytes
        free = shutil.disk_usage(self._work).free + model_bytes  # the global model is there already
        room = min(free, state_limit_bytes() or math.inf)
        if room < needed:
            lack = f"overlap needs {bytes_text(needed)} in {self._work}, which has room for {bytes_text(int(room))}"
            raise OSError(errno.ENOSPC, f"{lack}: {STATE_UNWRITABLE}")
        with kept_state.explain_errors():
            self._root.mkdir()

    def load(self, counted: int) -> tuple[Start, Estimate] | None:
        """Return what goes with the site's last result that has counted; None if a part of it is lost or damaged."""
        files = {kind: self._open(kind, counted) for kind in _KINDS}
        model, optimizer = files[_MODEL], files[_OPTIMIZER]
        lacks_momentum = self._has_momentum and files[_MOMENTUM] is None
        if model is None or optimizer is None or files[_DRIFT] is None or lacks_momentum:
            return None
        return _make_start(model, optimizer), Estimate(model, files[_DRIFT], files[_MOMENTUM])

    def _open(self, kind: str, counted: int) -> TensorFile | None:
        file = kept_state.last_file(self._root / kind, counted)
        return file if kept_state.find_round(self._root / kind, counted) == counted else None

    def copy_result(self, result: Tree) -> TensorFile:
        """Write the script's tensors to a file, as it is about to overwrite them."""
        return self._replace(_RESULT, result)

    def save_offset(self, opened: OpenRound) -> None:
        """Compute `OpenRound.offset`, which then reads its file."""
        self._replace(_OFFSET, opened.offset)

    def _replace(self, name: str, tree: Tree) -> TensorFile:
        path = self._root / name
        with kept_state.explain_errors():
            recycle([path] if path.exists() else [], self._recycled)
            return write(path, tree, self._recycled)

    def save_start(self, task: wire.Task, trained: TrainedRound, optimizer: Tree | None) -> Start:
        """Save what the script needs for its next round, in place of the oldest files."""
        for kind in _KINDS:
            recycle(kept_state.list_stale(self._root / kind, task.counted), self._recycled)
        model = self._save(_MODEL, task.key, trained.estimate_model())
        # An empty file tells a script without optimizer_params from one whose file is lost.
        saved = self._save(_OPTIMIZER, task.key, optimizer or in_memory({}))
        return _make_start(model, saved)

    def complete(self, key: wire.Key, opened: OpenRound, start: Start) -> Estimate:
        """Save the rest of the next estimate, and flush all of it to disk."""
        drift = self._save(_DRIFT, key, opened.estimate_drift())
        momentum = None
        if self._has_momentum:
            momentum = self._save(_MOMENTUM, key, opened.estimate_momentum(start.model))
        for kind in _KINDS:
            kept_state.sync(self._root / kind, key)
        return Estimate(start.model, drift, momentum)

    def _save(self, kind: str, key: wire.Key, tree: Tree) -> TensorFile:
        return kept_state.save_tree(self._root / kind, key, tree, self._recycled)

    def conclude(self) -> None:
        """Delete the files of a complete job from a pod's volume. A local run keeps them: it may get more rounds."""
        for name in _SCRATCH:
            (self._root / name).unlink(missing_ok=True)
        shutil.rmtree(self._recycled, ignore_errors=True)
        if self._work == Path(STATE_FOLDER):
            shutil.rmtree(self._root, ignore_errors=True)


def _make_start(model: TensorFile, optimizer: TensorFile) -> Start:
    return Start(model, optimizer if optimizer.layout.specs else None)
