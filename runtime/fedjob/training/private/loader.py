"""The loader of private training: Poisson samples, from the operating system's randomness."""

from __future__ import annotations

import math
import random
import secrets
from collections.abc import Iterator, Mapping
from itertools import tee
from typing import TYPE_CHECKING, Any

import numpy as np
import torch
from numpy.typing import NDArray
from torch.utils.data import DataLoader

from ...config import Noise
from ...privacy.noise import uniform
from .. import random_state
from .coverage import TakenStep
from .probes import Prober
from .steps import Batch

if TYPE_CHECKING:
    from .optimizer import PrivateOptimizer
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
    work without a record. A pass may end with probes, which its length does not count: they take no step.
    """

    def __init__(
        self,
        dataset: Any,
        noise: Noise,
        steps: Steps,
        optimizer: PrivateOptimizer,
        micro_batches: int,
        options: Mapping[str, Any],
    ) -> None:
        self.dataset, self.batch_size = dataset, noise.batch_size
        self._noise, self._steps, self._optimizer = noise, steps, optimizer
        self._micro_batches, self._options = micro_batches, options

    def __len__(self) -> int:
        return self._noise.steps_per_round * self._micro_batches

    def __iter__(self) -> Iterator[Any]:
        drawn, fetched = tee(self._draw(self._steps.start_pass()))
        _reseed()
        loader = DataLoader(self.dataset, batch_sampler=(rows or [0] for rows, _ in fetched), **self._options)
        for (rows, part), records in zip(drawn, loader, strict=True):
            self._open(rows, part, records)
            yield records
            self._steps.expect_step()
        yield from self._probe()

    def _open(self, rows: list[int], part: int, records: Any) -> None:
        """Let the script's next step use a part of a sample. rows: none for a stand-in."""
        generators = random_state.read()

        def take_part(norms: torch.Tensor, calls: set[str]) -> None:
            if rows:
                self._optimizer.accumulate()
            finite_norms = norms.nan_to_num(nan=0, posinf=0).tolist()
            self._steps.coverage.consider(TakenStep(self.dataset, rows or [0], finite_norms, calls, generators))

        is_last = part == self._micro_batches - 1
        self._steps.open(Batch(self._optimizer, records, len(rows) or 1, take_part, completes_sample=is_last))
        if part == 0:
            self._optimizer.begin_sample()

    def _probe(self) -> Iterator[Any]:
        step = self._steps.coverage.due
        if step is None:
            return
        with self._steps.remembering_faults():
            outcome = yield from Prober(self._steps, self._optimizer, self._options).run(step)
        self._steps.coverage.settle(drifts=outcome.drifts)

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
