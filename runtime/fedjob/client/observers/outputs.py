"""What a client leaves at its site: the final model, the last `keep` and its record. None can fail the script."""

from __future__ import annotations

import atexit
import contextlib
import json
import logging
import os
import sys
import threading
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, override

from ...api.config import SiteConfig, SiteOutputs, job_namespace
from ...api.endings import AFTER_LAST_ROUND
from ...api.limits import SITE_TABLES
from ...base.failure import Failure
from ...base.files import atomic_write, remove_temporary
from ...errors import FedJobError
from ...model.receipt import PENDING, Receipt
from ...model.task_kinds import TRAIN
from ...telemetry import site_record
from ...telemetry.records import Table, from_json
from ...telemetry.site_record import MODEL_FILE, REASONS, RECORD_BYTES, RECORD_FILE, STATE_RECORD_FILE, SiteRecord
from ...telemetry.table_csv import TABLES_FILE, write_csv
from ...transport.objects import disk_space, model_files
from ...transport.wire import wire_pb2 as wire
from ..connection import JobOver
from ..link.inbox import Inbox
from ..messages import Result, declined
from ..observer import Observer
from ..outbound import kept_state
from ..process import first_error, signals
from . import final_model

if TYPE_CHECKING:
    from ..outbound.gate import Gate
    from ..weights.module_watch import ModuleWatch

log = logging.getLogger("fedjob")
_KEEP_FILE = "keep.safetensors"
_EARLIER_FILE = "earlier.safetensors"  # the final model of a job that then got more rounds
_STDERR = 2  # whatever the script has done to `sys.stderr`


class Outputs(Observer):
    """The record of a site in a job, and the thread that takes its final model.

    end: returns the server's last message, once it has come.
    """

    def __init__(
        self,
        config: SiteConfig,
        where: SiteOutputs,
        line: Gate,
        end: Callable[[], wire.End | None],
        module_watch: ModuleWatch,
    ) -> None:
        self._module_watch = module_watch
        self._config, self._where, self._line, self._end = config, where, line, end
        self._path = where.folder / RECORD_FILE if where.folder else config.work / STATE_RECORD_FILE
        self._process = os.getpid()
        self._lock = threading.RLock()
        self._offered = self._stored = self._past_last_round = self._complained = self._concluded = False
        known = self._saved().at_least(site_record.of_json(where.record))
        has_model = where.folder is not None and known.model_digest and os.path.isfile(where.folder / MODEL_FILE)  # noqa: PTH113 - never raises
        self._record = replace(known, reason="") if has_model else replace(known, model_digest="", reason="NotComplete")
        self.save()
        line.counters.totals = self.record
        if where.folder is not None:
            line.serve("FinalModel", self._take_offers)
        if where.termination_file is not None:
            atexit.register(self._leave_record, where.termination_file)  # runs after the client has left the job
            signals.before_sigterm.append(lambda: self._leave_record(where.termination_file, stopped=True))

    def record(self) -> SiteRecord:
        """Return the totals of the job, with the bytes of this process."""
        known, counters = self._record, self._line.counters
        sent, received = known.bytes_sent + counters.bytes_up, known.bytes_received + counters.bytes_down
        return replace(known, bytes_sent=sent, bytes_received=received)

    @override
    def on_task(self, task: wire.Task | None) -> None:
        """Update the record; write it when the job is complete."""
        if task is None:
            self._conclude()
        else:
            self._follow_count(task)

    @override
    def on_download(self, task: wire.Task, seconds: float, *, is_complete: bool) -> None:
        """Write the record, with the bytes received."""
        self.save()

    def _follow_count(self, task: wire.Task) -> None:
        """Follow the server's count: a pod may have ended with its record, or a counted round may run again."""
        if not task.rounds:
            return
        with self._lock:
            if task.key.kind == TRAIN.name and self._record.rounds > task.rounds:
                self._record = replace(self._record, next_round=max(self._record.next_round, task.key.round + 1))
            self._record = self._record.at_least(SiteRecord(min(task.rounds, self._config.workflow["rounds"])))

    @override
    def on_answer(self, task: wire.Task, receipt: Receipt, result: Result | None) -> None:
        """Count a result of the script."""
        key = task.key
        accepted = result is not None and receipt.accepted and receipt.reason != PENDING
        self._past_last_round |= key.round + 1 >= self._config.workflow["rounds"]
        with self._lock:
            if accepted and key.kind == TRAIN.name and key.round >= self._record.next_round:
                self._record = replace(self._record, rounds=self._record.rounds + 1, next_round=key.round + 1)
                if not self._stored:  # the final model may overtake the receipt of the last result
                    self._lacks_model("NotComplete")
            self.save()

    @override
    def on_close(self, *, has_failed: bool) -> None:
        """Write the record, as the script ends."""
        if self._process != os.getpid():
            return
        if not has_failed:
            self._await_end()
        self._conclude()

    def _await_end(self) -> None:
        """Stay for the final model if the script ends after the last round, as one does that counts rounds."""
        if self._where.folder is None or self._end() is not None:
            return
        with contextlib.suppress(FedJobError):
            if not (self._past_last_round or self._line.counters.round >= self._config.workflow["rounds"]):
                self._line.send_event(wire.Upward(delivered=wire.Delivered(reason="ScriptEnded")))
                if not self._record.model_digest:
                    self._lacks_model("ScriptEnded")
                return
            why = Failure(AFTER_LAST_ROUND.reason, AFTER_LAST_ROUND.message, self._config.site)
            while (task := self._line.next_task()) is not None:
                self._line.submit(declined(task, why), ())
                self._line.done(task.key)

    def _conclude(self) -> None:
        """Write the record when the loop or the script ends."""
        with self._lock:
            if (end := self._end()) is not None and not self._concluded:
                self._concluded = True
                # The server also knows the rounds of a pod that was killed with its record.
                self._record = self._record.at_least(SiteRecord(min(end.rounds, self._config.workflow["rounds"])))
                if end.missing_sites:  # a client that connects after the delivery is told none
                    self._record = replace(self._record, missing_sites=end.missing_sites)
                self._explain(end)
                self._store_tables(end)
                if end.state == "Complete":
                    self._store_keep()
            elif end is None and self._past_last_round:  # the job can complete without this script
                self._store_keep()
            self.save(durable=self._where.folder is not None)

    def _store_keep(self) -> None:
        """Copy the script's last `keep`, which may be a personal model, as the state of a complete job is deleted."""
        is_own_state = not self._module_watch.is_patched_trainer  # a trainer keeps its optimizer and its progress
        if self._where.folder is None or not is_own_state:
            return
        try:
            kept_state.copy_newest(self._config.work, self._where.folder / _KEEP_FILE)
        except OSError as e:
            log.warning("cannot add the script's last keep to the outputs; it is in %s: %s", self._config.work, e)

    def _store_tables(self, end: wire.End) -> None:
        """Write the tables of a job without a model. The site formats them, so that no cell can be a formula."""
        if self._where.folder is None or self._config.traits.has_model:
            return
        path = self._where.folder / TABLES_FILE
        try:
            path.unlink(missing_ok=True)  # of an earlier attempt
            if tables := [from_json(Table, each) for each in json.loads(end.tables[: SITE_TABLES.value] or "[]")]:
                atomic_write(path, write_csv(tables).encode())
        except (OSError, ValueError, TypeError, OverflowError, RecursionError) as e:
            log.warning("cannot store the job's tables: %s", e)

    def _explain(self, end: wire.End) -> None:
        if self._where.folder is None or self._stored or (self._record.model_digest and not self._offered):
            return
        if end.state != "Complete":
            self._lacks_model("JobFailed")
            return
        why = end.no_model or "Unavailable"
        self._lacks_model(why if why in REASONS else "Unavailable")
        if why != "NoModel":
            log.warning("this site has no final model: %s", REASONS[self._record.reason])

    def _take_offers(self) -> None:
        """Answer each offer; a restarted server repeats it."""
        with contextlib.suppress(FedJobError, JobOver):  # the script's own calls tell of it
            while (offer := self._line.wait_for(Inbox.next_offer)) is not None:
                self._offered = True
                self._line.send_event(wire.Upward(delivered=wire.Delivered(reason=self._take(offer))))

    def _take(self, offer: wire.FinalModel) -> str:
        """Store the model; return why not. Raises JobOver."""
        folder = self._where.folder
        assert folder is not None
        try:
            digest = final_model.store(offer, folder, self._config.work / "held", self._line.fetch, self._check)
        except (OSError, FedJobError, ValueError, RuntimeError) as e:  # RuntimeError: no threads while Python exits
            log.warning("cannot store the final model: %s", e)
            if not isinstance(e, OSError):
                return "Unavailable"
            return "DiskFull" if disk_space.is_full(e) else "Unwritable"
        with self._lock:
            self._record, self._stored = replace(self._record, model_digest=digest, reason=""), True
            self.save(durable=True)
        log.info("stored the final model as %s", folder / MODEL_FILE)
        return ""

    def _check(self) -> None:
        if self._end() is not None:
            raise JobOver

    def _lacks_model(self, reason: str) -> None:
        if self._record.model_digest and (folder := self._where.folder):
            with contextlib.suppress(OSError):
                (folder / MODEL_FILE).rename(folder / _EARLIER_FILE)
                model_files.remove(folder / MODEL_FILE)  # its twins would pass for those of the final model
        self._record = replace(self._record, model_digest="", reason=reason)

    def _saved(self) -> SiteRecord:
        with contextlib.suppress(OSError), self._path.open("rb") as file:
            remove_temporary(self._path)
            return site_record.of_json(file.read(RECORD_BYTES)) or SiteRecord()
        return SiteRecord()

    def save(self, *, durable: bool = False) -> None:
        """Write the record."""
        config = self._config
        job = {"job": config.job, "namespace": job_namespace(), "uid": config.uid, "site": config.site}
        with self._lock:
            record = self.record()
            text = json.dumps({**job, **record.to_dict(), "message": REASONS.get(record.reason)}, indent=2)
            try:
                atomic_write(self._path, f"{text}\n".encode(), durable=durable)
            except OSError as e:
                if self._where.folder is not None and not self._complained:
                    log.warning("cannot write the site's record of the job: %s", e)
                self._complained = True

    def _leave_record(self, file: Path | None, *, stopped: bool = False) -> None:
        """Give the record to the site's operator, in the pod's termination message.

        After a failure an empty file stays so, and the kubelet takes the end of the log, which then has the record.
        """
        if file is None or self._process != os.getpid():
            return
        first_error.leave()
        done = (self._past_last_round or self._end() is not None) and not hasattr(sys, "last_value")
        with contextlib.suppress(OSError), file.open("ab") as out:
            if done or stopped or out.tell():
                os.write(out.fileno(), self.record().line().encode())
            else:
                os.write(_STDERR, self.record().line().encode())
