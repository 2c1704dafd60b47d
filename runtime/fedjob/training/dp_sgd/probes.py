"""Probe steps: batches whose gradients are compared and then discarded.

They run in forks of the script, on the CPU. So the script never sees them, nothing of them leaves the site, and they
cost no ε.
"""

from __future__ import annotations

import logging
import math
import pickle
import random
import sys
import time
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, Any

import numpy as np
import torch
from torch.utils.data import DataLoader, default_collate

from ...local import machine
from ...model.description import listed
from .. import random_state
from . import experiment_in_forks, fork, isolation
from .coverage import TakenStep
from .experiment import Fault, Outcome
from .host_copy import HostCopy
from .observation import Observation, find_lost_gradients
from .randomness import ConstantRandomness
from .records import copy_record, list_shapes, read_values
from .rejection import reject
from .schedulers import paused_schedule
from .sketch import Sketcher
from .steps import Batch
from .unusual import describe_values, find_unusual

if TYPE_CHECKING:
    from .optimizer import PrivateOptimizer
    from .steps import Steps

log = logging.getLogger("fedjob")
_MOST_RECORDS = 128  # in a probe
# A model on an accelerator may be too large for the host. Its probes try these numbers of records, each for a time.
_FEWER_RECORDS = (32, 4)
_ATTEMPT_SECONDS = 120
_NUDGE = 0.01  # of each weight in a fork
_FAULTS = {
    Fault.SIZE: (
        "each record's gradient scales with the size of the batch, so the loss is not the {given} over the records that "
        "fedjob.private expects. For a {other}, pass loss_reduction={other!r}. Divide only by the number of "
        "records in the batch, not by a fixed batch size or a sum of weights"
    ),
    Fault.ORDER: (
        "the model's layers see the records of a batch in different orders, so one record would be clipped as several. "
        "For packed sequences, sort the batch by length and pass enforce_sorted=True, or use padded sequences"
    ),
    Fault.BATCH: (
        "a record's gradient depends on the other records of its batch, so clipping does not bound its effect. The loss "
        "must be a plain {given} (see loss_reduction) of terms that each use one record. Look for a function of the "
        "batch's loss (as in RMSE), statistics of the batch in the loss, a layer or collate_fn (as in batch "
        "normalization or Dice), a mean or last position that includes the batch's padding, and records that are mixed "
        "or compared (as in mixup or a contrastive loss)"
    ),
    Fault.STATE: (
        "a record's gradient depends on the records of earlier batches, so the model or the loss has state that learns "
        "outside the private optimizer, such as a running mean; make it a parameter of the model and its optimizer, or a "
        "constant from public data"
    ),
    Fault.RATE: (
        "the learning rate depends on the records of a batch, so they scale the step outside the private optimizer's "
        "clip; use a schedule that depends only on the number of steps"
    ),
}
_LOST = (
    "the per-record gradients of {} do not add up to autograd's gradient, so the step would be wrong. The weight is used "
    "outside the forward() of its layer, or Opacus does not support an option of that layer. To tie weights, give two "
    "layers the same parameter"
)
_PENALTY = (
    "a term of the loss depends on {} but on no record, so private training would ignore it; remove it, and use the "
    "optimizer's weight_decay, or correction.attach for FedProx"
)


class ProbeError(Exception):
    """The probes could not run, which is no evidence against the script."""


class Prober:
    """Probes a script through its loader. options: those of that loader. unusual_rows: of its dataset."""

    def __init__(
        self, steps: Steps, optimizer: PrivateOptimizer, options: Mapping[str, Any], unusual_rows: Sequence[int]
    ) -> None:
        self._steps, self._optimizer, self._options = steps, optimizer, options
        self._unusual_rows = unusual_rows

    def run(self, step: TakenStep) -> Generator[Any, None, Outcome]:
        """Repeat a step in forks; only in these does the generator yield.

        Raises LocalProtocolError if the probes show a fault, and ProbeError if they cannot run.
        """
        if sys.platform != "linux":
            raise ProbeError("they need Linux")
        with random_state.preserved():
            records = self._choose_records(step)
        if self._is_accelerated:
            outcome = yield from self._examine_within_limits(step, records)
        else:
            outcome = yield from self._examine(step, records, math.inf)
        self._conclude(outcome)
        return outcome

    @property
    def _is_accelerated(self) -> bool:
        return any(not weight.is_cpu for weight in self._optimizer.params)

    def _examine_within_limits(self, step: TakenStep, records: list[Any]) -> Generator[Any, None, Outcome]:
        too_slow = self._steps.coverage.too_slow
        cause = f"they take more than {_ATTEMPT_SECONDS} s on the CPU"
        for most in _FEWER_RECORDS:
            if most in too_slow:
                continue
            log.info("running the probe steps on the CPU, with up to %d records", most)
            try:
                return (yield from self._examine(step, records[-most:], time.monotonic() + _ATTEMPT_SECONDS))
            except TimeoutError:
                too_slow.add(most)
            except ProbeError as error:  # a lack of memory takes many forms
                cause = str(error)
        raise ProbeError(cause)

    def _examine(self, step: TakenStep, records: list[Any], deadline: float) -> Generator[Any, None, Outcome]:
        """Run the experiment with these records. Raises ProbeError, and TimeoutError after the deadline."""
        host_copy = self._copy_to_host()
        sketcher = Sketcher(self._optimizer.params)
        experiment = experiment_in_forks.examine(size=len(records) if len(step.rows) > 1 else 1)
        wanted = next(experiment)
        cause = ""
        most_steps = 0
        while True:
            copy = self._fork(host_copy)
            if copy.is_copy:
                batches = [[records[at] for at in batch] for batch in wanted]
                self._become_copy(copy, batches, step.generators, sketcher)
                yield from self._steps.serve_copy()
            seen = copy.collect(deadline)
            most_steps = max(most_steps, len(seen))
            if len(seen) < len(wanted):
                cause = copy.cause
            try:
                wanted = experiment.send(seen)
            except StopIteration as end:
                outcome: Outcome | None = end.value
                break
        if outcome is None:
            raise ProbeError(cause)
        if most_steps == 1:
            log.info("the probes checked single steps, but no state between steps: %s", cause)
        return outcome

    def _copy_to_host(self) -> HostCopy | None:
        if not torch.accelerator.is_available():
            return None
        try:
            return HostCopy(self._optimizer.model, machine.available_bytes() // 2)
        except (RuntimeError, MemoryError) as error:
            raise ProbeError(f"cannot copy the accelerator's tensors: {error}") from error

    def _fork(self, host_copy: HostCopy | None) -> fork.Fork:
        try:
            copy = fork.Fork()
        except OSError as error:
            raise ProbeError(f"cannot fork: {error}") from error
        if copy.is_copy and host_copy is not None:
            if self._is_accelerated:
                isolation.limit_memory(machine.available_bytes() // 2)
            host_copy.activate()
        return copy

    def _become_copy(
        self, copy: fork.Fork, batches: list[list[Any]], generators: Mapping[str, Any], sketcher: Sketcher
    ) -> None:
        """Let the script's next iterations in this fork be probes. The fork ends with the step of the last."""
        # Initial weights often make gradients zero.
        nudges = torch.Generator().manual_seed(0)
        for weight in self._optimizer.params:
            nudge = _NUDGE * torch.randn(weight.shape, generator=nudges, device="cpu")
            weight.data = weight.data + nudge  # not in place: shared memory may be read-only
        # These contexts must outlive the loader's generator, which the script may drop after each batch.
        current, until_end = ExitStack(), ExitStack()
        until_end.enter_context(paused_schedule(self._optimizer))

        def report(observation: Observation) -> None:
            copy.report(observation)
            del batches[0]
            if not batches:
                until_end.close()
                fork.end_copy()

        def open_next() -> Any:
            current.close()
            return current.enter_context(self._probing(batches[0], generators, sketcher, report))

        self._steps.enter_copy(self._optimizer, open_next)

    def _choose_records(self, step: TakenStep) -> list[Any]:
        """Fetch the records of the probes once, so that their augmentation stays the same. Unusual ones are last."""
        rows = list(step.rows)
        if len(rows) == 1:
            return self._fetch(step.dataset, [(rows[0] + 1) % len(step.dataset), rows[0]])
        # The size of a Poisson sample varies by its square root, so the script has memory for that many more.
        added = [row for row in self._unusual_rows if row not in rows][-math.isqrt(len(rows)) :]
        records = self._fetch(step.dataset, rows + added)

        unusual = find_unusual([describe_values(read_values(record)) for record in records])
        ordinary = [at for at in range(len(records)) if at not in unusual]
        return [records[at] for at in (ordinary + unusual)[-_MOST_RECORDS:]]

    def _fetch(self, dataset: Any, rows: list[int]) -> list[Any]:
        if not self._options.get("num_workers"):
            return list(next(iter(DataLoader(dataset, batch_sampler=[rows], collate_fn=copy_record))))
        # The dataset may work only in a worker. One pickle avoids a file descriptor for each tensor.
        initialize = self._options.get("worker_init_fn")
        loader = DataLoader(dataset, batch_sampler=[rows], collate_fn=_pack, num_workers=1, worker_init_fn=initialize)
        return list(pickle.loads(next(iter(loader))))

    @contextmanager
    def _probing(
        self,
        records: Sequence[Any],
        generators: Mapping[str, Any],
        sketcher: Sketcher,
        report: Callable[[Observation], None],
    ) -> Iterator[Any]:
        """Return a batch of these records, and report the script's step for it. It gets these random numbers."""
        random_state.write(generators)
        collate = self._options.get("collate_fn") or default_collate
        batch = collate([copy_record(record) for record in records])
        after_collate = _sample_generators()
        random_state.write(generators)

        operations = ConstantRandomness()

        def take_probe(calls: set[str], is_finite: bool) -> None:
            observation = Observation(
                gradients=sketcher.sketch_records(),
                autograd=sketcher.sketch_autograd() if is_finite else None,
                clip=self._optimizer.max_grad_norm,
                rates=tuple(float(group.get("lr") or 0) for group in self._optimizer.param_groups),
                shapes=hash((*map(list_shapes, records), *operations.shapes)),
                generators=hash((after_collate, _sample_generators())),
                draws_tensors=operations.draws_tensors,
                sorts=operations.sorts,
                calls=frozenset(calls),
                has_16_bits=operations.has_16_bits,
            )
            report(observation)

        with ExitStack() as until_resumed:
            until_resumed.enter_context(sketcher.recording_autograd())
            probe = Batch(self._optimizer, batch, len(records), take_probe, probe_mode=operations)
            self._steps.open(probe)
            until_resumed.callback(self._steps.drop, probe)  # the script may leave its loop
            yield batch

    def _conclude(self, outcome: Outcome) -> None:
        given = self._optimizer.loss_reduction
        if outcome.fault is not None:
            other = "sum" if given == "mean" else "mean"
            raise reject(_FAULTS[outcome.fault].format(given=given, other=other))

        names = {weight: name for name, weight in self._optimizer.model.named_parameters()}
        trained = [names[weight] for weight in self._optimizer.params]
        lost, penalized = find_lost_gradients(outcome.whole, outcome.pair, mean=given == "mean")
        if lost:
            raise reject(_LOST.format(listed([trained[at] for at in lost])))
        if penalized:
            raise reject(_PENALTY.format(listed([trained[at] for at in penalized])))


def _pack(records: list[Any]) -> bytes:
    return pickle.dumps(copy_record(records))


def _sample_generators() -> tuple[float, float, float]:
    """Return the next number of each generator.

    The states themselves cannot be compared: torch's contains uninitialized bytes.
    """
    return random.random(), np.random.random(), float(torch.rand((), dtype=torch.float64, device="cpu"))
