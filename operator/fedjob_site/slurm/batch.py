"""The batch jobs of one client, one at a time. All that is known of them is in a folder, so a restart loses nothing.

tasks/     the folders of tasks; the resident client and the script write there
request/   the task that the resident client wants to be run
public/    the state and the log of its batch job; read-only for the resident client
job.json   the record of that batch job, written before it is submitted
job/       its scripts, files and scratch space
"""

from __future__ import annotations

import logging
import secrets
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from pydantic import BaseModel

from fedjob.objects.files import atomic_write, make_folder
from fedjob.per_task import queue_files
from fedjob.per_task.queue_files import BatchState
from fedjob.text.formatting import bytes_text

from .. import folders
from ..engines.engine import Bind
from . import commands
from .commands import QueueEntry

log = logging.getLogger(__name__)

_ID_BYTES: Final = 128
_POLL_SECONDS: Final = 10.0  # clusters ask their users not to call squeue more often
_FIRST_POLL_SECONDS: Final = 1.0
_SUBMIT_PAUSE_SECONDS: Final = 30.0  # after sbatch has failed; a request that timed out may still arrive
_LATENCY_SECONDS: Final = 60.0  # for which NFS may hide the exit code of a batch job that has ended
_DISK_CHECK_SECONDS: Final = 60.0
_PROBLEMS: Final = {
    "TIMEOUT": "the batch job has reached the site's time limit for a task (slurm.timeLimitMinutes)",
    "OUT_OF_MEMORY": "the batch job has run out of memory; raise trainer.resources.requests.memory",
    "CANCELLED": "the batch job was cancelled at the site",
    "PREEMPTED": "the batch job was preempted",
    "NODE_FAIL": "the node of the batch job has failed",
}

Prepare = Callable[[Path, str], list[str]]
"""Writes the scripts of a batch job into a folder, for a task with this ID. Returns the options of sbatch."""


class _Record(BaseModel):
    """name: in Slurm. created: Unix time. is_submitted: Slurm is known to have accepted it."""

    task: str
    name: str
    created: float
    is_submitted: bool = False


class Batch:
    """The folder of one client. Its coroutines raise EngineError, OSError and what `Prepare` does.

    activity: where the script is, for the job's status.
    """

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.activity = ""
        self._job = folder / "job"
        self._entry: QueueEntry | None = None
        self._due = 0.0  # of the next call of squeue
        self._pause_seconds = _FIRST_POLL_SECONDS
        self._gone_since: float | None = None
        self._measured_at = time.monotonic()
        self._problem = ""  # why the service has cancelled a batch job that is still wanted

    def create_mounts(self) -> list[Bind]:
        """Create the folders of the resident client, and return its mounts."""
        binds = [
            self.bind_tasks(),
            Bind(self.folder / "request", queue_files.REQUEST_MOUNT, read_only=False),
            Bind(self.folder / "public", queue_files.BATCH_MOUNT),
        ]
        make_folder(self.folder, 0o700)
        for bind in binds:
            make_folder(bind.source)
        return binds

    def bind_tasks(self) -> Bind:
        """Return the mount that the resident client and the script share."""
        return Bind(self.folder / "tasks", queue_files.TASKS_MOUNT, read_only=False)

    async def serve(self, prepare: Prepare | None, limit_bytes: int | None) -> None:
        """Take the next step towards what the resident client asks for.

        prepare: None while that client does not run; its batch job continues then, but none is submitted.
        limit_bytes: of the batch job's scratch space and log.
        """
        record = self._read_record()
        wanted = self._read_request()
        if record is not None and record.task != wanted:
            await self._discard(record)
        elif record is not None and not self._has_ended(record):
            await self._follow(record, prepare, limit_bytes)
        elif record is None and wanted and prepare is not None:
            await folders.delete_tree(self._job)
            # Found by this name after a restart. No earlier batch job that Slurm still lists has it.
            record = _Record(task=wanted, name=f"fedjob-{wanted[:-26]}-{secrets.token_hex(6)}", created=time.time())
            self._write_record(record)
            await self._submit(record, prepare)

    async def withdraw(self) -> bool:
        """Cancel the batch job, as its client is gone. Return whether none is left."""
        if self._read_request():
            (self.folder / "request" / queue_files.REQUEST_FILE).unlink()
        if (record := self._read_record()) is not None:
            await self._discard(record)
        return self._read_record() is None

    async def _submit(self, record: _Record, prepare: Prepare) -> None:
        self._due = time.monotonic() + _SUBMIT_PAUSE_SECONDS
        self.activity = f"{_name_task(record.task)}: cannot submit the batch job; see the site's log"
        make_folder(self._job, 0o700)
        options = prepare(self._job, record.task)
        await commands.submit(record.name, self._job, self._name_log(record), options)
        self._write_record(record.model_copy(update={"is_submitted": True}))
        log.info("submitted a batch job", extra={"object": record.name})
        self._poll_soon()
        self._describe_waiting(record)

    async def _follow(self, record: _Record, prepare: Prepare | None, limit_bytes: int | None) -> None:
        exit_code = commands.read_exit_code(self._job) if self._job.exists() else None
        if exit_code is not None and exit_code < 128:  # else Slurm may know who has sent the signal
            self._publish_end(record, exit_code, "")
            return
        if record.is_submitted:
            self._describe_waiting(record)
        if time.monotonic() < self._due:
            return
        await self._poll(record)

        has_started = (self._job / commands.STARTED).exists()
        if not record.is_submitted and (self._entry is not None or has_started):
            self._write_record(record.model_copy(update={"is_submitted": True}))
        elif not record.is_submitted:
            if prepare is not None:
                await self._submit(record, prepare)
        elif self._entry is None or self._entry.has_ended:
            self._conclude(record, exit_code)
        elif limit_bytes is not None and await self._exceeds(record, limit_bytes):
            self._problem = f"the batch job's /tmp and log exceed {bytes_text(limit_bytes)} (limits.ephemeral-storage)"
            await commands.cancel(record.name)

    def _conclude(self, record: _Record, exit_code: int | None) -> None:
        """Publish the end of a batch job that has left the queue."""
        state = self._entry.state if self._entry is not None else ""
        self._gone_since = self._gone_since or time.monotonic()
        if problem := self._problem or _PROBLEMS.get(state, ""):
            self._publish_end(record, None, problem)
        elif exit_code is not None:
            self._publish_end(record, exit_code, "")
        elif time.monotonic() - self._gone_since > _LATENCY_SECONDS:
            how = f"in the state {state}" if state else "and Slurm has forgotten it"
            self._publish_end(record, None, f"the batch job has ended without an exit code, {how}")

    async def _discard(self, record: _Record) -> None:
        """Cancel a batch job, and forget it once none of its processes can write any more."""
        if not self._has_ended(record):
            if time.monotonic() < self._due and self._problem:
                return
            self._problem = self._problem or "cancelled"
            await commands.cancel(record.name)
            self._poll_soon()
            await self._poll(record)
            if self._entry is not None and not self._entry.has_ended:
                return
            log.info("cancelled a batch job", extra={"object": record.name})
            self.activity = "no batch job"
        await folders.delete_tree(self._job)
        for path in (self._name_log(record), self._state_file, self.folder / "job.json"):
            path.unlink(missing_ok=True)
        self._entry, self._gone_since, self._problem = None, None, ""

    async def _poll(self, record: _Record) -> None:
        self._due = time.monotonic() + self._pause_seconds
        self._pause_seconds = min(2 * self._pause_seconds, _POLL_SECONDS)
        self._entry = await commands.look_up(record.name)

    def _poll_soon(self) -> None:
        self._pause_seconds = _FIRST_POLL_SECONDS
        self._due = time.monotonic() + _FIRST_POLL_SECONDS

    async def _exceeds(self, record: _Record, limit_bytes: int) -> bool:
        if time.monotonic() < self._measured_at + _DISK_CHECK_SECONDS:
            return False
        self._measured_at = time.monotonic()
        return await folders.measure_bytes(self._job, self._name_log(record)) > limit_bytes

    def _describe_waiting(self, record: _Record) -> None:
        task, queued = _name_task(record.task), self._describe_queue_time(record)
        if (self._job / commands.STARTED).exists():
            self.activity = f"{task}: running in Slurm, after {queued} in the queue"
            return
        is_explained = self._entry is not None and self._entry.reason.isalpha() and self._entry.reason != "None"
        why = f" ({self._entry.reason})" if self._entry is not None and is_explained else ""
        self.activity = f"{task}: in the Slurm queue for {queued}{why}"

    def _describe_queue_time(self, record: _Record) -> str:
        """Return the time in whole minutes, as each change is a write at the site and at the hub."""
        try:
            until = (self._job / commands.STARTED).stat().st_mtime
        except FileNotFoundError:
            until = time.time()
        minutes = int(until - record.created) // 60
        return f"{minutes} min" if minutes > 0 else "under 1 min"

    def _publish_end(self, record: _Record, exit_code: int | None, problem: str) -> None:
        state = BatchState(task=record.task, has_ended=True, exit_code=exit_code, problem=problem)
        atomic_write(self._state_file, state.model_dump_json().encode())
        self.activity = f"no batch job; the last one spent {self._describe_queue_time(record)} in the Slurm queue"
        log.info("a batch job has ended", extra={"object": record.name, "exit_code": exit_code, "why": problem})

    def _has_ended(self, record: _Record) -> bool:
        try:
            return BatchState.model_validate_json(self._state_file.read_bytes()).task == record.task
        except FileNotFoundError:
            return False

    def _read_request(self) -> str:
        text = folders.read_end(self.folder / "request" / queue_files.REQUEST_FILE, _ID_BYTES).decode(errors="replace")
        return text if queue_files.TASK_ID.fullmatch(text) else ""

    def _read_record(self) -> _Record | None:
        try:
            return _Record.model_validate_json((self.folder / "job.json").read_bytes())
        except FileNotFoundError:
            return None

    def _write_record(self, record: _Record) -> None:
        atomic_write(self.folder / "job.json", record.model_dump_json().encode())

    @property
    def _state_file(self) -> Path:
        return self.folder / "public" / queue_files.STATE_FILE

    def _name_log(self, record: _Record) -> Path:
        return self.folder / "public" / queue_files.name_log(record.task)


def _name_task(task: str) -> str:
    """Return a task for people. The resident client chooses its ID, so nothing but a number is taken from it."""
    found = queue_files.TASK_ID.fullmatch(task)
    assert found is not None
    others = {"offer": "the initial model", "evaluate": "the evaluation"}
    return others.get(found["kind"], f"round {int(found['round']) + 1}")
