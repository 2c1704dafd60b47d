"""The layer that gives a script its site's estimate of the global model, and lets it train a round ahead of the server.

The estimate alone decides what a site computes, so a job has the same result whether or not its sites are ahead. To be
ahead, the layer makes up the next task, while a thread uploads the update and downloads the next global model. Before
the script's answer to that task leaves, the server must have accepted the update and sent the real task.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import override

from ...api.config import SiteConfig
from ...api.defects import Defect
from ...api.v1alpha1.defects import SITE_STATE_LOST
from ...base.text.formatting import round_text
from ...errors import FedJobError, JobFailed
from ...model import PARTS, FLModel, ParamsType
from ...model.receipt import PENDING
from ...model.task_kinds import TRAIN, TRAIN_SECONDS
from ...tensors.safetensors import Encoder, Layout, difference_between
from ...tensors.tree import Tree, from_encoder, to_encoder
from ...transport.wire import wire_pb2 as wire
from .. import messages
from ..filters import passed
from ..filters.casting import Casting
from ..layer import Layer
from ..link.inbox import Inbox
from ..messages import Result
from ..observer import ReportDefect
from ..outbound.withheld import LOST_ESTIMATE
from .estimate import Estimate, OpenRound, ServerStep, TrainedRound
from .estimate_files import EstimateFiles, Start

log = logging.getLogger("fedjob")


@dataclass(frozen=True)
class _Round:
    """A training task of the server, whose model is on disk. start: None if the script starts from that model."""

    task: wire.Task
    opened: OpenRound
    start: Start | None


@dataclass(frozen=True)
class _Prepared:
    """A result that is about to be submitted. adds_tensors: the next global model will have more of them."""

    task: wire.Task
    trained: TrainedRound
    next_start: Start
    adds_tensors: bool


@dataclass(frozen=True)
class _Uploaded:
    """The server's decision on an update, and the estimate that applies if it has accepted it.

    prefetched: the next round, if its model has been downloaded ahead.
    """

    verdict: wire.Verdict
    estimate: Estimate
    prefetched: OpenRound | None = None


@dataclass(frozen=True)
class _Ahead:
    """A task that this layer has made up. exchange: ends when the server's own task has arrived."""

    task: wire.Task
    start: Start
    exchange: Future[_Uploaded]


class Overlap(Layer):
    """The top layer of a job with overlap. runs_ahead: False where the sites take turns, and would gain nothing."""

    def __init__(self, inner: Layer, config: SiteConfig, report: ReportDefect, *, runs_ahead: bool) -> None:
        super().__init__(inner)
        self._config = config
        self._report = report
        self._runs_ahead = runs_ahead
        self._files = EstimateFiles(config)
        self._step = ServerStep.from_options(config.workflow["options"])
        self._round: _Round | None = None
        self._ahead: _Ahead | None = None
        self._prepared: _Prepared | None = None
        self._stored_digest = ""  # of the global model on disk
        self._has_uploaded = False  # in this process
        self._is_settled = False  # the inbox needs no `done` for the script's answer
        self._began_at = 0.0
        self._train_seconds = 0.0

    # ----------------------------------------------------------------------------------------------------------- tasks

    @override
    def next_task(self, timeout: float | None = None) -> wire.Task | None:
        """See `ServerConnection.next_task`. A task that is made up comes first, until the server has closed its round."""
        ahead = self._ahead
        if ahead is not None and not self._inner.is_over(ahead.task.key):
            is_running = self._inner.wait_for(lambda _: True)  # raises if the job has failed
            if is_running:
                return ahead.task
        self._end_exchange()
        task = self._inner.next_task(timeout)
        if task is None:
            self._files.conclude()
        return task

    @override
    def prepare_task(self, task: wire.Task) -> wire.Task | None:
        """Return a training task with the site's estimate in place of the global model."""
        if task.key.kind != TRAIN.name or self._ahead is not None:
            self._round = None
            return task
        if self._round is None or self._round.task.key != task.key:
            self._round = self._open_round(task)
        if self._round is None:
            return None
        return task if self._round.start is None else _with_start(task, self._round.start)

    def _open_round(self, task: wire.Task) -> _Round | None:
        """Download the global model, and load the estimate that was made for it. Returns None if the round has closed."""
        model = self._fetch_model(task)
        if model is None:
            self._inner.done(task.key)
            return None
        self._files.create(model.layout.size)

        has_trained_last_round = 0 < task.counted == task.key.round
        loaded = self._files.load(task.counted) if has_trained_last_round else None
        if loaded is not None and _are_alike(loaded[0].model.layout, model.layout):
            start, estimate = loaded
            return _Round(task, OpenRound(model, estimate, self._step), start)
        if loaded is None and has_trained_last_round:
            cause = f"{LOST_ESTIMATE}; {self._config.work} lacks it for round {task.counted}"
            log.warning("%s", cause)  # also if the job accepts it
            self._report(Defect(SITE_STATE_LOST, cause))
        return _Round(task, OpenRound(model, Estimate(model), self._step), None)

    def _fetch_model(self, task: wire.Task) -> Tree | None:
        """Return the model of a task from its file, which is downloaded once. Returns None if the round has closed."""
        digest = messages.model_digest(task)
        if digest != self._stored_digest:
            self._stored_digest = ""
            if not messages.store_base(self._inner, task, self._config):
                return None
            self._stored_digest = digest
        return messages.open_base(self._config, digest)

    @override
    def find_file(self, part: wire.Part) -> Path | None:
        """Return the file of the site's estimate, or of the global model that this layer has downloaded."""
        current = self._ahead or self._round
        if current is not None and current.start is not None:
            for file in (current.start.model, current.start.optimizer):
                if file is not None and file.digest == part.digest:
                    return file.path
        if self._round is not None and part.digest == self._stored_digest:
            return messages.base_path(self._config, part.digest)
        return None

    @override
    def begin_task(self, task: wire.Task, model: FLModel) -> None:
        """Start to time the training, which the server cannot tell from its messages."""
        self._began_at = time.monotonic()

    @override
    def confirm_task(self, task: wire.Task) -> wire.Task | wire.Verdict:
        """Return the server's task for a round that the script has trained, unless it has trained from a wrong start."""
        self._train_seconds = time.monotonic() - self._began_at
        ahead = self._ahead
        if ahead is None:
            return self._round.task if self._round is not None else task

        uploaded = self._end_exchange()
        assert uploaded is not None
        confirmed = self._confirm_round(ahead, uploaded)
        if isinstance(confirmed, wire.Verdict):
            self._is_settled = True  # the server's task has the same key, and the script is to get it next
            return confirmed
        self._round = confirmed
        return confirmed.task

    def _confirm_round(self, ahead: _Ahead, uploaded: _Uploaded) -> _Round | wire.Verdict:
        number = ahead.task.key.round
        dropped = f"so the training for {round_text(number)} does not count"
        if not uploaded.verdict.accepted:
            why = f"the update of {round_text(number - 1)} was rejected ({uploaded.verdict.message})"
            return wire.Verdict(reason=uploaded.verdict.reason, message=f"{why}, {dropped}")
        try:
            task = self._inner.next_task()
        except JobFailed:  # the script's next call raises it
            task = None
        if task is None:
            return wire.Verdict(reason="JobEnded", message=f"the job has ended, {dropped}")

        prefetched = uploaded.prefetched if messages.model_digest(task) == self._stored_digest else None
        model = self._fetch_model(task) if _continues(task, number) else None
        if model is None:
            return wire.Verdict(reason="PastRound", message=f"the server has gone on to another task, {dropped}")
        if not _are_alike(ahead.start.model.layout, model.layout):
            return wire.Verdict(reason="PastRound", message=f"the global model has taken on further tensors, {dropped}")
        return _Round(task, prefetched or OpenRound(model, uploaded.estimate, self._step), ahead.start)

    @override
    def done(self, key: wire.Key) -> None:
        """See `ServerConnection.done`."""
        if not self._is_settled:
            self._inner.done(self._round.task.key if self._round is not None else key)
        self._is_settled = False
        self._round = None

    # --------------------------------------------------------------------------------------------------------- results

    @override
    def prepare_result(self, result: Result) -> Result:
        """Return a result with the script's change added to the global model. Save the start of the next round."""
        self._prepared = None
        current = self._round
        if current is None or not result.is_of_training or getattr(result.model, "params", None) is None:
            return result

        # 1. Copy the script's tensors, in the dtypes of its start where that loses nothing.
        parts = messages.flatten_parts(result.model, PARTS, result.config)
        params = parts["params"]
        kind = ParamsType(result.model.params_type or ParamsType.FULL)
        casting = Casting(current.opened.global_model.layout, result.config.wire_dtype)
        cast, _ = passed(params, kind, current.opened.start.model, [casting])
        copy = self._files.copy_result(from_encoder(cast))

        # 2. Save what the script receives next.
        trained = TrainedRound(current.opened, copy, is_difference=kind == ParamsType.DIFF)
        optimizer = from_encoder(parts["optimizer_params"]) if "optimizer_params" in parts else None
        start = self._files.save_start(current.task, trained, optimizer)
        self._prepared = _Prepared(current.task, trained, start, adds_tensors=bool(result.added))

        # 3. From now on, the update reads only files.
        update = replace(to_encoder(trained.make_update()), left=params.left, left_bytes=params.left_bytes)
        optimizer_params = to_encoder(start.optimizer) if start.optimizer is not None else None
        meta = {**(result.model.meta or {}), TRAIN_SECONDS: round(self._train_seconds, 4)}
        return replace(result, model=replace(result.model, params=update, optimizer_params=optimizer_params, meta=meta))

    @override
    def submit(self, announce: wire.Announce, parts: Sequence[Encoder]) -> wire.Verdict:
        """See `ServerConnection.submit`. An update that travels while the script trains gets the reason `Pending`."""
        prepared, self._prepared = self._prepared, None
        if prepared is None or announce.declined:
            return self._inner.submit(announce, parts)

        has_next_round = prepared.task.key.round + 1 < self._config.workflow["rounds"]
        goes_ahead = self._runs_ahead and has_next_round and not prepared.adds_tensors
        # A script that always crashes in its second round must still complete one for each start.
        awaits_verdict = not self._has_uploaded or prepared.trained.is_invalid()
        self._has_uploaded = True
        if goes_ahead and not awaits_verdict:
            self._go_ahead(prepared, partial(self._upload_late, prepared, announce, parts))
            verdict = wire.Verdict(accepted=True, reason=PENDING, message="the update is on its way to the server")
        else:
            uploaded = self._upload(prepared, announce, parts)
            verdict = uploaded.verdict
            if goes_ahead and verdict.accepted:
                self._go_ahead(prepared, lambda: uploaded)
        self._is_settled = True
        return verdict

    def _upload(self, prepared: _Prepared, announce: wire.Announce, parts: Sequence[Encoder]) -> _Uploaded:
        estimate = self._files.complete(announce.key, prepared.trained.opened, prepared.next_start)
        verdict = self._inner.submit(announce, parts)
        self._inner.done(announce.key)
        return _Uploaded(verdict, estimate)

    def _upload_late(self, prepared: _Prepared, announce: wire.Announce, parts: Sequence[Encoder]) -> _Uploaded:
        """Upload an update whose receipt the script has already, and record the server's decision."""
        uploaded = self._upload(prepared, announce, parts)
        verdict = uploaded.verdict
        self.counters.judged(verdict.accepted, verdict.reason)
        if not verdict.accepted:
            where = round_text(announce.key.round)
            log.warning("%s: result not accepted: %s: %s", where, verdict.reason, verdict.message)
        return uploaded

    # ------------------------------------------------------------------------------------------------- beside the script

    def _go_ahead(self, prepared: _Prepared, upload: Callable[[], _Uploaded]) -> None:
        answered = prepared.task
        task = _with_start(answered, prepared.next_start)
        task.key.round += 1
        task.key.ask = 0
        task.counted = task.key.round
        exchange: Future[_Uploaded] = Future()
        self._ahead = _Ahead(task, prepared.next_start, exchange)
        # An executor's thread would keep a script from exiting while it waits for the server.
        work = partial(self._exchange, upload, task.key.round, exchange)
        threading.Thread(target=work, name="fedjob-overlap", daemon=True).start()

    def _exchange(self, upload: Callable[[], _Uploaded], next_round: int, exchange: Future[_Uploaded]) -> None:
        """Upload an update, and download the next global model."""
        try:
            uploaded = upload()
        except Exception as error:  # noqa: BLE001 - the script's next answer raises it
            log.info("%s: cannot upload the update: %s", round_text(next_round - 1), error)
            exchange.set_exception(error)
            return
        try:
            if uploaded.verdict.accepted:
                uploaded = replace(uploaded, prefetched=self._prefetch(next_round, uploaded.estimate))
        except (FedJobError, OSError) as error:
            log.debug("cannot download the next model ahead: %s", error)  # the script's next answer tries again
        finally:
            exchange.set_result(uploaded)

    def _prefetch(self, number: int, estimate: Estimate) -> OpenRound | None:
        """Return the round that the script trains, once its model is on disk; None if the server has another task."""
        task = self._inner.wait_for(Inbox.next_for_script)
        model = self._fetch_model(task) if task is not None and _continues(task, number) else None
        if model is None or not _are_alike(estimate.model.layout, model.layout):
            return None
        opened = OpenRound(model, estimate, self._step)
        self._files.save_offset(opened)
        return opened

    def _end_exchange(self) -> _Uploaded | None:
        """Wait for the thread, if there is one. Raises what its upload has raised."""
        ahead, self._ahead = self._ahead, None
        return ahead.exchange.result() if ahead is not None else None


def _with_start(task: wire.Task, start: Start) -> wire.Task:
    """Return a copy of a task whose parts are the site's own files."""
    changed = wire.Task()
    changed.CopyFrom(task)
    del changed.parts[:]
    for name, file in zip(PARTS, (start.model, start.optimizer), strict=True):
        if file is not None:
            changed.parts.add(name=name, size=file.size, digest=file.digest)
    return changed


def _continues(task: wire.Task, number: int) -> bool:
    """Return whether a task is to train a round, and the site's update has counted in the round before."""
    return (task.key.kind, task.key.round, task.counted) == (TRAIN.name, number, number)


def _are_alike(estimate: Layout, model: Layout) -> bool:
    return not difference_between(estimate, model)
