"""Tasks and notes that sites send to other sites. They pass through the server, which keeps them like its own.

The journal has what a restarted server needs to send them again. It does so once the workflow has sent the
task on which the sender works.
"""

from __future__ import annotations

import logging
from collections.abc import Container, Iterator, Mapping
from dataclasses import replace
from typing import Any

from ...api.limits import SENT_HEADER_BYTES
from ...api.result import Absence
from ...errors import StateError
from ...model.header import Header, read_header
from ...model.task_kinds import SEALED_TASK, TaskKind
from ...transport.objects.partial import journal_entry
from ...transport.objects.tensor_file import TensorFile, open_tensor_file
from ...transport.wire import wire_pb2 as wire
from ...workflows.peers import Close
from ...workflows.validation import check_task
from ..state.journal import Journal
from .dispatcher import Dispatcher
from .events import Begin
from .limits import Limits
from .quorum import Rule
from .task import TaskKey, TaskState, restore
from .task_files import TaskFiles, part_sizes

# A site's task must close while there is time left to use its results.
_SHARE = 0.9  # of the time that is left for the task on which the sender works
log = logging.getLogger(__name__)


class SiteTasks:
    """Checks and sends the tasks of sites. Call it within a transaction of the dispatcher."""

    def __init__(self, dispatcher: Dispatcher) -> None:
        self._dispatcher = dispatcher
        self._announced_bytes: dict[TaskKey, int] = {}  # in this round

    def admit(self, key: TaskKey, announce: wire.Announce) -> Header | Absence:
        """Validate the announcement of a site's task, and count its size: return its header, or why it is refused."""
        rule = announce.rule
        names = [part.name for part in announce.parts]
        kind = self._kind(key, names)
        clients = self._dispatcher.sites.training
        if key.parent.kind not in kind.within or rule.note != kind.note:
            why = f"in this workflow, a site that works on {key.parent.kind} sends no {key.kind}"
            return Absence("NotAllowed", why)
        if not (set(rule.sites) <= set(clients) and rule.sites):
            return Absence("Malformed", f"a message needs receivers, among {', '.join(clients)}")
        if refusal := check_task(kind, names):
            return refusal
        if refusal := self._count_announced(key, sum(part.size for part in announce.parts)):
            return refusal
        return read_header(announce.header)

    def _count_announced(self, key: TaskKey, size: int) -> Absence | None:
        """Add the size of a task to what its site sends in this round, or return why that is too much."""
        sizes = {**self._announced_bytes, key: size}
        total = sum(each for other, each in sizes.items() if other.site == key.site)
        max_bytes = self._dispatcher.limits.max_bytes
        if total > max_bytes:
            expected = f"expected at most {max_bytes} (spec.model.exchange.maxBytes)"
            return Absence("TooLarge", f"{key.site} sends {total} bytes to other sites in this round, {expected}")
        self._announced_bytes = sizes
        return None

    def finish_round(self) -> None:
        """Reset the count of announced bytes."""
        self._announced_bytes = {}

    def check_headers(self, key: TaskKey, parts: Mapping[str, TensorFile]) -> Absence | None:
        """Bound what the server holds in memory of the tasks of a site."""
        earlier = [files for files in self._dispatcher.tasks.all_files() if files.key.site == key.site]
        sent = [part for files in earlier for part in files.parts.values()]
        most = SENT_HEADER_BYTES.value
        if sum(part.layout.data_start for part in [*sent, *parts.values()]) > most:
            return Absence("TooLarge", f"the headers of all parts sent in this round exceed {most} bytes")
        return None

    def send(self, key: TaskKey, announce: wire.Announce, parts: Mapping[str, TensorFile]) -> None:
        """Send a task on behalf of a site. Raises OSError if the journal cannot be written."""
        rule = announce.rule
        facts = {
            "sites": list(rule.sites),
            "rule": None if rule.note else [rule.quorum, self._deadline_seconds(key), rule.close_at_quorum],
            "header": announce.header,
            "parts": {name: journal_entry(part) for name, part in parts.items()},
        }
        self.send_saved(key, facts, parts)

    def send_saved(self, key: TaskKey, facts: Mapping[str, Any], parts: Mapping[str, TensorFile]) -> None:
        """Send a task that is on disk. facts: as in the journal."""
        dispatcher = self._dispatcher
        journalled = {name: facts[name] for name in ("sites", "rule", "header", "parts")}
        journal = dispatcher.folders.journal(key.round)
        kind = self._kind(key, parts)
        files = TaskFiles(key, kind, parts, parts, dispatcher.attempt, facts["header"], note=facts["rule"] is None)
        files.restore(journal)
        receivers = frozenset(facts["sites"]) & set(dispatcher.sites.training)
        rule = _read_rule(facts["rule"], dispatcher.kinds[key.kind], dispatcher.limits)
        state = TaskState(key, receivers, rule, part_sizes(parts))
        restore(state, journal.records, files.results)
        dispatcher.tasks.add(files)
        dispatcher.handle(Begin(state, facts=journalled))

    def _kind(self, key: TaskKey, parts: Container[str]) -> TaskKind:
        kind = self._dispatcher.kinds[key.kind]
        return kind.sealed if SEALED_TASK in parts else kind

    def _deadline_seconds(self, key: TaskKey) -> float:
        return _SHARE * self._dispatcher.tasks.seconds_to_deadline(key.parent)


def read_saved_tasks(
    journal: Journal, parent: TaskKey
) -> Iterator[tuple[TaskKey, Mapping[str, Any], dict[str, TensorFile]]]:
    """Yield the journal's tasks that belong to this one. Reads their files; a site repeats those that are damaged."""
    for entry in list(journal.records):
        kind, number, *sender = entry.get("ask") or ["", 0]
        if entry["event"] != "asked" or sender[1:] != [parent.kind, parent.number]:
            continue
        key = TaskKey(kind, parent.round, number, tuple(sender))
        try:
            parts = {
                name: open_tensor_file(journal.folder / part["file"], part["digest"])
                for name, part in entry["parts"].items()
            }
        except StateError as e:
            log.warning("lost a task of site %s: %s", sender[0], e, extra={"site": sender[0]})
        else:
            yield key, entry, parts


def _read_rule(saved: tuple[int, float, bool] | None, kind: TaskKind, limits: Limits) -> Rule | None:
    """Return the rule of a site's task. It awaits the same sites as a task of the server, within its own time."""
    if not saved:
        return None
    quorum, seconds, closes_at_quorum = saved
    close: Close = "Quorum" if closes_at_quorum else "Deadline"
    rule = limits.choose_rule(kind, quorum, close, is_optional=not quorum)
    if not rule.awaits_all:
        return Rule(quorum, seconds, close)
    wait_seconds = seconds * rule.wait_seconds / rule.longest_seconds
    return replace(rule, deadline_seconds=seconds - wait_seconds, wait_seconds=wait_seconds)
