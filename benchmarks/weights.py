"""The weights that the sites of a benchmark return in each round: fine-tuned or random ones."""

from __future__ import annotations

import math
import subprocess
import sys
from pathlib import Path

import fine_tuning
import ml_dtypes
import numpy as np
from folders import emptied
from peers import Work
from peers.environment import CACHE
from processes import MeasureError

from fedjob.transport.objects.tensor_file import write_values

BFLOAT16, FLOAT32, RANDOM = "fine-tuned bfloat16", "fine-tuned float32", "random float32"
INITIAL = "initial.safetensors"
_TRAINED_ROUNDS = 7
_RANDOM_VALUES = 1 << 24
_BLOCK_VALUES = 1 << 16


def write_weights(folder: Path, kind: str, work: Work) -> None:
    """Write the initial model, and the files that job/replay.py reads. Raises MeasureError.

    A file has the change of a round if the sites train, and the weights after the round otherwise.
    A large model repeats the weights. That gains nothing, since each chunk is coded alone.
    """
    dtype = np.dtype(ml_dtypes.bfloat16 if kind == BFLOAT16 else np.float32)
    count = work.size // dtype.itemsize
    before = _load(kind, 0, count)
    layers = np.resize(before.astype(dtype), (work.tensors, count // work.tensors))
    write_values(folder / INITIAL, {f"layer{number:02d}": layer for number, layer in enumerate(layers)})

    for number in range(work.rounds - 1):
        after = _load(kind, number + 1, count)
        for site in range(1, work.clients + 1):
            excess = 2 * site / (work.clients + 1) - 1  # the sites' updates differ, and their mean is `after`
            change = after - before
            replayed = (1 + excess) * change if work.pause_seconds else after + excess * change
            update = replayed.astype(dtype)
            np.save(folder / f"site-{site:02d}-{number}.npy", update.view(f"u{dtype.itemsize}"))
        before = after


def _load(kind: str, number: int, count: int) -> np.ndarray:
    """Return the float32 weights before a round, at most `count` of them."""
    if kind == RANDOM:
        return np.random.default_rng(number).standard_normal(min(count, _RANDOM_VALUES), np.float32)
    weights = np.load(fine_tuning.locate_weights(_train_once(), number), mmap_mode="r")
    if count >= weights.size:
        return np.asarray(weights)
    # Sample all layers: the first half of the weights are embeddings, which compress differently.
    starts = np.linspace(0, weights.size - _BLOCK_VALUES, math.ceil(count / _BLOCK_VALUES), dtype=int)
    return np.concatenate([weights[start : start + _BLOCK_VALUES] for start in starts])[:count]


def _train_once() -> Path:
    """Return the folder with the fine-tuned weights, which is kept for later runs."""
    folder = CACHE / f"fine-tuning-{_TRAINED_ROUNDS}x{fine_tuning.SCALE}"
    if not (folder / ".complete").exists():
        command = [sys.executable, fine_tuning.__file__, str(emptied(folder)), str(_TRAINED_ROUNDS)]
        if subprocess.run(command, check=False).returncode:
            raise MeasureError(f"cannot fine-tune {fine_tuning.MODEL}; run `make .venv/.trainers` for its packages")
        (folder / ".complete").touch()
    return folder
