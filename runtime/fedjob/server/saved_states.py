"""The workflow's states on disk: resuming from that of an earlier process, and saving one after each round."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any

from ..base.files import exists
from ..telemetry.records import HISTORY_FILE, read_history
from ..transport.objects.chunks import CHUNK_BYTES
from ..workflows.algorithm import State
from . import master_file
from .job_run import JobRun, algorithm_of
from .state import checkpoint
from .stop_rule import plan_rounds

_LONGEST_SYNC_SECONDS = 86_400.0
CHECKPOINT = "checkpoint"


def resume(run: JobRun) -> State | None:
    """Load the state of an earlier process and restore its progress; None if there is none. Raises StateError."""
    saved = _load_checkpoint(run)
    if saved is None:
        return None
    state, running_seconds = saved
    progress = run.progress
    # A round that was recorded but not yet saved when the process died runs again.
    history = [record for record in read_history(run.config.run / HISTORY_FILE) if record.round < state.round]
    # First, or a status that is written meanwhile would show the recalled rounds as new ones.
    progress.recalled_rounds = min(sum(record.kind == "Train" for record in history), run.spec.workflow.rounds)
    progress.recall(history)
    planned_rounds = plan_rounds(run.spec.workflow, run).workflow.rounds
    if progress.trained_rounds < min(state.round, planned_rounds):
        # The job was complete and evaluated, and has been given more rounds.
        state = replace(state, round=progress.trained_rounds)
    run.coordinator.add_running_seconds(running_seconds)
    if run.protections.forbid_repeated_rounds:
        _sync_now(run)
    run.coordinator.resume_from(state.round)
    run.coordinator.restore_contributions(history)
    run.coordinator.metric_weights.follow(history)
    progress.completed_rounds = progress.recalled_rounds
    return master_file.restore(run.spec, state)


def _load_checkpoint(run: JobRun) -> tuple[Any, float] | None:
    """Return the newest state whose rounds are all in the history, and the job's running time until then."""
    algorithm = algorithm_of(run.config)
    recorded = {record.round for record in read_history(run.config.run / HISTORY_FILE)}

    def is_in_history(state: State) -> bool:
        return recorded.issuperset(range(state.round))

    def upgrade(stored: dict[str, Any]) -> dict[str, Any]:
        return algorithm.upgrade(stored, run.spec.workflow)

    load = partial(checkpoint.load, run.config.state / CHECKPOINT, algorithm.state, is_in_history, upgrade)
    return run.coordinator.retry_while_disk_full(load)


class StateSaver:
    """Saves the states of a run. sync: the class that makes them durable in the background."""

    def __init__(self, run: JobRun, sync: type[checkpoint.BackgroundSync]) -> None:
        self._run = run
        self._coordinator = run.coordinator
        self._folder = run.config.state / CHECKPOINT
        self._history = run.config.run / HISTORY_FILE
        self._background = sync(self._folder, [self._history], run.coordinator.recycled)
        self._make_room: Callable[[], None] = lambda: None

    def save_first(self, state: State) -> None:
        """Save the state before the first round."""
        running_seconds = self._coordinator.running_seconds()
        self._coordinator.retry_while_disk_full(partial(checkpoint.save, self._folder, state, running_seconds))
        self._sync()

    def plan_disk_space(self, state: State, spare_bytes: int) -> None:
        """Decide how to make room before each further state. spare_bytes: that the job does not need.

        Rounds that run ahead of the sync take two more states, so a job that is short of space waits for it.
        """
        state_bytes = checkpoint.size_of(state)
        if state_bytes < CHUNK_BYTES:
            return
        if self._run.spec.model.has_master_weights and spare_bytes >= 2 * state_bytes:
            self._make_room = self._background.remove_skipped
        else:
            self._background.saved()  # an earlier process may have left its newest state unsynced
            self._make_room = self._background.wait

    def save(self, state: State, before_valid: Callable[[], None]) -> None:
        """Save the state after a round. before_valid: is called once its trees are written, and again on a retry."""
        master_file.skip(self._run.spec, state)
        running_seconds = self._coordinator.running_seconds()
        recycled = self._coordinator.recycled
        save = partial(checkpoint.save, self._folder, state, running_seconds, before_valid, recycled, [self._history])
        self._coordinator.retry_while_disk_full(self._make_room)
        self._coordinator.retry_while_disk_full(save)
        self._sync()

    def _sync(self) -> None:
        if self._run.protections.forbid_repeated_rounds:
            _sync_now(self._run)
        else:
            self._background.saved()

    def wait(self) -> None:
        """Wait until the newest state is synced and older ones are removed."""
        self._background.wait()

    def close(self) -> None:
        """Wait until the newest state is synced, but hardly beyond the job's deadline."""
        seconds_left = self._coordinator.limits.active_seconds - self._coordinator.running_seconds()
        self._background.close(min(max(seconds_left, 1.0), _LONGEST_SYNC_SECONDS))


def _sync_now(run: JobRun) -> None:
    """Return once the newest state and the history would survive a power cut."""
    history = run.config.run / HISTORY_FILE
    also = [history] if exists(history) else []
    sync = partial(checkpoint.make_durable, run.config.state / CHECKPOINT, also, run.coordinator.recycled)
    run.coordinator.retry_while_disk_full(sync)
