"""`Client`, the public facade of a process's part in a job. The functions of `fedjob` call the one that `init` made.

It checks arguments and joins and leaves the job. `session` has the tasks, and `assembly` the features of a job.
Importing this module is cheap: numpy and grpc are loaded when a client is created.
"""

from __future__ import annotations

import contextlib
import logging
import os
from collections.abc import Callable, Collection, Mapping
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Any

from ..base.imports import gc_paused
from ..base.text import sanitize
from ..errors import GpuUnusable, LocalProtocolError
from ..model import FLModel, Weights, values
from ..model.receipt import Receipt
from ..model.task_kinds import EVALUATE, FOR_SCRIPTS, TRAIN
from .process import first_error
from .weights.initial_offer import InitialOffer, check_offer

if TYPE_CHECKING:
    from ..api.config import Ranks, SiteConfig
    from ..api.defects import Defect
    from ..evaluation.sums import Sums
    from ..transport.wire.wire_pb2 import Farewell, Task, Upward
    from ..workflows.peers import Handler
    from .assembly import Stack
    from .link.uplink import Uplink
    from .outbound.private_training import PrivateTraining
    from .peers.keyring import Keyring
    from .ranks.distributed import RankGroup
    from .scores import TaskScores
    from .weights.module_watch import ModuleWatch

log = logging.getLogger("fedjob")
_FAREWELL_CHARACTERS = 2000


class Client:
    """One process of a site in a job. `fedjob.init` documents the arguments, and each function its method.

    A process may have several, for instance one for each site in a test. Use it as a context manager, or call
    `shutdown`.
    """

    def __init__(
        self, model: Weights | None = None, *, rank: int | str | None = None, config_file: str | None = None
    ) -> None:
        check_offer(model)
        self.closed = False
        self.process = os.getpid()
        self.thread_failure = ""  # for the farewell
        self.exiting = False  # the process exits: its last lines are those of the script
        self.private_training: PrivateTraining | None = None  # set by `fedjob.private`
        self._task_assumed = False  # `is_running` returned True before the first task arrived
        self._has_dropped_values = False
        self._resources = contextlib.ExitStack()

        with gc_paused():
            from ..api.config import enter_session, leave_session

            self.config, self.ranks = self._read_settings(config_file, rank)
            self._create_session(model)
        enter_session()
        try:
            self._join()
        except BaseException:  # if the script continues, processes that it starts must not find a session
            leave_session()
            raise

    # --------------------------------------------------------------------------------------------------------- joining
    # `fedjob.testing` replaces `_read_settings` and `_join`, and nothing else.

    def _read_settings(self, config_file: str | None, rank: int | str | None) -> tuple[SiteConfig, Ranks]:
        from ..api.config import read_ranks, read_site

        return read_site(config_file), read_ranks(rank)

    def _create_session(self, model: Weights | None) -> None:
        """Create what every rank has."""
        from ..api.config import gpu_vendor
        from .observers.engines import EngineRefresh
        from .process.local_exit import watch_exit
        from .scores import TaskScores
        from .session import Session
        from .warnings import SiteWarnings
        from .weights.engines import gather_placeholders
        from .weights.module_watch import ModuleWatch

        model = gather_placeholders(model, "init(model)")
        self._module_watch = ModuleWatch(self.config, self.warn, self.report_defect)
        self._warnings = SiteWarnings(self.config, self._tell if self.ranks.rank == 0 else None)
        self._session = Session(self.config, InitialOffer(model), TaskScores())
        if vendor := gpu_vendor():
            from .observers.gpu import GpuCheck

            check = GpuCheck(vendor, _stop_without_gpu)
            check.before_join()
            self._session.observe(check)
        self._session.observe(self._warnings)
        self._session.observe(EngineRefresh(self.config, self._module_watch))
        self._session.observers += watch_exit(self.config)

    def _join(self) -> None:
        from ..api.config import task_folder
        from ..server.state import formats

        if self.ranks.rank == 0:
            formats.mark(self.config.work, formats.SITE)
        else:
            formats.check(self.config.work, formats.SITE)
        if self.ranks.world_size > 1:
            from .ranks.distributed import RankGroup

            self.group = RankGroup(self.ranks, self.config.work, self.warn)
        if self.ranks.rank != 0:
            return
        if (folder := task_folder()) is not None:
            from .ranks.single_task import take_task

            take_task(self.config, folder, self._session, self.warn, self._warnings, self._module_watch)
        else:
            self._connect()

    def _connect(self) -> None:
        with gc_paused():
            from .assembly import assemble_host_observers
            from .link.uplink import connect

            uplink = connect(self.config, self._resources)
            stack = self._become_first_rank(uplink)
        offered = self._session.offer.model
        self._session.observers += assemble_host_observers(self.config, stack, uplink, offered, self._module_watch)

    def _become_first_rank(self, uplink: Uplink) -> Stack:
        """Use a connection from now on, but only through the job's layers."""
        from .assembly import assemble_layers, assemble_observers
        from .ranks.first_rank import FirstRank

        session = self._session
        stack = assemble_layers(self.config, uplink, self.warn, self.report_defect, lambda: self.private_training)
        session.observers += assemble_observers(self.config, stack, self.warn, self._warnings, self._module_watch)
        session.rank = FirstRank(
            self.config, stack, session.observers, session.offer, session.forms, self._module_watch
        )
        for layer in stack.layers:
            layer.start()
        return stack

    def __enter__(self) -> Client:
        """Return the client itself; leaving the `with` block leaves the job."""
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: TracebackType | None) -> None:
        """Leave the job; tell the server of an error."""
        self.shutdown(error)

    # ----------------------------------------------------------------------------------------------- the script's loop

    def is_running(self) -> bool:
        """See `fedjob.is_running`."""
        if self._session.offer.is_deferred:
            self._task_assumed = True
            return True
        self._check_open()
        self._task_assumed = False
        return self._session.is_running()

    def receive(self, timeout: float | None = None, *, into: Any = None) -> FLModel | None:
        """See `fedjob.receive`."""
        self._check_open()
        self._task_assumed = False
        return self._session.receive(timeout, into)

    def add_scores(self, labels: Any, probabilities: Any, *, name: str = "", classes: Any = None) -> None:
        """See `fedjob.add_scores`."""
        from .score_inputs import sum_classification

        self._add_sums("add_scores", partial(sum_classification, labels, probabilities, name, classes))

    def add_predictions(self, targets: Any, predictions: Any, *, name: str = "", columns: Any = None) -> None:
        """See `fedjob.add_predictions`."""
        from .score_inputs import sum_regression

        self._add_sums("add_predictions", partial(sum_regression, targets, predictions, name, columns))

    def add_case_scores(self, measure: str, values: Any, *, name: str = "", classes: Any = None) -> None:
        """See `fedjob.add_case_scores`."""
        from .score_inputs import sum_cases

        self._add_sums("add_case_scores", partial(sum_cases, measure, values, name, classes))

    def _add_sums(self, call: str, sum_rows: Callable[[], Sums]) -> None:
        from .scores import compute_metrics

        if self.scores.ignored or self._require_task().key.kind not in (TRAIN.name, EVALUATE.name):
            return
        try:
            sums = sum_rows()
            if not self.config.min_count:  # otherwise the check of small groups clears them, once it has read them
                sums.buckets[:] = 0
            self.scores.add(sums)
            self._session.post_scores()
        except (ValueError, LocalProtocolError) as e:
            raise type(e)(f"{call}(): {e}") from None
        if self.config.withhold_metrics:
            log.info("scores stay at the site, as its metrics do (metrics: Withhold): %s", compute_metrics(sums))

    def is_evaluate_only(self) -> bool:
        """See `fedjob.is_evaluate_only`."""
        self._check_open()
        return never_trains(self.config)

    def send(self, model: FLModel, whole: int = 0, added: Mapping[str, Any] | None = None) -> Receipt:
        """See `fedjob.send`, and `messages.Result` for the other arguments."""
        self._check_open()
        return self._session.send(model, whole, added)

    def skip(self, reason: str) -> Receipt:
        """See `fedjob.skip`."""
        self._check_open()
        return self._session.skip(reason)

    def get_task_name(self) -> str:
        """See `fedjob.get_task_name`."""
        self._check_open()
        self._session.await_due_task()
        task = self._session.task
        return FOR_SCRIPTS[task.key.kind].script_name if task is not None else ""

    def log(self, key: str, value: Any, *, step: int | None = None) -> None:
        """See `fedjob.log`."""
        name, number, at = checked(key, value, step)
        if not self.closed:
            self._session.rank.log(name, number, at)
            return
        # No warning while the process exits, so that its last lines show the cause.
        if not self._has_dropped_values and not self.exiting:
            log.warning("fedjob.log(%r): this process has left the job; dropping this value and later ones", key)
        self._has_dropped_values = True

    def warn(self, reason: str, message: str) -> None:
        """Show a warning in the terminal, the status and the report of the job, once however often it is given.

        Any thread and any rank may call this. reason: one CamelCase word. message: leaves the site, so it must not
        quote data. Raises ValueError for an invalid reason.
        """
        self._warnings.add(reason, message, leaves=not self.closed)

    def _tell(self, event: Upward) -> None:
        self._session.rank.send_event(event)

    def get_config(self) -> dict[str, Any]:
        """See `fedjob.get_config`."""
        from ..api.v1alpha1.workflows import restore_unset_fields

        self._check_open()
        return {
            "job": {"name": self.config.job, "uid": self.config.uid},
            "site": self.config.site,
            "sites": sorted(self.config.sites),
            "workflow": restore_unset_fields(self.config.workflow),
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

    # ------------------------------------------------------------------- for patched trainers and fedjob's other callers

    def report_defect(self, defect: Defect) -> None:
        """Fail the job and send no further result, unless the job accepts this defect. Any thread and rank may call it."""
        self._warnings.report_defect(defect)

    def note_copies(self, copies: Collection[str], received: FLModel) -> None:
        """Note that `receive` has written these tensors into copies that the script cannot reach."""
        self._session.note_copies(copies, received)

    def offer(self, model: Weights) -> None:
        """Offer an initial model, as `init(model)` does, unless one was offered before the first round."""
        self._session.offer.make(model)

    def offer_later(self) -> None:
        """Let the first `is_running` return True at once, as the script can offer a model only after it."""
        self._session.offer.defer()

    @property
    def at_hand(self) -> bool:
        """Whether there is a task that the script has not sent a result for."""
        return self._session.task is not None or self._task_assumed or self._session.is_task_due

    def compare_module(self, travelling: Collection[str]) -> None:
        """Raise ValueError unless the watched module is the job's model, beside the tensors with these names."""
        self._module_watch.compare(self._require_task(), travelling)

    def train_privately(self, training: PrivateTraining) -> None:
        """Let this training take the steps of each round, from the current one on. Call it once."""
        from .observers.private_rounds import PrivateRounds

        self.private_training = training
        self._resources.callback(training.close)
        self._session.observe(PrivateRounds(training))

    def serve(self, kind: str, handler: Handler, *, if_gone: Mapping[str, str]) -> None:
        """Carry out the server's tasks of a kind beside the script, on rank 0; see `SitePeers.serve`."""
        self._session.rank.serve(kind, handler, if_gone)

    @property
    def module_watch(self) -> ModuleWatch:
        """What the script's module has beside the global model."""
        return self._module_watch

    @property
    def scores(self) -> TaskScores:
        """What `add_scores` has got for the current task."""
        return self._session.scores

    @property
    def keyring(self) -> Keyring | None:
        """The keys that this site shares with the others, if the job has any."""
        return self._session.rank.keyring

    @property
    def group(self) -> RankGroup | None:
        """The ranks of this site; None if it has a single process, or the script broadcasts itself."""
        return self._session.group

    @group.setter
    def group(self, group: RankGroup | None) -> None:
        self._session.group = group

    @property
    def repeats(self) -> bool:
        """Whether the script is known to receive a task more than once."""
        return self._session.repeats

    @repeats.setter
    def repeats(self, repeats: bool) -> None:
        self._session.repeats = repeats

    # --------------------------------------------------------------------------------------------------------- leaving

    def shutdown(self, error: BaseException | None = None) -> None:
        """Leave the job and tell the server why.

        Only the supervisor of this process knows whether it will be restarted.
        """
        from ..api.config import leave_session

        if self.closed:
            return
        failure = None if isinstance(error, SystemExit) else error
        self._warnings.collect()
        self.closed = True
        if self.process == os.getpid():
            leave_session()
        if self.group is not None:
            self.group.close()
        for observer in self._session.observers:
            observer.on_close(has_failed=failure is not None)
        self._resources.close()
        self._session.rank.leave(self._write_farewell(failure))

    def _write_farewell(self, failure: BaseException | None) -> Farewell:
        from ..transport.wire.wire_pb2 import Farewell

        if failure is not None:
            message = first_error.read() or error_text(failure)[:_FAREWELL_CHARACTERS]
            return Farewell(reason="ScriptFailed", message=message)
        message = f"the script ended before the job{self.thread_failure}"
        return Farewell(reason="ScriptEnded", message=message[:_FAREWELL_CHARACTERS])

    def _require_task(self) -> Task:
        self._check_open()
        return self._session.require_task()

    def _check_open(self) -> None:
        if self.closed:
            raise LocalProtocolError("this process has left the job: call this before fedjob.shutdown()")


def _stop_without_gpu(_reason: str, message: str) -> None:
    raise GpuUnusable(message)


def checked(key: str, value: Any, step: int | None) -> tuple[str, float, int | None]:
    """Return the arguments of `fedjob.log`. Raises TypeError or ValueError if one is invalid."""
    what = f"fedjob.log({key!r})"
    return values.name(key, what), values.number(value, f"{what}: value"), values.step(step, f"{what}: step")


def never_trains(config: SiteConfig) -> bool:
    """Return whether a site has `evaluateOnly`, or its job has 0 rounds."""
    return bool(config.evaluate_only or config.workflow["rounds"] == 0)


def error_text(error: BaseException) -> str:
    """Return an error as it can travel."""
    return sanitize.legible(f"{type(error).__name__}: {error}")
