"""The defect `SiteStateLost`: a site lacks the state that goes with its last result that counted."""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Sequence
from typing import override

from ...api.config import SiteConfig
from ...api.defects import Defect
from ...api.v1alpha1.defects import SITE_STATE_LOST
from ...model.receipt import Receipt
from ...model.task_kinds import FOR_SCRIPTS
from ...tensors.safetensors import Encoder
from ...transport.wire import wire_pb2 as wire
from ..messages import Result
from ..observer import Observer, Received, ReportDefect
from ..outbound import kept_state, local_rule, quantization, state_record
from ..outbound.state_record import Entry
from ..outbound.withheld import LOST_KEEP, LOST_RESIDUAL, LOST_WORKFLOW_STATE
from ..weights.module_watch import ModuleWatch

log = logging.getLogger("fedjob")


class LostStateCheck(Observer):
    """Compares the state directory with what the server has counted, and secures the state before a result leaves.

    It looks again after each step that reads a state, because only reading finds a damaged file.
    has_residuals: whether this process quantizes the updates.
    """

    def __init__(
        self, config: SiteConfig, module_watch: ModuleWatch, report: ReportDefect, *, has_residuals: bool
    ) -> None:
        self._config = config
        self._module_watch = module_watch
        self._report = report
        self._has_residuals = has_residuals
        self._is_asynchronous = config.traits.is_asynchronous
        self._is_first_task = True
        self._key: wire.Key | None = None  # of the current task
        self._entries: list[Entry] = []  # before the result of that task
        self._written: Sequence[Entry] = ()  # by this process, which outlives an emptied directory
        self._reported: set[str] = set()  # for that task

    @override
    def on_arrival(self, task: wire.Task) -> None:
        """Find a loss before the script spends time or ε on the task."""
        if task.key == self._key:
            return
        if self._is_first_task and self._has_residuals:  # a stored noised update is quantized without `on_send`
            with contextlib.suppress(OSError):
                kept_state.last_file(self._config.work / quantization.FOLDER, task.counted)
        self._is_first_task = False
        self._key = task.key
        self._entries = state_record.read(self._config.work) or list(self._written)
        self._reported = set()
        self._check_workflow_state(task)
        self._check_residual(task)
        self._check_keep(task, keeps_state=self._module_watch.is_patched_trainer)

    @override
    def on_receive(self, received: Received) -> None:
        """Find a damaged state that the script should have got."""
        self._check_workflow_state(received.task)
        self._check_keep(received.task, keeps_state=False)

    @override
    def on_encode(self, result: Result) -> None:
        """Report an empty directory once the script turns out to keep state, and record the result."""
        task = result.task
        has_keep = result.model.keep is not None
        kept = self._check_keep(task, keeps_state=has_keep or self._module_watch.is_patched_trainer)
        if _can_count(task):
            number = task.key.round + 1
            entry = Entry(number, task.rounds, number if has_keep else kept)
            self._write(state_record.with_entry(self._entries, entry, task.counted))

    @override
    def on_send(self, result: Result, parts: Sequence[Encoder]) -> None:
        """Flush the result's states to disk, so that a power cut loses none that has counted. Raises OSError."""
        self._check_residual(result.task)
        work = self._config.work
        for folder in (work, work / quantization.FOLDER, work / local_rule.FOLDER):
            kept_state.sync(folder, result.task.key)

    @override
    def on_answer(self, task: wire.Task, receipt: Receipt, result: Result | None) -> None:
        """Forget a result that does not count."""
        if result is not None and not receipt.accepted and _can_count(task):
            self._write(self._entries)
        self._key = None

    def _check_workflow_state(self, task: wire.Task) -> None:
        if local_rule.has_state(task, self._config) and local_rule.is_lost(task, self._config):
            self._lose(LOST_WORKFLOW_STATE, task)

    def _check_residual(self, task: wire.Task) -> None:
        if not (self._has_residuals and quantization.applies(task, self._config)):
            return
        expected = task.counted
        found = kept_state.find_round(self._config.work / quantization.FOLDER, task.counted)
        if self._is_asynchronous and (last := state_record.find_last(self._entries, task, is_asynchronous=True)):
            expected = last.round
        elif self._is_asynchronous and found and not self._entries:  # fedjob 0.5 kept no record
            expected = found
        if found < expected:
            self._lose(LOST_RESIDUAL, task)

    def _check_keep(self, task: wire.Task, *, keeps_state: bool) -> int | None:
        """Report a lost `keep`. Return the round of the state that the script continues from, as in `Entry.kept`."""
        if task.key.HasField("sender"):  # another site does not know what has counted
            return None
        found = kept_state.find_round(self._config.work, task.counted)
        expected = state_record.expect_kept(self._entries, found, task, is_asynchronous=self._is_asynchronous)
        if expected is None and not keeps_state:
            return None
        if expected is None or found < expected:
            self._lose(LOST_KEEP, task)
        return found

    def _lose(self, what: str, task: wire.Task) -> None:
        if what not in self._reported:
            self._reported.add(what)
            cause = f"{what}; {self._config.work} lacks it for round {task.counted}"
            log.warning("%s", cause)  # also if the job accepts it
            self._report(Defect(SITE_STATE_LOST, cause))

    def _write(self, entries: Sequence[Entry]) -> None:
        """Write the record. A script that keeps no state does not depend on it, nor on a writable directory."""
        self._written = entries
        is_needed = self._has_residuals or any(entry.kept for entry in entries)
        with kept_state.explain_errors() if is_needed else contextlib.suppress(OSError):
            state_record.write(self._config.work, entries, durable=is_needed)


def _can_count(task: wire.Task) -> bool:
    return FOR_SCRIPTS[task.key.kind].trains and not task.key.HasField("sender")
