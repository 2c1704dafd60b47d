"""The warning `OptimizerReset` in a script's own loop: a restart has reset state that the script does not keep."""

from __future__ import annotations

import contextlib
import os
import threading
import weakref
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any, override

from ...api.config import SiteConfig
from ...base.files import atomic_write
from ...model.task_kinds import TRAIN
from ...telemetry.warnings import OPTIMIZER_RESET
from ...transport.wire import wire_pb2 as wire
from ..messages import Result
from ..observer import Observer, Received, Warn
from ..weights import frozen, left_behind
from ..weights.carried_state import KerasOptimizers, TorchOptimizers, has_progress
from ..weights.module_watch import ModuleWatch
from ..weights.optimizer_watch import watch_steps

# Within the site's work folder:
_PERSONAL_FILE = "personal-layers"  # their checksums at the last result
_CLEARED_FILE = "optimizer-cleared"  # exists if the script has begun a round by clearing an optimizer's state


class RestartCheck(Observer):
    """Finds what a new process starts afresh, although the script would have carried it on.

    A script may reset its optimizer in every round. So the proof is the next round, in which it does not. If the site
    trains no further round, it suffices that the optimizer was built before the loop, and that no earlier process has
    cleared it.
    """

    def __init__(self, config: SiteConfig, module_watch: ModuleWatch, warn: Warn) -> None:
        self._config = config
        self._module_watch = module_watch
        self._warn = warn
        self._rounds = 0  # in which this process has trained
        self._is_restarted = False  # the site had trained before the first of them
        self._thread: int | None = None  # while the script trains; simulated sites share a process
        self._stepped = weakref.WeakSet[Any]()  # the optimizers of this round
        self._stateful = weakref.WeakSet[Any]()  # in the second round: those that had a state after the first
        self._torch: TorchOptimizers | None = None
        self._keras: KerasOptimizers | None = None
        self._personal: set[str] = set()  # the excluded parameters that this round trains
        self._first_sums: dict[str, tuple[str, int]] = {}  # of those, before the first step of this process

    @override
    def on_receive(self, received: Received) -> None:
        """Watch the steps of a training task."""
        if received.task.key.kind != TRAIN.name or self._module_watch.is_patched_trainer:
            return
        self._rounds += 1
        if self._rounds == 1 and received.task.counted:
            self._is_restarted = True
            self._torch = TorchOptimizers()
            self._keras = KerasOptimizers()
        self._thread = threading.get_ident()
        self._stepped.clear()
        self._personal = set()
        watch_steps(self)

    def note_step(self, optimizer: Any) -> None:
        """Look at an optimizer before its first step of a round."""
        if self._thread != threading.get_ident() or optimizer in self._stepped or self._module_watch.is_patched_trainer:
            return
        self._stepped.add(optimizer)
        self._note_personal_layers(optimizer)
        if optimizer in self._stateful and not has_progress(optimizer):
            with contextlib.suppress(OSError):
                (self._config.work / _CLEARED_FILE).touch()
        if self._torch is None:
            return
        if self._rounds == 1:
            self._torch.note_start(optimizer)
        else:
            self._tell(self._torch.find_carried(optimizer))

    @override
    def on_encode(self, result: Result) -> None:
        """Judge what needs no further round, and the rest if none follows."""
        self._thread = None
        if self._module_watch.is_patched_trainer:
            return
        if result.is_of_training:
            self._stateful = weakref.WeakSet(filter(has_progress, self._stepped) if self._rounds == 1 else ())
            self._check_personal_layers(result.model.keep)
            self._check_keras()
        if result.is_of_last_round or result.is_final_evaluation:
            self._conclude()

    @override
    def on_task(self, task: wire.Task | None) -> None:
        """Judge the rest if the job is complete, or this process ends after one task."""
        if task is None:
            self._conclude()

    def _conclude(self) -> None:
        if self._torch is not None:
            is_cleared = os.path.exists(self._config.work / _CLEARED_FILE)  # noqa: PTH110 - never raises
            self._tell(self._torch.find_built_once(is_cleared=is_cleared))

    def _check_keras(self) -> None:
        if self._keras is None:
            return
        if self._rounds == 1:
            self._keras.note_first_round()
        else:
            self._tell(self._keras.find_carried())
            self._keras = None

    def _note_personal_layers(self, optimizer: Any) -> None:
        parameters = (each for group in optimizer.param_groups for each in group["params"])
        trained = {id(each) for each in parameters if each.grad is not None}
        personal = {name: each for name, each in self._list_excluded().items() if id(each) in trained}
        if self._is_restarted and self._rounds == 1:
            self._first_sums = _take_checksums(personal) | self._first_sums
        self._personal.update(personal)

    def _check_personal_layers(self, keep: Any) -> None:
        """Warn unless they are kept, or the script has loaded them from a file of its own."""
        first_sums, self._first_sums = self._first_sums, {}
        if not self._personal:
            return
        personal = {name: each for name, each in self._list_excluded().items() if name in self._personal}
        unkept = left_behind.find_unsaved(personal, keep) if keep is not None else list(personal)
        if not unkept:
            return
        path = self._config.work / _PERSONAL_FILE
        if first_sums and not _has_text(path, _write_checksums(first_sums)):
            self._tell(["the personal layers"])
        with contextlib.suppress(OSError):
            atomic_write(path, _write_checksums(_take_checksums(personal)).encode(), durable=False)

    def _list_excluded(self) -> dict[str, Any]:
        watch = self._module_watch
        own = frozen.tensors(watch.module) if self._config.include and watch.module is not None else {}
        return {name: each for name, each in own.items() if not watch.chosen(name)}

    def _tell(self, reset: Collection[str]) -> None:
        if reset:
            self._warn(
                OPTIMIZER_RESET,
                f"a restart of the script has reset the state of {' and '.join(sorted(set(reset)))}, so the model "
                "differs from that of an undisturbed job; send that state as keep, and restore it from received.keep",
            )


def _take_checksums(tensors: Mapping[str, Any]) -> dict[str, tuple[str, int]]:
    return {name: frozen.checksum(each) for name, each in tensors.items()}


def _write_checksums(sums: Mapping[str, tuple[str, int]]) -> str:
    return str(sorted(sums.items()))


def _has_text(path: Path, text: str) -> bool:
    with contextlib.suppress(OSError):
        return path.read_bytes() == text.encode()
    return False
