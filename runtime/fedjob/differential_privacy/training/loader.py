"""The loader of private training: Poisson samples, from the operating system's randomness."""

from __future__ import annotations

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

from ...config import Noise
from ...training import random_state
from ..noise import uniform
from . import fork
from .coverage import TakenStep
from .steps import Batch

if TYPE_CHECKING:
    from .optimizer import PrivateOptimizer
    from .probes import Prober
    from .steps import Steps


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
    work without a record. On an accelerator, a pass may end with probes, which its length does not count.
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
        drawn, fetched = tee(self._draw(self._steps.start_pass()))
        _reseed()
        loader = DataLoader(self.dataset, batch_sampler=(rows or [0] for rows, _ in fetched), **self._options)
        for (rows, part), records in zip(drawn, loader, strict=True):
            step = TakenStep(self.dataset, rows or [0], random_state.read())
            coverage = self._steps.coverage
            if coverage.due or not coverage.has_probed:
                yield from self._probe_in_forks(coverage.due or step)
            self._open(step, records, part, is_stand_in=not rows)
            yield records
            self._steps.expect_step()
        yield from self._probe_after_pass()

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

    def _probe_in_forks(self, step: TakenStep) -> Iterator[Any]:
        coverage = self._steps.coverage
        if not self._can_fork():
            return
        with self._steps.remembering_faults():
            outcome = yield from self._prober.run_in_forks(step)
        if outcome is not None:
            coverage.settle(replace(step, calls=step.calls | outcome.whole.calls))
        elif coverage.has_probed:  # the first probes worked, so this is no reason to disturb the script
            coverage.settle(step)
        else:
            coverage.forks_fail = True

    def _probe_after_pass(self) -> Iterator[Any]:
        coverage = self._steps.coverage
        if (step := coverage.due) is None:
            return
        if self._can_fork():
            yield from self._probe_in_forks(step)
            return
        with self._steps.remembering_faults():
            outcome = yield from self._prober.run_in_place(step)
        coverage.settle(step, drifts=outcome.drifts)

    def _can_fork(self) -> bool:
        return not self._steps.coverage.forks_fail and fork.is_possible(self._optimizer.params)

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
