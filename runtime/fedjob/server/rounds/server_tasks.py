"""Tasks and notes that the workflow sends to sites."""

from __future__ import annotations

import json
from collections.abc import Mapping
from functools import partial
from typing import NamedTuple

from ...errors import JobFailed
from ...model.header import Header
from ...model.task_kinds import FOR_SCRIPTS
from ...transport.objects.tensor_file import TensorFile
from ...workflows.peers import Message
from ..state import sent_tasks
from ..state.description_record import DescriptionRecord
from .dispatcher import Dispatcher
from .events import Begin
from .quorum import Rule
from .site_tasks import SiteTasks, read_saved_tasks
from .task import TaskKey, TaskState, restore
from .task_files import TaskFiles, packed_parts, part_sizes, sent_parts


class WrittenParts(NamedTuple):
    """The tensors of a task on disk; see `TaskFiles`."""

    parts: Mapping[str, TensorFile]
    packed: Mapping[str, TensorFile]


class ServerTasks:
    """Writes the workflow's tasks to disk and sends them. Only the workflow's thread calls it."""

    def __init__(self, dispatcher: Dispatcher, site_tasks: SiteTasks, described: DescriptionRecord) -> None:
        self._dispatcher = dispatcher
        self._site_tasks = site_tasks
        self._described = described

    def send(self, task: Message, sites: frozenset[str], rule: Rule | None) -> TaskKey:
        """Send a task, or resume it after a restart; return its key. rule: None for a note."""
        dispatcher = self._dispatcher
        key = dispatcher.tasks.reserve_key(task.kind, task.round)

        # Outside the transaction: the files may be large, and sites connect meanwhile.
        journal = dispatcher.folders.open_journal(task.round)
        files = self._write_files(task, key, is_note=rule is None)
        # The initial model is not requested by the workflow.
        if dispatcher.limits.verifies_replay and not files.kind.once:
            self._verify_replay(files, sites)
        files.restore(journal)
        state = TaskState(key, sites, rule, part_sizes(files.parts))
        restore(state, journal.records, files.results)
        sent_by_sites = list(read_saved_tasks(journal, key))

        with dispatcher.transaction():
            dispatcher.tasks.add_reserved(files)
            dispatcher.handle_with_retries(Begin(state, journal.elapsed_seconds()))
            for saved in sent_by_sites:
                dispatcher.folders.retry_while_disk_full(partial(self._site_tasks.send_saved, *saved))
        return key

    def send_optional(self, task: Message, site: str) -> TaskKey:
        """Send one site a task that needs no result to close; return its key."""
        kind = self._dispatcher.kinds[task.kind]
        rule = self._dispatcher.limits.choose_rule(kind, 0, is_optional=True)
        return self.send(task, frozenset([site]), rule)

    def write_parts(self, task: Message, key: TaskKey) -> WrittenParts:
        """Write the tensors of a task to the folder of its round, in the form in which they travel."""
        folders = self._dispatcher.folders
        folder = folders.open_journal(key.round).folder
        write = partial(sent_parts, task, key, folder, self._dispatcher.limits, folders.recycled)
        parts = folders.retry_while_disk_full(write)
        packed = folders.retry_while_disk_full(partial(packed_parts, parts, key, folder, folders.recycled))
        return WrittenParts(parts, packed)

    def _verify_replay(self, files: TaskFiles, sites: frozenset[str]) -> None:
        """Raise JobFailed if an earlier process has sent another task under this key."""
        key = files.key
        folders = self._dispatcher.folders
        meta = json.loads(files.header or "{}").get("meta") or {}
        content = [sorted(sites), meta, sorted(part_sizes(files.parts))]
        name = f"{key.kind}.{key.number}.1"  # stored runs have this suffix
        if not folders.retry_while_disk_full(partial(sent_tasks.record, folders.folder(key.round), name, content)):
            raise JobFailed(
                "WorkflowFailed",
                f"{key.text}: after a restart, the workflow sent another task than before, so the sites' results do "
                "not fit; make it deterministic, or resume the job to start this round again",
            )

    def _write_files(self, task: Message, key: TaskKey, *, is_note: bool) -> TaskFiles:
        written = self.write_parts(task, key)
        return TaskFiles(
            key=key,
            header=self._encode_header(task),
            kind=self._dispatcher.kinds[task.kind],
            parts=written.parts,
            masters=task.parts,
            attempt=self._dispatcher.attempt,
            note=is_note,
            encodings=task.encodings,
            packed=written.packed,
            rounds_stochastically=self._dispatcher.limits.rounds_stochastically,
        )

    def _encode_header(self, task: Message) -> str:
        """Return the JSON that travels with a task; "" if it has nothing to say."""
        description = self._described.packed if task.kind in FOR_SCRIPTS else ""
        header = Header(task.num_examples, task.metrics, task.meta, held=task.held).described(description)
        return header.to_json() if header != Header() else ""
