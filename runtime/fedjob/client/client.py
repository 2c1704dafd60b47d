"""A process's part in a job. The functions of `fedjob` call the client that `fedjob.init` has made."""

from __future__ import annotations

import contextlib
import logging
import os
import sys
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from functools import cached_property, partial
from types import TracebackType
from typing import TYPE_CHECKING, Any

from ..errors import FedJobError, LocalProtocolError, StateError
from ..imports import gc_paused
from ..model import PARTS, FLModel, Weights, holds_tensors, values
from ..model.cut import Cut
from ..model.receipt import Receipt
from ..model.task_kinds import EVALUATE, FOR_SCRIPTS, TRAIN, TaskKind, for_script
from ..text import sanitize
from ..text.formatting import round_text
from . import first_error, fused

if TYPE_CHECKING:
    from ..config import Ranks, SiteConfig
    from ..differential_privacy.site.noised_updates import NoisedUpdates
    from ..secure_aggregation.site.masking import Masker
    from ..security.certificates import Credentials
    from ..tensors.safetensors import Encoder, Layout
    from ..wire.wire_pb2 import Announce, Task, Upward, Verdict
    from ..workflows.peers import Handler
    from .distributed import RankGroup
    from .line import Connection
    from .memory import Into
    from .module_buffers import Unknown
    from .module_watch import ModuleWatch
    from .outbound.gate import Gate
    from .outbound.private_training import PrivateTraining
    from .outputs import Outputs
    from .peers.holder import Holder
    from .peers.identity import OwnKey
    from .peers.keyring import Keyring
    from .peers.peer_link import Link
    from .peers.sealed_connection import SealedConnection
    from .scores import TaskScores
    from .turn import Turn
    from .unchanged import UnchangedUpdates

log = logging.getLogger("fedjob")
_NOT_FINAL = (
    "the script uses its model after the loop, but that is this site's local model, not the final global model; "
    "with spec.workflow.options.evaluate: true, sites receive the final model in a last task. Else load the job's "
    "model.safetensors with fedjob.load"
)
_INTEGERS = (
    "the site returns integer tensors as it received them: no mean combines them, which secure aggregation or the "
    "site's policy requires (limits.exchange.minSites); make a tensor a float if it must be trained"
)
_UNWRITABLE = (
    "the script may not write to {}, where it keeps state between rounds; in a cluster, the site must make the root "
    "folder of its pods.stateClaim writable for the pod's group, or set fsGroup for the job's data"
)
_FREE_FORM = ("Custom", "Split")  # workflows in which a site may rightly train only a part, or nothing
_TEXT = 2000  # characters of a farewell


class Client:
    """One process of a site in a job. `fedjob.init` documents the arguments, and each function its method.

    A process may have several, for instance one for each site in a test. Use it as a context manager, or call
    `shutdown`.
    """

    def __init__(
        self, model: Weights | None = None, *, rank: int | str | None = None, config_file: str | None = None
    ) -> None:
        check_offer(model)
        with gc_paused():
            from ..config import enter_session, gpu_vendor, leave_session
            from .after_loop import SentModule
            from .warnings import SiteWarnings

            self.config, self.ranks = self._settings(config_file, rank)
        self.closed = False
        self.process = os.getpid()
        self.thread_failure = ""  # for the farewell
        self.exiting = False  # the process exits: its last lines are those of the script
        self._connection: Gate | None = None  # only on rank 0
        self._holder: Holder | None = None  # if the models stay at the sites
        self._masker: Masker | None = None  # under secure aggregation
        self._keyring: Keyring | None = None  # if sites send each other messages
        self._mail: SealedConnection | None = None  # in a Custom workflow
        self._peer_link: Callable[[], Link | None] = lambda: None  # opens direct connections to other sites
        self._outputs: Outputs | None = None  # on rank 0, if the site keeps a record of the job
        self._turn: Turn | None = None  # on rank 0, if sites take turns on the cores
        self._opened = contextlib.ExitStack()
        self.group: RankGroup | None = None  # None if the site has a single process, or the script broadcasts itself
        self._offered: Any = model
        self._offers_later = False  # the script has its model only when it trains
        self._promised = False  # `is_running` has said so without asking the server
        self._task: Task | None = None
        self._model: FLModel | None = None
        self._views: dict[bool, FLModel] = {}  # of the task, by whether the tensors are its own and not those of `into`
        self._source: tuple[Mapping[str, Any], bytes] = {}, b""  # tensors of the task, and their digest on arrival
        self.repeats = False  # the script receives a task more than once
        self._not_final: Any = None  # what the script last received into, unless it got the final model
        self._sent = SentModule()  # in its place, if the script loads the model itself
        self._sent.add(model)
        self._forms: dict[str, Mapping[str, str]] = {}  # part -> tensor name -> torch or numpy
        self._unknown: Unknown | None = None
        self._has_trained = False  # this process has received a task to train
        self._unchanged: UnchangedUpdates | None = None  # while the site's updates may change nothing
        self._received_at = 0.0  # monotonic
        self._warnings = SiteWarnings(self.config.work, self._tell_warning if self.ranks.rank == 0 else None)
        self._state_doubt: str | None = None  # about the kept state at its first task
        self._unchecked_gpu = gpu_vendor()
        self._unsent = 0  # values logged after the end
        self._workflow_runs = False  # its part at this site
        self._kinds: Mapping[str, TaskKind] = {}  # that the script may get
        self._noised: NoisedUpdates | None = None  # under differential privacy, on rank 0
        self.private_training: PrivateTraining | None = None  # set by `fedjob.private`
        enter_session()
        try:
            self._join()
        except BaseException:  # if the script continues, processes that it starts must not find a session
            leave_session()
            raise

    # `fedjob.testing` replaces the next two methods, and nothing else.

    def _settings(self, config_file: str | None, rank: int | str | None) -> tuple[SiteConfig, Ranks]:
        from ..config import read_ranks, read_site

        return read_site(config_file), read_ranks(rank)

    def _join(self) -> None:
        from ..config import site_outputs, turns_folder
        from ..state import formats

        (formats.mark if self.ranks.rank == 0 else formats.check)(self.config.work, formats.SITE)
        if self.ranks.world_size > 1:
            from .distributed import RankGroup

            self.group = RankGroup(self.ranks, self.config.work, self.warn)
        if self.ranks.rank == 0:
            with gc_paused():
                from .uplink import connect

                uplink = connect(self.config, self._opened)
                self._attach(uplink.connection, uplink.open_peer_link, uplink.key, uplink.credentials)
            if where := site_outputs():
                from .outputs import Outputs

                assert self._connection is not None
                self._outputs = Outputs(self.config, where, self._connection, uplink.end)
            if self.config.work.exists() and not os.access(self.config.work, os.W_OK):
                self.warn("StateUnwritable", _UNWRITABLE.format(self.config.work))
            if folder := turns_folder():
                from .turn import Turn

                self._turn = Turn(folder, self.config.site, self._offered)

    def _attach(
        self,
        connection: Connection,
        peer_link: Callable[[], Link | None],
        key: OwnKey | None,
        credentials: Callable[[], Credentials | None],
    ) -> None:
        """Use a connection from now on, but only through the gate. key: None if sites send each other nothing."""
        from .outbound.gate import Gate

        if self.config.noise is not None:
            from ..differential_privacy.site.noised_updates import NoisedUpdates

            self._noised = NoisedUpdates(self.config, self.warn)
        if key is not None:
            from .peers.keyring import Keyring
            from .peers.sealed_connection import SealedConnection

            self._keyring = Keyring(connection, self.config, key, credentials, self.warn)
            if self.config.workflow["type"] == "Custom":
                connection = self._mail = SealedConnection(connection, self.config, self._keyring)
        self._connection, self._peer_link = Gate(connection, self.config), peer_link
        if self._mail is not None:
            self._mail.through_gate = self._connection.submit
        if self.config.masking is not None and self.config.workflow["type"] != "BoostedTrees":  # masks its own sums
            from ..secure_aggregation.site.masking import Masker

            assert self._keyring is not None
            assert key is not None
            self._masker = Masker(self._connection, self.config, self._keyring, key)
            self._masker.serve()

    def __enter__(self) -> Client:
        """Return the client itself; leaving the `with` block leaves the job."""
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: TracebackType | None) -> None:
        """Leave the job; tell the server of an error."""
        self.shutdown(error)

    # --------------------------------------------------------------------------------------------------- tasks

    def offer(self, model: Weights) -> None:
        """Offer an initial model, as `init(model)` does, unless one was offered before the first round."""
        if self._offered is None and (self._offers_later or not self._workflow_runs):
            self._offered = model
        self._offers_later = False

    @cached_property
    def module_watch(self) -> ModuleWatch:
        """What the script's module has beside the global model."""
        from .module_watch import ModuleWatch

        return ModuleWatch(self.config, self.warn)

    def compare_module(self, travelling: Collection[str]) -> None:
        """Raise ValueError unless the watched module is the job's model, beside the tensors with these names."""
        self.module_watch.compare(self._task_at_hand(), travelling)

    def offer_later(self) -> None:
        """Let the first `is_running` return True at once, as the script can offer a model only after it."""
        self._offers_later = self._offered is None and not self._workflow_runs

    @property
    def at_hand(self) -> bool:
        """Whether there is a task that the script has not sent a result for."""
        return self._task is not None or self._promised

    def is_running(self) -> bool:
        """See `fedjob.is_running`."""
        if self._offers_later:
            self._promised = True
            return True
        return self._next_task(None) is not None

    def receive(self, timeout: float | None = None, *, into: Any = None) -> FLModel | None:
        """See `fedjob.receive`."""
        from .memory import Into

        is_noisy = bool(self.config.noise or self.config.masking)
        target = Into(into, ties_may_differ=is_noisy) if into is not None else None
        while True:
            task = self._next_task(timeout)
            if task is None:
                return None
            if self._model is None:
                began = time.monotonic()
                self._model = self._download(task, target)
                self._received_at = time.monotonic()
                if self._outputs is not None:
                    self._outputs.save()
                self._took("download", self._received_at - began)
                found, self._views = self._model, {target is None: self._model} if self._model else {}
                self._note_received(found)
                if found is not None and self._not_final is self._sent:
                    self.filled(self._sent)
                if found is not None and target is None and self._connection is not None:
                    self.module_watch.received(found)
                if found is not None and self._noised is not None:
                    self._noised.begin(task.key.round if task.key.kind == TRAIN.name else None)
                self._begin_private_round()
            else:
                found = self._again(task, self._model, target)
            if found is not None:
                if target is not None and found.params is not None:
                    self.filled(target.model)
                    if self._connection is not None:
                        self.module_watch.received_into(task, target.model, found)
                return found

    def train_privately(self, training: PrivateTraining) -> None:
        """Let this training take the steps of each round, from the current one on. Call it once."""
        self.private_training = training
        self._opened.callback(training.close)
        self._begin_private_round()

    def _begin_private_round(self) -> None:
        if self.private_training and self._model and self._task and self._task.key.kind == TRAIN.name:
            self.private_training.begin(self._model.keep)

    def _again(self, task: Task, first: FLModel, into: Into | None) -> FLModel | None:
        """Return the model of a task once more, or None if its round has closed.

        The script may have changed every tensor that it got, so these are the source only while their digest holds.
        """
        from .memory import copied, fingerprint, fresh
        from .messages import download

        known = self._views.get(into is None)
        if into is None and known is not None:
            return known
        if first.params is None and self.group is None:  # the task has no model
            return first
        memory, self.repeats = into.memory if into else fresh, True
        parts: dict[str, Any] | None = {}
        if self._connection is not None:
            source, seen = self._source
            if seen and fingerprint(source) == seen:
                parts = copied(source, memory)
            else:
                parts = download(self._holder or self._connection, task, self._forms, self.config, memory)
        parts = self.group.share_parts(parts, memory) if self.group else parts
        if parts is None:
            return None
        parts = into.settle(parts) if into else parts
        found = self._views[into is None] = known or replace(first)
        found.params, found.optimizer_params = parts.get("params"), parts.get("optimizer_params")
        self._note_received(found)
        return found

    def _note_received(self, model: FLModel | None) -> None:
        """Take the digest of a model, if this script is known to receive a task more than once."""
        from .memory import fingerprint

        if model is not None and self.repeats and self._connection is not None:
            source = {name: tree for name in PARTS if (tree := getattr(model, name)) is not None}
            self._source = source, fingerprint(source)

    def filled(self, model: Any) -> None:
        """Note that a module of the script holds the model of the current task."""
        final = self._task is not None and self._task.key.kind == EVALUATE.name
        self._not_final = None if final and not self.config.workflow["type"].endswith("CrossSiteEvaluation") else model

    def _note_sent(self, task: Task, model: FLModel) -> None:
        """Note the module that a script has trained, unless it receives into one."""
        if task.key.kind == TRAIN.name and (self._not_final is None or self._not_final is self._sent):
            self._sent.add(model.params)
            self._not_final = self._sent if self._sent else None

    def _mind_state(self, keep: Any) -> None:
        """Warn if this process began without the site's last state, once the script turns out to keep any."""
        if keep is not None and self._state_doubt:
            self.warn("StateNotRestored", self._state_doubt)

    def _mind_final_model(self) -> None:
        """Warn if the script is about to use a module that does not hold the final global model."""
        from .after_loop import uses

        model, self._not_final = self._not_final, None
        if model is None or self._connection is None:
            return
        if uses(model):
            self.warn("NotFinalModel", _NOT_FINAL)
        elif model is not self._sent:  # the script may reach it in a way that its source does not show
            log.warning("the script's model is this site's local one, not the final global model of the job")

    def _download(self, task: Task, into: Into | None) -> FLModel | None:
        """Return a task's model on every rank, or None if its round closed during the download."""
        from .memory import fresh
        from .messages import download, task_meta
        from .outbound import kept_state
        from .outbound.local_rule import corrections

        layouts: dict[str, Layout] = {}

        def memory(part: str, layout: Layout) -> Mapping[str, Any]:
            layouts[part] = layout
            return into.memory(part, layout) if into else fresh(part, layout)

        parts: dict[str, Any] | None = {}
        if self._connection is not None:
            parts = download(self._holder or self._connection, task, self._forms, self.config, memory)
            if parts is not None and self._state_doubt is None:
                late = self.config.workflow["type"] == "FedBuff"
                self._state_doubt = kept_state.doubt(self.config.work, task.counted, late=late)
                self._mind_state(parts.get("keep"))
        parts = self.group.share_parts(parts, memory) if self.group else parts
        if parts is None:
            return None
        parts = into.settle(parts) if into else parts
        if self._connection is not None and task.key.kind == TRAIN.name and "params" in parts:
            self._watch_training(task, parts["params"], layouts["params"])
        if "torch" in sys.modules and parts.keys() & {"keep", "optimizer_params"}:
            fused.keep_strides()
        kind, total = FOR_SCRIPTS[task.key.kind], self.config.workflow["rounds"]
        if kind.trains and "optimizer_params" in self._forms and "optimizer_params" not in parts:
            log.warning(
                "%s: the server returned no optimizer_params, because those of the sites differ; its log has the "
                "details",
                round_text(task.key.round),
            )
        where = round_text(task.key.round, task.key.kind) + (f" of {total}" if kind.trains else "")
        log.info("%s: received the %s", where, "model" if "params" in parts else "task")
        return FLModel(
            params=parts.get("params"),
            optimizer_params=parts.get("optimizer_params"),
            keep=parts.get("keep"),
            cut=self._holder.cut() if self._holder else Cut(),
            current_round=task.key.round,
            total_rounds=total,
            meta={
                **task_meta(task),
                "job_id": self.config.uid,
                "site_name": self.config.site,
                "current_round": task.key.round,
                "total_rounds": total,
            },
            **corrections(task, parts, self.config),
        )

    def _watch_training(self, task: Task, params: Any, layout: Layout) -> None:
        """Prepare the checks that the result of a training task has what the script has trained."""
        from ..differential_privacy.site.noised_updates import model_digest
        from .unchanged import UnchangedUpdates

        if self.config.workflow["type"] in _FREE_FORM:
            return
        self.module_watch.begin_training()
        # After its first update, a site may have converged; then only the optimizers' steps are a reason to look.
        is_first = not self._has_trained and not task.counted
        if self._unchanged is None and (is_first or self.module_watch.steps_may_have_missed):
            self._unchanged = UnchangedUpdates()
        self._has_trained = True
        if self._unchanged is not None:
            self._unchanged.note_received(params, layout, model_digest(task))

    def _mind_unchanged(self, task: Task, model: FLModel, added: Mapping[str, Any] | None) -> None:
        """Warn if this site's updates do not change the model."""
        from .unchanged import MESSAGE

        if self._unchanged is None or task.key.kind != TRAIN.name or model.params is None:
            return
        if added or not self._unchanged.is_unchanged(model):
            self._unchanged = None
            return
        # A single update proves little: a warm-up may begin with a learning rate of 0.
        if self._unchanged.count > 1 or task.key.round == self.config.workflow["rounds"] - 1:
            self._unchanged = None
            # Under differential privacy, this finding depends on the data and has no noise.
            self._warnings.add("UpdateUnchanged", MESSAGE, leaves=self.config.noise is None)

    @cached_property
    def scores(self) -> TaskScores:
        """What `add_scores` has got for the current task."""
        from .scores import TaskScores

        return TaskScores(self.ranks.rank, self.warn)

    def add_scores(self, labels: Any, probabilities: Any) -> None:
        """See `fedjob.add_scores`."""
        if not self.scores.ignored and self._task_at_hand().key.kind in (TRAIN.name, EVALUATE.name):
            self.scores.add(labels, probabilities)
            if self.config.withhold_metrics:
                log.warning("scores stay at the site, as its metrics do (metrics: Withhold): %s", self.scores.metrics())

    def send(self, model: FLModel, whole: int = 0, added: Mapping[str, Any] | None = None) -> Receipt:
        """See `fedjob.send`, and `messages.announcement` for the other arguments."""
        return self._on_all_ranks(partial(self._send, self._task_at_hand(), model, whole, added))

    def _on_all_ranks(self, answer: Callable[[], Receipt]) -> Receipt:
        return self.group.share_receipt(answer) if self.group else answer()

    def _send(self, task: Task, model: FLModel, whole: int, added: Mapping[str, Any] | None) -> Receipt:
        if self._connection is None:
            return self._put_aside(Receipt(True))
        if self._connection.is_over(task.key):
            where = round_text(task.key.round, task.key.kind)
            return self._put_aside(Receipt(False, "PastRound", f"{where} closed without this result"))
        from .outbound import kept_state

        model = self.module_watch.outgoing(model)
        scores, evaluates = self.scores.packed, task.key.kind == EVALUATE.name
        if scores and evaluates and isinstance(model, FLModel) and model.metrics is None:
            model = replace(model, metrics={})
        announce, parts = self._result(task, model, whole, added)
        if scores:
            text = self._masker.scores.keep(task.key.round, scores) if self._masker else scores
            announce.header = self.scores.within(announce.header, text)
        self._mind_state(model.keep)
        self._note_sent(task, model)
        self._look_for_buffers(model)
        self._mind_integers(parts)
        self._mind_unchanged(task, model, added)
        began = time.monotonic()
        self._took("train", began - self._received_at)
        if not self.config.only_noised:
            self._connection.counters.scores.take(self.config.site, values.scores(model.metrics))
        elif model.metrics:
            log.info(
                "%s: metrics that stay at the site: %s",
                round_text(task.key.round, task.key.kind),
                values.scores(model.metrics),
            )
        verdict = self._submit(announce, parts)
        self._took("upload", time.monotonic() - began)
        if model.keep is not None and not verdict.accepted:
            kept_state.drop(self.config.work, task.key)
        receipt = self._put_aside(Receipt(verdict.accepted, verdict.reason, verdict.message), sent=True)
        self._finish_duties(task, self._connection, has_scores=bool(scores) and evaluates)
        return receipt

    def _finish_duties(self, task: Task, connection: Gate, *, has_scores: bool) -> None:
        """Do what cannot wait for the next call, which a script that counts its rounds may never make."""
        last = task.key.round == self.config.workflow["rounds"] - 1
        if last and not self.config.workflow.get("options", {}).get("evaluate"):
            self._mind_final_model()
        others_need_files = ((self._holder or self._masker) and last) or (self._masker and has_scores)
        if others_need_files:
            with contextlib.suppress(FedJobError):  # the next call raises it
                self._in_turn(connection, None)

    def _result(
        self, task: Task, model: FLModel, whole: int, added: Mapping[str, Any] | None
    ) -> tuple[Announce, list[Encoder]]:
        """Return the script's result as it leaves the site."""
        from .messages import announcement, freeze

        if self._noised and task.key.kind == TRAIN.name and isinstance(model, FLModel) and model.params is not None:
            freeze(task, model, self._forms, self.config, self._model, self._noised, self.private_training)
            if (frozen := self._frozen_result(task)) is None:
                raise StateError(f"{self.config.work}: the noised update was damaged on disk; the site trains again")
            return frozen
        if self._noised:
            self._noised.count()  # before the script's kept state is saved
        announce, parts = announcement(task, model, self._forms, self.config, whole, self._model, added)
        return announce if self._noised else self.module_watch.described(task, announce), parts

    def _frozen_result(self, task: Task) -> tuple[Announce, list[Encoder]] | None:
        from ..differential_privacy.site.noised_results import leaving

        assert self._noised is not None
        return leaving(task, *frozen, self.config) if (frozen := self._noised.frozen(task)) else None

    def _submit(self, announce: Announce, parts: Sequence[Encoder]) -> Verdict:
        assert self._connection is not None
        return (self._holder or self._masker or self._connection).submit(announce, parts)

    def _needs_script(self, task: Task, connection: Gate) -> bool:
        """Return whether the script is to get a task. Under differential privacy, the client answers some itself."""
        if self._noised is None or task.key.kind != TRAIN.name or (self._task and self._task.key == task.key):
            return True
        if frozen := self._frozen_result(task):
            log.info("%s: sending the same noised update again", round_text(task.key.round))
            self._submit(*frozen)
            connection.done(task.key)
        elif why := self._noised.objection(task):
            connection.refuse(task.key, why)
        else:
            return True
        return False

    def _mind_integers(self, parts: Sequence[Encoder]) -> None:
        from ..tensors import int8, model_buffers
        from .outbound.withheld import WARNINGS_UNDER_NOISE

        if (self.config.min_sites > 1 or self._masker or self._noised) and parts:
            layout = parts[0].layout.expanded
            packed = {spec.name for spec in layout.specs if self.config.int8_diff and int8.looks_packed(spec)}
            if model_buffers.names(layout) - model_buffers.floats(layout) - model_buffers.counters(layout) - packed:
                self.warn("IntegersUnchanged", WARNINGS_UNDER_NOISE["IntegersUnchanged"] if self._noised else _INTEGERS)

    def _look_for_buffers(self, model: FLModel) -> None:
        from .messages import BUFFERS
        from .module_buffers import Unknown

        self._unknown = self._unknown or Unknown()
        if model.params is not None and BUFFERS in self._forms:
            sent = self._forms.get("params", {})
            for name in self._unknown.changed(model.params, self._forms[BUFFERS], sent, self.config)[:1]:
                what = f"{name!r} is a buffer of the script's module, but the job takes it for a weight"
                self.warn("UnknownBuffers", f"{what}; name such tensors in spec.model.exchange.buffers")

    def skip(self, reason: str) -> Receipt:
        """See `fedjob.skip`."""
        return self._on_all_ranks(partial(self._skip, self._task_at_hand(), reason))

    def _skip(self, task: Task, reason: str) -> Receipt:
        if self._connection is None:
            return self._put_aside(Receipt(True))
        from .messages import declined

        verdict = self._connection.submit(declined(task, str(reason) or "no reason given"), ())
        return self._put_aside(Receipt(verdict.accepted, verdict.reason, verdict.message))

    def get_task_name(self) -> str:
        """See `fedjob.get_task_name`."""
        self._check_open()
        return FOR_SCRIPTS[self._task.key.kind].script_name if self._task is not None else ""

    def _next_task(self, timeout: float | None) -> Task | None:
        """Return the current task or wait for the next one; None once the job is complete. The same on every rank."""
        self._check_open()
        self._promised = self._offers_later = False
        task = self.group.share_task(self._ask_server, timeout) if self.group else self._ask_server(timeout)
        self._check_gpu()
        self._warnings.collect()
        if task is None:
            self._mind_final_model()
            if self.config.int8_diff and self._connection is not None:
                from .outbound import quantization

                quantization.conclude(self.config)
            if self._outputs is not None:
                self._outputs.conclude()
        if task is None or self._task is None or task.key != self._task.key:
            self._turn_to(task)
        if self._connection is not None and task is not None:
            self._connection.counters.round = task.key.round
            if self._outputs is not None:
                self._outputs.asked(task)
        return task

    def _check_gpu(self) -> None:
        """Warn if PyTorch cannot use the pod's GPU, once the script has imported it."""
        torch = sys.modules.get("torch")
        if self._unchecked_gpu and hasattr(torch, "cuda") and hasattr(torch, "version"):
            from .gpu_check import unusable

            vendor, self._unchecked_gpu = self._unchecked_gpu, ""
            if message := unusable(vendor, torch):
                self.warn("GpuUnusable", message)

    def _ask_server(self, timeout: float | None) -> Task | None:
        connection = self._connection
        if connection is None:  # another rank than 0, without a group
            return None
        if not self._workflow_runs:
            self._workflow_runs = True
            self._start_workflow(connection)
        while (task := self._in_turn(connection, timeout)) is not None:
            kind = self._kinds.get(task.key.kind)
            if kind is not None and not kind.once:
                task = self._holder.with_model(task) if self._holder else task
                if task is not None and self._needs_script(task, connection):
                    break
                continue
            from .messages import offer, unknown

            if kind is None:
                connection.submit(unknown(task), ())
            else:
                if self._masker is not None and self._masker.has_trained:
                    self._offered = None  # a restarted script may offer its own checkpoint, which would leave unmasked
                noised = self._noised is not None
                announce, parts = offer(task, self._offered, self._forms, self.config.include, noised=noised)
                if self._noised is None or self._noised.is_untouched:  # else training may have changed frozen tensors
                    announce = self.module_watch.described(task, announce, self._offered)
                (self._holder or connection).submit(announce, parts)
            connection.done(task.key)
        if isinstance(self._offered, Mapping):
            self.module_watch.offered = tuple(self._offered)
        self._offered = None  # the server has an initial model now; free this copy
        return task

    def _in_turn(self, connection: Gate, timeout: float | None) -> Task | None:
        """Return the server's next task; if sites take turns, the one that is current when this site's turn comes."""
        if self._turn is not None and (self._task is None or connection.is_over(self._task.key)):
            with self._turn.given_up():
                connection.next_task(timeout)
        return connection.next_task(timeout)

    def _start_workflow(self, connection: Gate) -> None:
        """Start what the workflow does at a site beside the script, if anything."""
        from ..algorithms import algorithm_for

        algorithm = algorithm_for(self.config.workflow, self.config.workflow_code)
        self._kinds = for_script(algorithm.task_kinds)
        if at_sites := algorithm.at_sites:
            from .peers.holder import Holder
            from .peers.split_holder import SplitHolder

            assert self._keyring is not None
            kind = SplitHolder if at_sites.split else Holder
            self._holder = kind(connection, self.config, self._peer_link(), self._keyring)
            self._holder.serve(at_sites.holder)
        if algorithm.client:
            from .peers.site_peers import SitePeers

            assert self._mail is not None
            self._mail.kinds = algorithm.task_kinds
            algorithm.client(SitePeers(connection, self.config, mail=self._mail))

    @property
    def keyring(self) -> Keyring | None:
        """The keys that this site shares with the others, if the job has any."""
        return self._keyring

    def serve(self, kind: str, handler: Handler, *, if_gone: Mapping[str, str]) -> None:
        """Carry out the server's tasks of a kind beside the script, on rank 0; see `SitePeers.serve`."""
        from .peers.site_peers import SitePeers

        if self._connection is not None:
            SitePeers(self._connection, self.config).serve(kind, handler, if_gone=if_gone)

    def _task_at_hand(self) -> Task:
        self._check_open()
        if self._task is None:
            raise LocalProtocolError("no task was received since the last send: call fedjob.receive() first")
        return self._task

    def _put_aside(self, receipt: Receipt, *, sent: bool = False) -> Receipt:
        """Finish the current task. The received model now belongs to the script alone. sent: it had a result."""
        if self._outputs is not None and self._task is not None:
            self._outputs.answered(self._task.key, accepted=sent and receipt.accepted)
        if self._connection is not None and self._task is not None:
            self._connection.done(self._task.key)
            self._connection.counters.judged(receipt.accepted, receipt.reason)
        if not receipt.accepted:
            log.warning("result not accepted: %s: %s", receipt.reason, receipt.message)
        elif receipt.message and not receipt.reason:
            log.warning("result accepted; %s", receipt.message)
        self._turn_to(None)
        return receipt

    def _turn_to(self, task: Task | None) -> None:
        if self._model is not None:
            self._model.close_corrections()
        self._task, self._model, self._views, self._source = task, None, {}, ({}, b"")
        self.scores.packed = ""

    def _took(self, phase: str, seconds: float) -> None:
        """Record the duration of a phase of the task, in the process that talks to the server."""
        if self._connection is not None:
            self._connection.counters.phases[phase].add(seconds)

    # ------------------------------------------------------------------------------------------------- the job

    def log(self, key: str, value: Any, *, step: int | None = None) -> None:
        """See `fedjob.log`."""
        name, scalar, at = checked(key, value, step)
        if self.closed:
            return self._drop(f"fedjob.log({key!r})")
        if self._connection is None:
            return None
        from ..wire.wire_pb2 import Upward, Value

        counters = self._connection.counters
        if not self.config.only_noised:
            counters.logged.take(self.config.site, {name: scalar})
        logged = Value(key=name, value=scalar, round=counters.round, step=-1 if at is None else at, time=time.time())
        return self._connection.tell(Upward(value=logged))

    def warn(self, reason: str, message: str) -> None:
        """Show a warning in the terminal, the status and the report of the job, once however often it is given.

        Any thread and any rank may call this. reason: one CamelCase word. message: leaves the site, so it must not
        quote data. Raises ValueError for an invalid reason.
        """
        self._warnings.add(reason, message, leaves=not self.closed)

    def _tell_warning(self, event: Upward) -> None:
        if self._connection is not None:
            self._connection.tell(event)

    def _drop(self, what: str) -> None:
        """Count a value logged after the end, and warn once.

        There is no warning while the process exits, so that its last lines show the cause.
        """
        self._unsent += 1
        if self._unsent == 1 and not self.exiting:
            log.warning("%s: this process has left the job; dropping this value and later ones", what)

    def get_config(self) -> dict[str, Any]:
        """See `fedjob.get_config`."""
        self._check_open()
        c = self.config
        return {
            "job": {"name": c.job, "uid": c.uid},
            "site": c.site,
            "sites": sorted(c.sites),
            "workflow": dict(c.workflow),
        }

    def system_info(self) -> dict[str, Any]:
        """See `fedjob.system_info`."""
        self._check_open()
        return {
            "job_id": self.config.uid,
            "site_name": self.config.site,
            "rank": self.ranks.rank,
            "world_size": self.ranks.world_size,
        }

    def shutdown(self, error: BaseException | None = None) -> None:
        """Leave the job and tell the server why.

        Only the supervisor of this process knows whether it will be restarted.
        """
        if self.closed:
            return
        self._warnings.collect()
        self.closed = True
        if self.process == os.getpid():
            from ..config import leave_session

            leave_session()
        if self.group is not None:
            self.group.close()
        if self._outputs is not None and self.process == os.getpid():
            self._outputs.close(failed=error is not None and not isinstance(error, SystemExit))
        self._opened.close()
        if self._connection is None:
            return
        from ..wire.wire_pb2 import Farewell

        if error is not None and not isinstance(error, SystemExit):
            farewell = Farewell(reason="ScriptFailed", message=first_error.read() or error_text(error)[:_TEXT])
        else:
            what = f"the script ended before the job{self.thread_failure}"
            farewell = Farewell(reason="ScriptEnded", message=what[:_TEXT])
        self._connection.close(farewell)

    def _check_open(self) -> None:
        if self.closed:
            raise LocalProtocolError("this process has left the job: call this before fedjob.shutdown()")


def check_offer(model: object) -> None:
    """Raise TypeError or ValueError if the argument of `fedjob.init` is neither None nor a model."""
    if model is not None and not isinstance(model, Mapping | list | tuple):
        raise TypeError(f"init(model): expected a state dict or a list of arrays, got {type(model).__name__}")
    if model is not None and not holds_tensors(model):
        raise ValueError(
            "init(model): the state dict has no tensors, so there is nothing to train; pass model.state_dict() of "
            "a module with parameters, or call init() without a model if spec.model.initial names one"
        )


def checked(key: str, value: Any, step: int | None) -> tuple[str, float, int | None]:
    """Return the arguments of `fedjob.log`. Raises TypeError or ValueError if one is invalid."""
    what = f"fedjob.log({key!r})"
    return values.name(key, what), values.number(value, f"{what}: value"), values.step(step, f"{what}: step")


def error_text(error: BaseException) -> str:
    """Return an error as it can travel."""
    return sanitize.legible(f"{type(error).__name__}: {error}")
