"""The loader of private training: Poisson samples, from the operating system's randomness."""

from __future__ import annotations

import logging
import math
import random
import secrets
from collections.abc import Iterator, Mapping
from dataclasses import replace
from itertools import tee
from typing import TYPE_CHECKING, Any

import numpy as np
import torch
from numpy.typing import NDArray
from torch.utils.data import DataLoader

from ...api.config import Noise
from ...privacy.differential_privacy.noise import uniform
from .. import random_state
from .coverage import TakenStep
from .probes import ProbeError, Prober
from .steps import Batch

if TYPE_CHECKING:
    from .optimizer import PrivateOptimizer
    from .steps import Steps

log = logging.getLogger("fedjob")


def poisson_sample(records: int, rate: float) -> NDArray[np.int64]:
    """Return the rows of a sample that has each record with this probability, independently, in random order.

    The gaps between rows are geometric, so the time grows with the sample and not with the data set.
    """
    rows = np.arange(records) if rate == 1 else np.empty(0, np.int64)
    while rate < 1 and (last := rows[-1] if len(rows) else -1) < records:
        gaps = np.log1p(-uniform(int(records * rate) + 16)) // math.log1p(-rate)
        rows = np.concatenate((rows, last + np.cumsum(gaps.astype(np.int64) + 1)))
    rows = rows[rows < records]
    return rows[np.argsort(uniform(len(rows)))]


class PrivateLoader:
    """The batches of a round. Their number does not depend on the data, so neither does a schedule that counts them.

    In place of an empty batch it yields the first record, whose gradient the optimizer discards: few models and losses
    work without a record.
    """

    def __init__(
        self,
        dataset: Any,
        noise: Noise,
        steps: Steps,
        optimizer: PrivateOptimizer,
        prober: Prober,
        micro_batches: int,
        options: Mapping[str, Any],
    ) -> None:
        self.dataset, self.batch_size = dataset, noise.batch_size
        self._noise, self._steps, self._optimizer = noise, steps, optimizer
        self._micro_batches, self._options = micro_batches, options
        self._prober = prober

    def __len__(self) -> int:
        return self._noise.steps_per_round * self._micro_batches

    def __iter__(self) -> Iterator[Any]:
        if self._steps.is_copy:
            yield from self._steps.serve_copy()
        if self._steps.is_evaluating:
            samples = (rows or [0] for rows, _ in self._draw(self._noise.steps_per_round))
            yield from DataLoader(self.dataset, batch_sampler=samples, **self._options)
            return
        drawn, fetched = tee(self._draw(self._steps.start_pass()))
        _reseed()
        loader = DataLoader(self.dataset, batch_sampler=(rows or [0] for rows, _ in fetched), **self._options)
        coverage = self._steps.coverage
        for (rows, part), records in zip(drawn, loader, strict=True):
            step = TakenStep(self.dataset, rows or [0], random_state.read())
            if coverage.due:
                yield from self._probe(coverage.due, counts_failure=True)
            elif not coverage.has_tried:
                yield from self._probe(step)
            self._open(step, records, part, is_stand_in=not rows)
            yield records
            self._steps.expect_step()
        if coverage.due:
            yield from self._probe(coverage.due)

    def _open(self, step: TakenStep, records: Any, part: int, *, is_stand_in: bool) -> None:
        """Let the script's next step use a part of a sample."""

        def take_part(calls: set[str], _is_finite: bool) -> None:
            if not is_stand_in:
                self._optimizer.accumulate()
            self._steps.coverage.consider(replace(step, calls=calls))

        if part == 0:
            self._optimizer.begin_sample()
        is_last = part == self._micro_batches - 1
        self._steps.open(Batch(self._optimizer, records, len(step.rows), take_part, completes_sample=is_last))

    def _probe(self, step: TakenStep, *, counts_failure: bool = False) -> Iterator[Any]:
        """Probe a step. A script may fail in a fork only in its first iteration, or past the end of a pass."""
        coverage = self._steps.coverage
        coverage.has_tried = True
        try:
            with self._steps.remembering_faults():
                outcome = yield from self._prober.run(step)
        except ProbeError as error:
            log.info("cannot run the probe steps: %s", error)
            coverage.obstacle = str(error)
            if counts_failure:
                coverage.count_failure(step)
            if coverage.has_given_up:
                self._steps.report_unverified()
        else:
            if missed := step.calls - outcome.whole.calls:
                log.info("the probes took another path than the step, without %s", ", ".join(sorted(missed)))
            coverage.settle(replace(step, calls=step.calls | outcome.whole.calls))

    def _draw(self, steps: int) -> Iterator[tuple[list[int], int]]:
        for _ in range(steps):
            sample = poisson_sample(len(self.dataset), self._noise.sample_rate)
            for part, rows in enumerate(np.array_split(sample, self._micro_batches)):
                yield rows.tolist(), part


def _reseed() -> None:
    """Make dropout and augmentation unpredictable: under a known seed, one more record shifts those of all others."""
    torch.manual_seed(secrets.randbits(63))
    np.random.seed()
    random.seed()
