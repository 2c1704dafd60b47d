"""Probe steps: batches whose gradients are compared and then discarded.

They change neither the weights nor the optimizer, and nothing of them leaves the site, so they cost no ε. They run in
forks of the script where that is possible, and else as further iterations at the end of a pass.
"""

from __future__ import annotations

import logging
import math
import pickle
import random
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, Any

import numpy as np
import torch
from torch.utils.data import DataLoader, default_collate

from ...model.description import listed
from ...training import random_state
from . import experiment_in_forks, experiment_in_place, fork
from .coverage import TakenStep
from .experiment import Fault, Outcome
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
    "a term of the loss depends on {} but on no record, and has no effect in private training; use the optimizer's "
    "weight_decay, or correction.attach for FedProx"
)


class Prober:
    """Probes a script through its loader. options: those of that loader. unusual_rows: of its dataset."""

    def __init__(
        self, steps: Steps, optimizer: PrivateOptimizer, options: Mapping[str, Any], unusual_rows: Sequence[int]
    ) -> None:
        self._steps, self._optimizer, self._options = steps, optimizer, options
        self._unusual_rows = unusual_rows

    def run_in_forks(self, step: TakenStep) -> Generator[Any, None, Outcome | None]:
        """Repeat a step in forks; only in these does the generator yield. Returns None if the script fails there.

        Raises LocalProtocolError if the probes show a fault.
        """
        with random_state.preserved():
            records = self._choose_records(step)
        sketcher = Sketcher(self._optimizer.params)
        experiment = experiment_in_forks.examine(size=len(records) if len(step.rows) > 1 else 1)
        wanted = next(experiment)
        while True:
            try:
                copy = fork.Fork()
            except OSError:  # as when memory is short
                return None
            if copy.is_copy:
                batches = [[records[at] for at in batch] for batch in wanted]
                self._become_copy(copy, batches, step.generators, sketcher)
                yield from self._steps.serve_copy()
            try:
                wanted = experiment.send(copy.collect())
            except StopIteration as end:
                outcome: Outcome | None = end.value
                break
        if outcome is not None:
            self._conclude(outcome)
        return outcome

    def run_in_place(self, step: TakenStep) -> Generator[Any, None, Outcome]:
        """Yield batches of a step's records to the script. Raises LocalProtocolError if they show a fault."""
        log.info("checking the script with further batches that take no step; its own counters will include them")
        records = self._choose_records(step)
        sketcher = Sketcher(self._optimizer.params)
        experiment = experiment_in_place.examine(size=len(records) if len(step.rows) > 1 else 1)
        wanted = next(experiment)
        seen: list[Observation] = []
        with random_state.preserved(), paused_schedule(self._optimizer):
            while True:
                with self._probing([records[at] for at in wanted], step.generators, sketcher, seen.append) as batch:
                    yield batch
                    self._steps.expect_step()
                try:
                    wanted = experiment.send(seen.pop())
                except StopIteration as end:
                    outcome: Outcome = end.value
                    break
        self._conclude(outcome)
        return outcome

    def _become_copy(
        self, copy: fork.Fork, batches: list[list[Any]], generators: Mapping[str, Any], sketcher: Sketcher
    ) -> None:
        """Let the script's next iterations in this fork be probes. The fork ends with the step of the last."""
        # Initial weights often make gradients zero.
        nudges = torch.Generator().manual_seed(0)
        for weight in self._optimizer.params:
            nudge = _NUDGE * torch.randn(weight.shape, generator=nudges, device="cpu")
            weight.data = weight.data + nudge  # not in place: shared memory is the original's too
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
                on_accelerator=operations.on_accelerator,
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
            self._steps.warn("PenaltyIgnored", _PENALTY.format(listed([trained[at] for at in penalized])))


def _pack(records: list[Any]) -> bytes:
    return pickle.dumps(copy_record(records))


def _sample_generators() -> tuple[float, float, float]:
    """Return the next number of each generator on the host. `ConstantRandomness` sees draws on other devices.

    The states themselves cannot be compared: torch's contains uninitialized bytes.
    """
    return random.random(), np.random.random(), float(torch.rand((), dtype=torch.float64, device="cpu"))
