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

from ...api.result import Absence
from ...base.files import list_matches, recycle
from ...base.text.absences import grouped
from ...base.text.formatting import round_text
from ...errors import JobFailed, StateError
from ...model.task_kinds import TRAIN
from ...telemetry.records import Missing
from ...tensors.tree import Tree
from ...transport.objects.tensor_file import TensorFile, linked, open_tensor_file
from ...workflows.peers import Buffer, Buffering, Message, Train
from .dispatcher import Dispatcher
from .events import Begin
from .membership import silence
from .quorum import Rule
from .round_folders import round_number
from .server_tasks import ServerTasks, WrittenParts
from .task import TaskKey, TaskState, restore
from .task_files import TaskFiles, part_sizes, stem
from .task_table import Outcome
from .upload_table import UploadTable

_MODEL_FILE = "in-flight.safetensors"
_SETTLED = Absence("PastRound", "no longer in flight")
log = logging.getLogger(__name__)


class InFlight:
    """The sites in flight of a job. Only the workflow's thread uses it.

    outcome: of the open round, once its buffer is full.
    """

    def __init__(self, dispatcher: Dispatcher, server_tasks: ServerTasks, uploads: UploadTable) -> None:
        self._dispatcher = dispatcher
        self._folders = dispatcher.folders
        self._table = dispatcher.tasks
        self._sites = dispatcher.sites
        self._server_tasks = server_tasks
        self._uploads = uploads
        self._tasks: dict[str, TaskKey] = {}  # by site
        self._models: dict[int, TensorFile] = {}  # by round
        self._settled: list[tuple[TaskKey, str]] = []  # with their sites; their files go when the round is on disk
        self._restored = False
        self.outcome: Outcome | None = None

    def folders(self) -> dict[int, Path]:
        """Return the folders of the rounds on disk that may have sites in flight."""
        found = (path.parent for path in list_matches(self._folders.root, f"round-*/{_MODEL_FILE}"))
        return {round_number(folder): folder for folder in found}

    def fill(self, ranked: Sequence[str], task: Message, in_flight: Mapping[str, int], rule: Buffering) -> Buffer:
        """See `ServerPeers.fill_buffer`."""
        number = task.round
        model = task.parts["params"]
        if not self._restored:
            self._restore(number, in_flight)
        if number not in self._models:
            lost = self._sites.lost()
            idle = sorted((site for site in ranked if site not in self._tasks), key=lambda site: site in lost)
            self._ask(idle[: max(rule.concurrency - len(self._tasks), 1)], number, model)
        with self._dispatcher.waking_for_each_result():
            while substitutes := self._dispatcher.wait_until(partial(self._check_buffer, ranked, number, rule)):
                self._ask(substitutes, number, model)
        with self._dispatcher.transaction():
            return self._take(number, rule)

    def abandon_sites(self) -> None:
        """Give up all sites in flight. The next `release` cancels their tasks."""
        self._tasks = {}

    def release(self) -> frozenset[int]:
        """Drop the tasks and files of sites that are no longer in flight; return the rounds that stay open."""
        staying = frozenset(key.round for key in self._tasks.values())
        if self._models:
            self._dispatcher.handle_with_retries(None)  # entries that a full disk has delayed need their journals
            self._dispatcher.cancel([key for key in self._table.all_keys() if key.round not in staying])
        for key, site in self._settled:
            if key.round in staying:
                self._recycle_result(key, site)
        self._models = {number: model for number, model in self._models.items() if number in staying}
        self._settled = []
        self.outcome = None
        return staying

    def _recycle_result(self, key: TaskKey, site: str) -> None:
        self._table.drop_result(key, site)
        folder = self._folders.folder(key.round)
        self._uploads.stop_writing(site, stem(key, site), folder)  # else it could write to a file that is reused
        recycle(folder.glob(f"{stem(key, site)}.*"), self._folders.recycled)

    # ------------------------------------------------------------------------------------------------------ a round

    def _ask(self, sites: Sequence[str], number: int, model: Tree) -> None:
        journal = self._folders.open_journal(number)
        if number not in self._models:  # the checkpoint gives up its own file after this round
            link = partial(linked, journal.folder / _MODEL_FILE, model, self._folders.recycled)
            self._models[number] = self._folders.retry_while_disk_full(link)
        key = TaskKey(TRAIN.name, number, sum("model" in entry for entry in journal.records))
        self._settled += [(self._tasks[site], site) for site in sites if site in self._tasks]
        self._tasks |= dict.fromkeys(sites, key)
        self._begin(*self._prepared(key, sites))

    def _prepared(self, key: TaskKey, sites: Sequence[str]) -> tuple[TaskState, TaskFiles]:
        dispatcher = self._dispatcher
        task = Train(round=key.round, params=self._models[key.round])
        if first := self._table.find_files(key._replace(number=0)):
            written = WrittenParts(first.parts, first.packed)
        else:
            written = self._server_tasks.write_parts(task, key)
        rule = Rule(0, dispatcher.limits.round_seconds)
        state = TaskState(key, frozenset(sites), rule, part_sizes(written.parts), arrivals={})
        files = TaskFiles(
            key=key,
            kind=dispatcher.kinds[key.kind],
            parts=written.parts,
            masters=task.parts,
            attempt=dispatcher.attempt,
            packed=written.packed,
            rounds_stochastically=dispatcher.limits.rounds_stochastically,
        )
        return state, files

    def _begin(self, state: TaskState, files: TaskFiles) -> None:
        number = state.key.round
        facts = {"sites": sorted(state.sites), "model": self._models[number].digest}
        with self._dispatcher.transaction():
            self._table.add(files)
            elapsed_seconds = self._folders.open_journal(number).elapsed_seconds()
            self._dispatcher.handle_with_retries(Begin(state, elapsed_seconds, facts))

    def _check_buffer(self, ranked: Sequence[str], number: int, rule: Buffering) -> list[str] | None:
        """Return no sites if the buffer is full, further sites if it cannot fill without them, or None to wait.

        Raises JobFailed if it cannot fill at all.
        """
        arrived = self._arrived()
        if len(arrived) >= rule.size:
            for site in arrived[: rule.size]:
                self._table.mark_taken(self._tasks[site], site)
            return []
        absent = self._absent()
        expected = len(self._tasks) - len(absent)
        if expected >= rule.size:
            return None
        limits = self._dispatcher.limits
        lost = self._sites.lost()
        in_time = self._table.round_seconds() < limits.round_seconds + limits.wait_seconds
        if free := [site for site in self._askable(ranked, number, absent, in_time=in_time) if site not in lost]:
            return free[: rule.concurrency - expected]
        self._sites.check_quorum_reachable(rule.size)
        if limits.wait_seconds and in_time and self._sites.may_any_return():
            return None
        raise _not_met(number, rule.size, expected, lost | absent)

    def _askable(
        self, ranked: Sequence[str], number: int, absent: Mapping[str, Absence], *, in_time: bool
    ) -> list[str]:
        """Return the sites that may get the model of this round: idle ones, and some that will return no result."""
        # A site gets a model twice only if it was lost, so that one that declines ends the search.
        again = {
            site
            for site, why in absent.items()
            if self._tasks[site].round < number or (why.reason == "PeerLost" and in_time)
        }
        return [site for site in ranked if site in again or site not in self._tasks]

    def _take(self, number: int, rule: Buffering) -> Buffer:
        """Close a round: take the first results, and give up the sites that have none or would be too stale."""
        absent = self._absent()
        taken = {site: self._tasks.pop(site) for site in self._arrived()[: rule.size]}
        for site, key in self._tasks.items():
            if number - key.round >= rule.max_staleness:
                why = f"the model of {key.text} is too old for the next round (spec.workflow.options.maxStaleness)"
                absent.setdefault(site, Absence("TooStale", why))
        self._settled += [(key, site) for site, key in taken.items()]
        self._settled += [(self._tasks.pop(site), site) for site in absent]
        self.outcome = Outcome(
            results={site: self._table.files(key).results[site] for site, key in sorted(taken.items())},
            records={site: self._table.files(key).records[site] for site, key in taken.items()},
            missing=[Missing(site, why.reason, why.message, why.cause) for site, why in absent.items()],
        )
        in_flight = {site: key.round for site, key in self._tasks.items()}
        return Buffer(list(self.outcome.results.values()), dict(self._models), in_flight)

    def _arrived(self) -> list[str]:
        """Return the sites in flight whose results wait, in order of arrival."""
        found = ((site, self._table.state(key).arrivals or {}) for site, key in self._tasks.items())
        return [site for _, site in sorted((arrivals[site], site) for site, arrivals in found if site in arrivals)]

    def _absent(self) -> dict[str, Absence]:
        """Return the sites in flight that will return no result, and why."""
        absent = {}
        for site, key in self._tasks.items():
            task = self._table.state(key)
            if not (task.waits_for(site) or site in task.answered):
                absent[site] = task.out.get(site) or Absence("DeadlineExceeded", silence(self._sites.snapshot_of(site)))
        return absent

    # ---------------------------------------------------------------------------------------------------- a restart

    def _restore(self, number: int, in_flight: Mapping[str, int]) -> None:
        """Resume the tasks that an earlier process has sent: those in flight before this round, and those of it."""
        rounds = sorted({number, *in_flight.values()} & self.folders().keys())
        asked = {key: sites for each in rounds for key, sites in self._asked(each)}
        for key, sites in asked.items():
            self._tasks |= {site: key for site in sites if key.round in (number, in_flight.get(site))}
        resumed = [self._resumed(key, sites) for key, sites in asked.items()]
        with self._dispatcher.transaction():  # all at once: a new result must be numbered after every earlier one
            for each in resumed:
                self._begin(*each)
        self.delete_other_rounds(number)
        self._restored = True

    def _asked(self, number: int) -> Iterator[tuple[TaskKey, list[str]]]:
        """Open the model of a round, and yield its tasks with their sites; none if the model is damaged."""
        journal = self._folders.open_journal(number)
        entries = [entry for entry in journal.records if "model" in entry]
        try:
            if entries:
                self._models[number] = open_tensor_file(journal.folder / _MODEL_FILE, entries[0]["model"])
        except StateError as e:
            log.warning("lost the model of %s: %s; its sites get the newest one", round_text(number), e)
            return
        for entry in entries:
            yield TaskKey(TRAIN.name, number, entry["ask"][1]), [s for s in entry["sites"] if s in self._sites.names]

    def _resumed(self, key: TaskKey, sites: Sequence[str]) -> tuple[TaskState, TaskFiles]:
        state, files = self._prepared(key, sites)
        journal = self._folders.open_journal(key.round)
        settled = {site for site in sites if self._tasks.get(site) != key}
        self._settled += [(key, site) for site in settled]
        files.restore(journal, without=settled)
        restore(state, journal.records, {*files.results, *settled})
        out = dict.fromkeys(settled - state.answered.keys(), _SETTLED) | state.out
        return replace(state, out=out, taken=settled), files

    def delete_other_rounds(self, number: int) -> None:
        """Delete the rounds that an earlier process has left and that are not in flight. number: of the next round."""
        with self._dispatcher.transaction():
            open_rounds = self._folders.open_rounds()
            for found, folder in self.folders().items():
                if found not in open_rounds:
                    shutil.rmtree(folder)
            self._table.mark_saved(number - 1, open_rounds)


def _not_met(number: int, size: int, expected: int, absent: Mapping[str, Absence]) -> JobFailed:
    why = grouped((site, absent[site]) for site in sorted(absent))
    return JobFailed("QuorumNotMet", f"{round_text(number)}: {size} results needed, {expected} can arrive ({why})")
