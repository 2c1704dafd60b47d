"""The batch jobs of one client, one at a time. All that is known of them is in a folder, so a restart loses nothing.

tasks/     the folders of tasks; the resident client and the script write there
request/   the task that the resident client wants to be run
public/    the state and the log of its batch job; read-only for the resident client
job.json   the record of that batch job, written before it is submitted
job-ID/    its scripts, files and scratch space; never reused, as a node may keep a stale NFS handle
"""

from __future__ import annotations

import logging
import os
import secrets
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from pydantic import BaseModel

from fedjob.api.backoff import backoff_seconds
from fedjob.api.config import TASK_ANSWER_FILE
from fedjob.base.files import atomic_write, exists, make_folder
from fedjob.base.text.formatting import bytes_text
from fedjob.per_task import queue_files
from fedjob.per_task.queue_files import BatchState

from .. import folders
from ..engines.engine import Bind
from . import commands, endings
from .commands import QueueEntry
from .endings import End

log = logging.getLogger(__name__)

_ID_BYTES: Final = 128
_POLL_SECONDS: Final = 10.0  # clusters ask their users not to call squeue more often
_FIRST_POLL_SECONDS: Final = 1.0
_SUBMIT_PAUSE_SECONDS: Final = 30.0  # after sbatch has failed; a request that timed out may still arrive
_LONGEST_RETRY_SECONDS: Final = 300.0
_DISK_CHECK_SECONDS: Final = 60.0

Prepare = Callable[[Path, str], list[str]]
"""Writes the scripts of a batch job into a folder, for a task with this ID. Returns the options of sbatch."""


class _Record(BaseModel):
    """name: in Slurm. created: Unix time. is_submitted: Slurm is known to have accepted it.

    clusters: see `find_clusters`. interruptions: of the task's earlier batch jobs. interruption: the latest cause.
    """

    task: str
    name: str
    created: float
    is_submitted: bool = False
    folder: str = "job"
    clusters: str = ""
    interruptions: int = 0
    interruption: str = ""


def _create_record(task: str) -> _Record:
    # Found by this name after a restart. No earlier batch job that Slurm still lists has it.
    suffix = secrets.token_hex(6)
    return _Record(task=task, name=f"fedjob-{task[:-26]}-{suffix}", created=time.time(), folder=f"job-{suffix}")


class Batch:
    """The folder of one client. Its coroutines raise EngineError, OSError and what `Prepare` does.

    activity: where the script is, for the job's status.
    """

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.activity = ""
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

    @property
    def has_batch_job(self) -> bool:
        """Whether a batch job may be queued or running."""
        return self._read_record() is not None

    def awaits_submission(self) -> bool:
        """Return whether the resident client asks for a task that is due to be submitted."""
        record = self._read_record()
        if record is None:
            return bool(self._read_request())
        return record.task == self._read_request() and not record.is_submitted and time.monotonic() >= self._due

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
            record = _create_record(wanted)
            self._write_record(record)
            await self._submit(record, prepare)

    async def withdraw(self) -> bool:
        """Cancel the batch job, as its client is gone. Return whether none is left."""
        if self._read_request():
            (self.folder / "request" / queue_files.REQUEST_FILE).unlink()
        if (record := self._read_record()) is not None:
            await self._discard(record)
        return not self.has_batch_job

    async def _submit(self, record: _Record, prepare: Prepare) -> None:
        self._due = time.monotonic() + _SUBMIT_PAUSE_SECONDS
        self.activity = f"{_name_task(record.task)}: cannot submit the batch job; see the site's log"
        files = self.folder / record.folder
        make_folder(files, 0o700)
        options = prepare(files, record.task)
        record = record.model_copy(update={"clusters": commands.find_clusters(options)})
        self._write_record(record)
        await commands.submit(record.name, files, self._name_log(record), options)
        self._write_record(record.model_copy(update={"is_submitted": True}))
        log.info("submitted a batch job", extra={"object": record.name})
        self._poll_soon()
        self._describe_waiting(record)

    async def _follow(self, record: _Record, prepare: Prepare | None, limit_bytes: int | None) -> None:
        files = self.folder / record.folder
        exit_code = commands.read_exit_code(files) if exists(files) else None
        # Otherwise only Slurm knows the cause: a preempted script may exit with any code.
        if exit_code == 0 and self._has_answer(record):
            self._publish_end(record, End(exit_code))
            return
        if record.is_submitted:
            self._describe_waiting(record)
        if time.monotonic() < self._due:
            return
        await self._poll(record)

        has_started = exists(files / commands.STARTED)
        if not record.is_submitted and (self._entry is not None or has_started):
            self._write_record(record.model_copy(update={"is_submitted": True}))
        elif not record.is_submitted:
            if prepare is not None:
                await self._submit(record, prepare)
        elif self._entry is None or self._entry.has_ended:
            await self._conclude(record, exit_code)
        elif limit_bytes is not None and await self._exceeds(record, limit_bytes):
            self._problem = f"the batch job's /tmp and log exceed {bytes_text(limit_bytes)} (limits.ephemeral-storage)"
            await commands.cancel(record.name, record.clusters)

    async def _conclude(self, record: _Record, exit_code: int | None) -> None:
        """Publish the end of a batch job that has left the queue, or replace one that the cluster has ended."""
        state = self._entry.state if self._entry is not None else ""
        self._gone_since = self._gone_since or time.monotonic()
        fault = commands.read_fault(self.folder / record.folder)
        end = endings.judge(state, exit_code, time.monotonic() - self._gone_since, fault)
        if self._problem:
            end = End(problem=self._problem)
        if end is None:
            return
        if self._entry is None:  # it may only be hidden from this account
            await commands.cancel(record.name, record.clusters)
        if end.is_interruption and not self._has_answer(record):
            await self._replace(record, end.problem)
        else:
            self._publish_end(record, end)

    async def _replace(self, record: _Record, cause: str) -> None:
        """Record another batch job for the same task, which is submitted after a pause."""
        history = {"interruptions": record.interruptions + 1, "interruption": cause, "clusters": record.clusters}
        self._write_record(_create_record(record.task).model_copy(update=history))
        log.warning("%s; submitting the task again", cause, extra={"object": record.name})
        self.activity = f"{_name_task(record.task)}: {cause}; submitting it again"
        pause_seconds = backoff_seconds(record.interruptions, first=_FIRST_POLL_SECONDS, longest=_LONGEST_RETRY_SECONDS)
        self._due = time.monotonic() + pause_seconds
        self._entry = None
        self._gone_since = None
        await folders.delete_tree(self.folder / record.folder)

    async def _discard(self, record: _Record) -> None:
        """Cancel a batch job, and forget it once none of its processes can write any more."""
        if not self._has_ended(record):
            if time.monotonic() < self._due and self._problem:
                return
            self._problem = self._problem or "cancelled"
            await commands.cancel(record.name, record.clusters)
            self._poll_soon()
            await self._poll(record)
            if self._entry is not None and not self._entry.has_ended:
                return
            log.info("cancelled a batch job", extra={"object": record.name})
            self.activity = "no batch job"
        await folders.delete_tree(self.folder / record.folder)
        for path in (self._name_log(record), self._state_file, self.folder / "job.json"):
            path.unlink(missing_ok=True)
        self._entry, self._gone_since, self._problem = None, None, ""

    async def _poll(self, record: _Record) -> None:
        self._due = time.monotonic() + self._pause_seconds
        self._pause_seconds = min(2 * self._pause_seconds, _POLL_SECONDS)
        self._entry = await commands.look_up(record.name, record.clusters)

    def _poll_soon(self) -> None:
        self._pause_seconds = _FIRST_POLL_SECONDS
        self._due = time.monotonic() + _FIRST_POLL_SECONDS

    async def _exceeds(self, record: _Record, limit_bytes: int) -> bool:
        if time.monotonic() < self._measured_at + _DISK_CHECK_SECONDS:
            return False
        self._measured_at = time.monotonic()
        return await folders.measure_bytes(self.folder / record.folder, self._name_log(record)) > limit_bytes

    def _describe_waiting(self, record: _Record) -> None:
        task, queued = _name_task(record.task), self._describe_queue_time(record)
        again = f"; submitted again because {record.interruption}" if record.interruption else ""
        if (self.folder / record.folder / commands.STARTED).exists():
            self.activity = f"{task}: running in Slurm, after {queued} in the queue{again}"
            return
        reason = self._entry.public_reason if self._entry is not None else ""
        why = f" ({reason})" if reason else ""
        self.activity = f"{task}: in the Slurm queue for {queued}{why}{again}"

    def _describe_queue_time(self, record: _Record) -> str:
        """Return the time in whole minutes, as each change is a write at the site and at the hub."""
        try:
            until = (self.folder / record.folder / commands.STARTED).stat().st_mtime
        except FileNotFoundError:
            until = time.time()
        minutes = int(until - record.created) // 60
        return f"{minutes} min" if minutes > 0 else "under 1 min"

    def _publish_end(self, record: _Record, end: End) -> None:
        state = BatchState(task=record.task, has_ended=True, exit_code=end.exit_code, problem=end.problem)
        atomic_write(self._state_file, state.model_dump_json().encode())
        self.activity = f"no batch job; the last one spent {self._describe_queue_time(record)} in the Slurm queue"
        log.info("a batch job has ended", extra={"object": record.name, "exit_code": end.exit_code, "why": end.problem})

    def _has_answer(self, record: _Record) -> bool:
        return os.path.lexists(self.bind_tasks().source / record.task / TASK_ANSWER_FILE)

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
