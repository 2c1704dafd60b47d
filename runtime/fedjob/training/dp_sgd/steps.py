"""The steps of a site's private training: one for each batch, as many in a round as ε is computed for."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from ...api.config import SiteConfig
from ...api.defects import Defect, is_accepted
from ...errors import LocalProtocolError
from ...tensors.tree import Tree
from .coverage import Coverage
from .dataflow import RecordTrace
from .fork import end_copy
from .losses import LossWatch, OutsideLeaves
from .provenance import Provenance
from .rejection import reject
from .survey import Surveyor

if TYPE_CHECKING:
    from .optimizer import PrivateOptimizer

log = logging.getLogger("fedjob")
_NO_ROUND = "the private loader works only in a round of training: call fedjob.receive() first"
_SPENT = (
    "the round's {} steps are taken: one pass over the private loader is a round; for more steps, raise "
    "spec.privacy.differential.stepsPerRound, and evaluate with a DataLoader of your own"
)
_NO_STEP = (
    "a batch of the private loader got no step() of the optimizer that fedjob.private returned with it; step after "
    "every batch, accumulate gradients with fedjob.private(…, micro_batches=N), and evaluate with a DataLoader of "
    "your own"
)
_NO_BATCH = (
    "step() without a new batch of the loader that fedjob.private returned with this optimizer; take one step for each "
    "of its batches, and none for other data"
)
_TOO_FEW = (
    "the round has {} of its {} private steps; pass over the whole loader of fedjob.private, or lower "
    "spec.privacy.differential.stepsPerRound: when training stops must not depend on the data"
)
_UNVERIFIED = "the probe steps cannot run, so epsilon is unverified: {}"
_UNVERIFIED_BRANCH = (
    "the probe steps cannot run for a later path through the loop, so epsilon is unverified: {}. Move that code out of "
    "the batch loop. If this is intended, add {{reason: ProbesSkipped}} to spec.accept"
)
_TRACED_BATCHES = 2  # of each round: a trace slows every operation


@dataclass(frozen=True)
class Batch:
    """What the loader has handed to the script.

    on_step: uses the collected gradients. It gets the functions that the script called, and whether all were finite.
    completes_sample: the step changes the weights. probe_mode: for a probe, a context in which the script computes.
    """

    optimizer: PrivateOptimizer
    records: Any
    rows: int
    on_step: Callable[[set[str], bool], None]
    completes_sample: bool = False
    probe_mode: AbstractContextManager[Any] | None = None


class Steps:
    """The `PrivateTraining` of a client. All its optimizers and loaders share one count.

    report_defect: see `Client.report_defect`.
    """

    def __init__(self, config: SiteConfig, report_defect: Callable[[Defect], None]) -> None:
        assert config.noise is not None
        self._config = config
        self._report_defect = report_defect
        self.is_evaluating = False
        self.coverage = Coverage()
        self.surveyor = Surveyor()
        self._per_round = config.noise.steps_per_round
        self._allowed = self._taken = self._opened = 0
        self._provenance = Provenance()
        self._trace = RecordTrace()
        self._outside = OutsideLeaves()
        self._fault: LocalProtocolError | None = None
        self._batch: tuple[Batch, LossWatch] | None = None
        self._hooked: PrivateOptimizer | None = None
        self._open_probe: Callable[[], Any] | None = None  # in a fork
        self._until_step, self._until_end = ExitStack(), ExitStack()

    def adopt(self, model: Any) -> None:
        """Train this module from now on."""
        self._provenance.adopt(model)

    @property
    def is_copy(self) -> bool:
        """Whether this process is a fork that runs probes."""
        return self._open_probe is not None

    def enter_copy(self, optimizer: PrivateOptimizer, open_probe: Callable[[], Any]) -> None:
        """From now on, every batch is a probe that this function opens and returns. It may have changed the weights."""
        self._open_probe = open_probe
        self._opened += _TRACED_BATCHES
        self._provenance.adopt_changes(optimizer.model)

    def serve_copy(self) -> Iterator[Any]:
        """Yield the probes of a fork. The script may have started another pass to get the next."""
        assert self._open_probe is not None
        while True:
            self._drop_batch()
            yield self._open_probe()
            if self._batch is not None:  # no step: the original will raise the error
                end_copy()

    def begin(self, keep: Any) -> None:
        """See `PrivateTraining`."""
        if self.is_copy:
            end_copy()
        self.close()
        self._allowed, self._taken, self._opened = self._per_round, 0, 0
        self.is_evaluating = False
        self._provenance.begin(keep)

    def begin_evaluation(self) -> None:
        """See `PrivateTraining`."""
        if self.is_copy:
            end_copy()
        self.close()
        self.is_evaluating = True

    def start_pass(self) -> int:
        """Return the number of steps that the round has left. A batch that the script only looked at is dropped."""
        if self._batch is not None and self._batch[1].backward_ran:
            self.expect_step()
        self._drop_batch()
        if self._taken >= self._allowed:
            raise LocalProtocolError(_SPENT.format(self._allowed) if self._allowed else _NO_ROUND)
        return self._allowed - self._taken

    def open(self, batch: Batch) -> None:
        """Watch the script until its step for this batch."""
        self.expect_step()
        if self._taken >= self._allowed and batch.probe_mode is None:  # an iterator that is older than the last step
            raise LocalProtocolError(_SPENT.format(self._allowed))
        optimizer = batch.optimizer
        if self._hooked is not optimizer:
            self.close()
            self._until_end.enter_context(optimizer.hooked())
            self._hooked = optimizer
        self._provenance.before_step(optimizer.model)
        self._opened += 1

        self._until_step.enter_context(optimizer.recording())
        if self._is_traced:
            self._trace.begin_batch(batch.records)
            self._until_step.enter_context(self._trace)
        if batch.probe_mode is not None:
            self._until_step.enter_context(batch.probe_mode)
        watch = LossWatch(optimizer.model, optimizer.params, self._outside, batch.rows)
        self._until_step.enter_context(watch)
        self._batch = batch, watch

    def expect_step(self) -> None:
        """End an iteration of the script. Raises LocalProtocolError if its batch is still without its step."""
        if self._batch is not None:
            raise LocalProtocolError(_NO_STEP)
        self._until_step.close()

    def take(self, optimizer: PrivateOptimizer) -> None:
        """Take the step for the latest batch."""
        if self.is_evaluating:  # the weights stay as they are, so the step costs no ε
            optimizer.clear()
            return
        if self._batch is None or self._batch[0].optimizer is not optimizer:
            raise LocalProtocolError(_NO_BATCH)
        batch, watch = self._batch
        self._drop_batch()
        self._provenance.before_step(optimizer.model)

        is_finite = optimizer.collect(batch.rows)
        if self._is_traced:
            with self.remembering_faults():
                self._trace.check(optimizer.grad_samples)
        batch.on_step(watch.calls, is_finite)
        optimizer.clear()
        if batch.completes_sample:
            self._taken += 1
            optimizer.release()
            self._provenance.after_step(optimizer.params)

        if self._taken == self._allowed:
            self.close()
        if self._is_traced:  # scripts update their state after the step too
            self._until_step.enter_context(self._trace)

    @contextmanager
    def remembering_faults(self) -> Iterator[None]:
        """Keep every later update from leaving if the block finds a fault, even if the script catches the error."""
        try:
            yield
        except LocalProtocolError as error:
            self._fault = error
            raise

    def check(self, params: Tree, received: Tree) -> None:
        """See `PrivateTraining`."""
        if self.is_copy:
            end_copy()
        self.close()
        if self._fault is not None:
            raise self._fault
        if self._taken != self._per_round:
            raise LocalProtocolError(_TOO_FEW.format(self._taken, self._per_round))
        self._provenance.check(params, received)
        if not self.coverage.is_verified:
            self.report_unverified()
        if self._fault is not None:
            raise self._fault

    def report_unverified(self) -> None:
        """Keep every later update from leaving, unless the job accepts steps without probes.

        Raises LocalProtocolError if only a later path is unchecked.
        """
        obstacle = self.coverage.obstacle
        defect = Defect("ProbesSkipped", _UNVERIFIED.format(obstacle), self._config.site)
        if is_accepted(self._config.accept, defect):
            log.info("%s; the job accepts this", defect.message)
            return
        if self.coverage.has_probed:  # the path may depend on the data, so the server must not learn the cause
            self._fault = reject(_UNVERIFIED_BRANCH.format(obstacle))
            raise self._fault
        self._fault = reject(defect.message)
        self._report_defect(defect)

    def drop(self, batch: Batch) -> None:
        """Stop waiting for the step of this batch, if it is the latest."""
        if self._batch is not None and self._batch[0] is batch:
            self.close()

    def close(self) -> None:
        """Leave the module as it was, without hooks."""
        self._drop_batch()
        self._until_end.close()
        self._hooked = None

    @property
    def _is_traced(self) -> bool:
        return self._opened <= _TRACED_BATCHES

    def _drop_batch(self) -> None:
        self._batch = None
        self._until_step.close()
