"""Tasks and notes that sites send to other sites. They pass through the server, which keeps them like its own.

The journal has what a restarted server needs to send them again. It does so once the workflow has sent the
task on which the sender works.
"""

from __future__ import annotations

import logging
from collections.abc import Container, Iterator, Mapping
from typing import TYPE_CHECKING, Any

from ..api.limits import SENT_HEADER_BYTES
from ..api.result import Absence
from ..errors import StateError
from ..model.header import Header, read_header
from ..model.task_kinds import SEALED_TASK, TaskKind
from ..objects.partial import journal_entry
from ..objects.tensor_file import TensorFile, open_tensor_file
from ..state.journal import Journal
from ..wire import wire_pb2 as wire
from ..workflows.validation import check_task
from .events import Begin
from .quorum import Rule
from .task import TaskKey, TaskState, restore
from .task_files import TaskFiles

if TYPE_CHECKING:
    from .coordinator import Coordinator

_SHARE = 0.9  # of the time that is left for the task on which the sender works
log = logging.getLogger(__name__)


def check(job: Coordinator, key: TaskKey, announce: wire.Announce) -> Header | Absence:
    """Validate the announcement of a site's task, and note its size: return its header, or why it cannot be sent."""
    rule, names = announce.rule, [part.name for part in announce.parts]
    kind = _kind(job, key, names)
    if key.parent.kind not in kind.within or rule.note != kind.note:
        return Absence("NotAllowed", f"in this workflow, a site that works on {key.parent.kind} sends no {key.kind}")
    if not (set(rule.sites) <= set(job.clients) and rule.sites):
        return Absence("Malformed", f"a message needs receivers, among {', '.join(job.clients)}")
    if why := check_task(kind, names):
        return why
    sizes = {**job.announced, key: sum(part.size for part in announce.parts)}
    if (total := sum(size for other, size in sizes.items() if other.site == key.site)) > job.limits.max_bytes:
        expected = f"expected at most {job.limits.max_bytes} (spec.model.exchange.maxBytes)"
        return Absence("TooLarge", f"{key.site} sends {total} bytes to other sites in this round, {expected}")
    job.announced = sizes
    return read_header(announce.header)


def check_headers(job: Coordinator, key: TaskKey, parts: Mapping[str, TensorFile]) -> Absence | None:
    """Bound what the server holds in memory of the tasks of a site."""
    sent = [part for other, files in job.files.items() if other.site == key.site for part in files.parts.values()]
    if sum(part.layout.data_start for part in [*sent, *parts.values()]) > (most := SENT_HEADER_BYTES.value):
        return Absence("TooLarge", f"the headers of all parts sent in this round exceed {most} bytes")
    return None


def begin(job: Coordinator, key: TaskKey, announce: wire.Announce, parts: Mapping[str, TensorFile]) -> None:
    """Send a task on behalf of a site. Raises OSError if the journal cannot be written."""
    rule = announce.rule
    facts = {
        "sites": list(rule.sites),
        "rule": None if rule.note else [rule.quorum, _seconds(job, key.parent), rule.close_at_quorum],
        "header": announce.header,
        "parts": {name: journal_entry(part) for name, part in parts.items()},
    }
    send(job, key, facts, parts)


def saved(book: Journal, parent: TaskKey) -> Iterator[tuple[TaskKey, Mapping[str, Any], dict[str, TensorFile]]]:
    """Yield the journal's tasks that belong to this one. Reads their files; a site repeats those that are damaged."""
    for entry in list(book.records):
        kind, number, *sender = entry.get("ask") or ["", 0]
        if entry["event"] != "asked" or sender[1:] != [parent.kind, parent.number]:
            continue
        key = TaskKey(kind, parent.round, number, tuple(sender))
        try:
            parts = {name: open_tensor_file(book.folder / p["file"], p["digest"]) for name, p in entry["parts"].items()}
        except StateError as e:
            log.warning("lost a task of site %s: %s", sender[0], e, extra={"site": sender[0]})
        else:
            yield key, entry, parts


def send(job: Coordinator, key: TaskKey, facts: Mapping[str, Any], parts: Mapping[str, TensorFile]) -> None:
    """Send a task that is on disk. facts: as in the journal."""
    told = {name: facts[name] for name in ("sites", "rule", "header", "parts")}
    book, kind, rule = job.journals[key.round], _kind(job, key, parts), facts["rule"]
    files = TaskFiles(key, kind, parts, parts, job.attempt, header=facts["header"], note=rule is None)
    files.restore(book)
    sizes = tuple((name, part.size, part.digest) for name, part in parts.items())
    task = TaskState(key, frozenset(facts["sites"]) & set(job.clients), _rule(rule), sizes)
    restore(task, book.records, files.results)
    job.files[key] = files
    job.handle(Begin(task, facts=told))


def _kind(job: Coordinator, key: TaskKey, parts: Container[str]) -> TaskKind:
    return job.kinds[key.kind].sealed if SEALED_TASK in parts else job.kinds[key.kind]


def _rule(rule: tuple[int, float, bool] | None) -> Rule | None:
    return Rule(rule[0], rule[1], "Quorum" if rule[2] else "Deadline") if rule else None


def _seconds(job: Coordinator, parent: TaskKey) -> float:
    """Return the time for a task of a site: it must close while there is time left to use its results."""
    task = job.machine.tasks[parent]
    assert task.rule is not None
    return _SHARE * max(task.rule.deadline_seconds - job.machine.running(task, job.now()), 0.0)
