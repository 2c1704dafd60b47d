"""Tasks that outlive their round, for asynchronous workflows.

Theory of operation
-------------------
A site is in flight from its task until a round takes its result, or reports why there is none. The task stays in
the round that sent it, and this round keeps its folder: the journal, the results, and a link to its model. The
folder goes once none of its sites is in flight.

The workflow's state names the sites in flight, so they change atomically with the model. After a restart, the
journals have the rest: who was asked, and the results, numbered in order of arrival across all rounds. A site whose
folder was lost in a power cut is idle, and gets the newest model.
"""

from __future__ import annotations

import logging
import shutil
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from ..api.result import Absence
from ..errors import JobFailed, StateError
from ..model.task_kinds import TRAIN
from ..objects.files import recycle
from ..objects.tensor_file import TensorFile, linked, open_tensor_file
from ..telemetry.records import Missing, SiteRound
from ..tensors.tree import Tree
from ..text.absences import grouped
from ..text.formatting import round_text
from ..workflows.peers import Buffer, Buffering, Message, Train
from .events import Begin
from .membership import absences, silence
from .quorum import Rule
from .task import TaskKey, TaskState, restore
from .task_files import TaskFiles, packed_parts, sent_parts, stem

if TYPE_CHECKING:
    from .coordinator import Coordinator

_MODEL_FILE = "in-flight.safetensors"
_SETTLED = Absence("PastRound", "no longer in flight")
log = logging.getLogger(__name__)


class InFlight:
    """The sites in flight of a coordinator. Only the workflow's thread uses it.

    outcome: of the open round once its buffer is full, as `Coordinator.outcome` has it for a task.
    """

    def __init__(self, job: Coordinator) -> None:
        self._job = job
        self._tasks: dict[str, TaskKey] = {}  # by site
        self._models: dict[int, TensorFile] = {}  # by round
        self._settled: list[tuple[TaskKey, str]] = []  # with their sites; their files go when the round is on disk
        self._restored = False
        self.outcome: tuple[dict[str, Message], dict[str, SiteRound], list[Missing]] | None = None

    def folders(self) -> dict[int, Path]:
        """Return the folders of the rounds on disk that may have sites in flight."""
        found = (path.parent for path in self._job.folder.glob(f"round-*/{_MODEL_FILE}"))
        return {int(folder.name.partition("-")[2]): folder for folder in found}

    def fill(self, ranked: Sequence[str], task: Message, in_flight: Mapping[str, int], rule: Buffering) -> Buffer:
        """See `ServerPeers.fill_buffer`."""
        job, number, model = self._job, task.round, task.parts["params"]
        if not self._restored:
            self._restore(number, in_flight)
        if number not in self._models:
            lost = self._lost()
            idle = sorted((site for site in ranked if site not in self._tasks), key=lambda site: site in lost)
            self._ask(idle[: max(rule.concurrency - len(self._tasks), 1)], number, model)
        with job.eager():
            while substitutes := self._wait(ranked, number, rule):
                self._ask(substitutes, number, model)
        with job.changed:
            return self._take(number, rule)

    def cancel(self, number: int) -> None:
        """See `ServerPeers.cancel_in_flight`."""
        self._tasks = {}
        self._job.finish_round()
        self._forget_others(number)

    def release(self) -> frozenset[int]:
        """Drop the tasks and files of sites that are no longer in flight; return the rounds that stay open."""
        job, staying = self._job, frozenset(key.round for key in self._tasks.values())
        if self._models:
            job.retry_while_disk_full(
                partial(job.handle, None)
            )  # entries that a full disk has delayed need their journals
            job.leave([key for key in job.machine.tasks if key.round not in staying])
        for key, site in self._settled:
            if key.round in staying:
                job.files[key].results.pop(site, None)
                folder, upload = job.journals[key.round].folder, job.uploads.get((site, stem(key, site)))
                if upload is not None and upload.folder == folder:
                    upload.close()  # else it could write to a file that is reused
                recycle(folder.glob(f"{stem(key, site)}.*"), job.recycled)
        self._models = {number: model for number, model in self._models.items() if number in staying}
        self._settled, self.outcome = [], None
        return staying

    # ------------------------------------------------------------------------------------------------------ a round

    def _ask(self, sites: Sequence[str], number: int, model: Tree) -> None:
        job = self._job
        book = job.journal(number)
        if number not in self._models:  # the checkpoint gives up its own file after this round
            self._models[number] = job.retry_while_disk_full(
                partial(linked, book.folder / _MODEL_FILE, model, job.recycled)
            )
        key = TaskKey(TRAIN.name, number, sum("model" in entry for entry in book.records))
        self._settled += [(self._tasks[site], site) for site in sites if site in self._tasks]
        self._tasks |= dict.fromkeys(sites, key)
        self._begin(*self._prepared(key, sites))

    def _prepared(self, key: TaskKey, sites: Sequence[str]) -> tuple[TaskState, TaskFiles]:
        job, task = self._job, Train(round=key.round, params=self._models[key.round])
        if first := job.files.get(key._replace(number=0)):
            parts, packed, exact = first.parts, first.packed, first.exact_buffers
        else:
            folder = job.journal(key.round).folder
            exact = not job.older
            parts = job.retry_while_disk_full(partial(sent_parts, task, key, folder, job.limits, job.recycled, exact))
            packed = job.retry_while_disk_full(partial(packed_parts, parts, key, folder, job.recycled))
        sizes = tuple((name, part.size, part.digest) for name, part in parts.items())
        state = TaskState(key, frozenset(sites), Rule(0, job.limits.round_seconds), sizes, arrivals={})
        kind = job.kinds[key.kind]
        return state, TaskFiles(key, kind, parts, task.parts, job.attempt, exact_buffers=exact, packed=packed)

    def _begin(self, state: TaskState, files: TaskFiles) -> None:
        job, number = self._job, state.key.round
        facts = {"sites": sorted(state.sites), "model": self._models[number].digest}
        with job.changed:
            job.files[state.key] = files
            job.retry_while_disk_full(partial(job.handle, Begin(state, job.journal(number).elapsed_seconds(), facts)))

    def _wait(self, ranked: Sequence[str], number: int, rule: Buffering) -> list[str]:
        """Wait until the buffer is full and return no sites, or return further sites without which it cannot fill."""
        job, limits = self._job, self._job.limits

        def ready() -> list[str] | None:
            if len(arrived := self._arrived()) >= rule.size:
                for site in arrived[: rule.size]:
                    job.machine.tasks[self._tasks[site]].taken.add(site)
                return []
            absent = self._absent()
            if (expected := len(self._tasks) - len(absent)) < rule.size:
                lost, in_time = self._lost(), job.round_seconds() < limits.round_seconds + limits.wait_seconds
                # A site gets a model twice only if it was lost, so that one that declines ends the search.
                again = {
                    site
                    for site, why in absent.items()
                    if self._tasks[site].round < number or (why.reason == "PeerLost" and in_time)
                }
                if free := [s for s in ranked if (s in again or s not in self._tasks) and s not in lost]:
                    return free[: rule.concurrency - expected]
                if not (lost and limits.wait_seconds and in_time):
                    job.check_reach(rule.size)
                    raise _not_met(number, rule.size, expected, lost | absent)
            return None

        return job.wait_until(ready)

    def _take(self, number: int, rule: Buffering) -> Buffer:
        """Close a round: take the first results, and give up the sites that have none or would be too stale."""
        files, absent = self._job.files, self._absent()
        taken = {site: self._tasks.pop(site) for site in self._arrived()[: rule.size]}
        for site, key in self._tasks.items():
            if number - key.round >= rule.max_staleness:
                why = f"the model of {key.text} is too old for the next round (spec.workflow.options.maxStaleness)"
                absent.setdefault(site, Absence("TooStale", why))
        self._settled += [(key, site) for site, key in taken.items()]
        self._settled += [(self._tasks.pop(site), site) for site in absent]
        results = {site: files[key].results[site] for site, key in sorted(taken.items())}
        records = {site: files[key].records[site] for site, key in taken.items()}
        self.outcome = results, records, [Missing(site, why.reason, why.message) for site, why in absent.items()]
        in_flight = {site: key.round for site, key in self._tasks.items()}
        return Buffer(list(results.values()), dict(self._models), in_flight)

    def _arrived(self) -> list[str]:
        """Return the sites in flight whose results wait, in order of arrival."""
        found = ((site, self._job.machine.tasks[key].arrivals or {}) for site, key in self._tasks.items())
        return [site for _, site in sorted((arrivals[site], site) for site, arrivals in found if site in arrivals)]

    def _absent(self) -> dict[str, Absence]:
        """Return the sites in flight that will return no result, and why."""
        machine = self._job.machine
        return {
            site: task.out.get(site) or Absence("DeadlineExceeded", silence(machine.sites[site]))
            for site, key in self._tasks.items()
            if not ((task := machine.tasks[key]).waits_for(site) or site in task.answered)
        }

    def _lost(self) -> dict[str, Absence]:
        job = self._job
        with job.changed:
            away = [site for site in job.machine.sites.values() if site.stream is None]
            departed, lost = absences(away, job.now(), job.limits.site_lost_seconds)
        return departed | lost

    # ---------------------------------------------------------------------------------------------------- a restart

    def _restore(self, number: int, in_flight: Mapping[str, int]) -> None:
        """Resume the tasks that an earlier process has sent: those in flight before this round, and those of it."""
        job = self._job
        rounds = sorted({number, *in_flight.values()} & self.folders().keys())
        asked = {key: sites for each in rounds for key, sites in self._asked(each)}
        for key, sites in asked.items():
            self._tasks |= {site: key for site in sites if key.round in (number, in_flight.get(site))}
        resumed = [self._resumed(key, sites) for key, sites in asked.items()]
        with job.changed:  # all at once: a new result must be numbered after every earlier one
            for each in resumed:
                self._begin(*each)
        self._forget_others(number)
        self._restored = True

    def _asked(self, number: int) -> Iterator[tuple[TaskKey, list[str]]]:
        """Open the model of a round, and yield its tasks with their sites; none if the model is damaged."""
        book = self._job.journal(number)
        entries = [entry for entry in book.records if "model" in entry]
        try:
            if entries:
                self._models[number] = open_tensor_file(book.folder / _MODEL_FILE, entries[0]["model"])
        except StateError as e:
            log.warning("lost the model of %s: %s; its sites get the newest one", round_text(number), e)
            return
        for entry in entries:
            yield TaskKey(TRAIN.name, number, entry["ask"][1]), [s for s in entry["sites"] if s in self._job.clients]

    def _resumed(self, key: TaskKey, sites: Sequence[str]) -> tuple[TaskState, TaskFiles]:
        (state, files), book = self._prepared(key, sites), self._job.journal(key.round)
        settled = {site for site in sites if self._tasks.get(site) != key}
        self._settled += [(key, site) for site in settled]
        files.restore(book, without=settled)
        restore(state, book.records, {*files.results, *settled})
        out = dict.fromkeys(settled - state.answered.keys(), _SETTLED) | state.out
        return replace(state, out=out, taken=settled), files

    def _forget_others(self, number: int) -> None:
        """Delete the rounds that an earlier process has left and that are not in flight."""
        job = self._job
        with job.changed:
            for found, folder in self.folders().items():
                if found not in job.journals:
                    shutil.rmtree(folder)
            job.machine.finish(number - 1, job.journals.keys())


def _not_met(number: int, size: int, expected: int, absent: Mapping[str, Absence]) -> JobFailed:
    why = grouped((site, str(absent[site])) for site in sorted(absent))
    return JobFailed("QuorumNotMet", f"{round_text(number)}: {size} results needed, {expected} can arrive ({why})")
