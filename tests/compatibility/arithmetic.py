"""Prints the digest of what each kind of arithmetic gives, as JSON. Usage: arithmetic.py

The model has every dtype, and scalars, for which versions of numpy may choose different dtypes.
"""

from __future__ import annotations

import hashlib
import json
import logging
import sys
from collections.abc import Callable, Iterator
from unittest.mock import patch

import ml_dtypes
import numpy as np
from pydantic import TypeAdapter

from fedjob import FLModel, testing
from fedjob.api import AnyWorkflow, Exchange
from fedjob.privacy.differential_privacy import noise
from fedjob.privacy.secure_aggregation import dither, fixed_point, masks
from fedjob.tensors.tree import Tree, blocks, in_memory

DTYPES = (np.float64, np.float32, np.float16, ml_dtypes.bfloat16)
CONSTANTS = {f"mask-{np.dtype(dtype).name}": np.array([0, -np.inf]).astype(dtype) for dtype in DTYPES}
WORKFLOWS = (
    "FedAvg", "FedAvgM", "FedOpt", "FedProx", "SCAFFOLD", "FedNova", "FedDyn", "Median", "TrimmedMean", "Krum", "RFA",
)  # fmt: skip
CLIP = [{"clip": 0.7}]
EXCHANGES = (
    {"params": "Diff"},
    {"params": "Int8Diff"},
    {"params": "Diff", "dtype": "F16"},
    {"params": "Diff", "filters": CLIP},
    {"params": "Diff", "dtype": "BF16", "filters": CLIP},
    {"params": "Int8Diff", "filters": CLIP},
)


def narrow(values, dtype):
    """ml_dtypes before 0.7 rounds a float64 twice, so the sites do so in every version."""
    wide = np.asarray(values)
    return (wide.astype(np.float32) if dtype == ml_dtypes.bfloat16 else wide).astype(dtype)


def numbers(seed: int) -> dict[str, np.ndarray]:
    random = np.random.RandomState(seed)  # its numbers are the same in every version
    return {
        f"{np.dtype(dtype).name}-{len(shape)}": narrow(random.uniform(-1, 1, shape), dtype)
        for dtype in DTYPES
        for shape in ((), (3,), (40, 40))
    }


def trainer(seed: int) -> testing.Client:
    """Return a site that takes one step. It computes in float64, so that only fedjob's arithmetic can differ."""

    def train(received: FLModel) -> FLModel:
        wide = {name: value.astype(np.float64) for name, value in received.params.items() if name not in CONSTANTS}
        gradients = {name: wide[name] - optimum.astype(np.float64) for name, optimum in numbers(seed).items()}
        gradients = received.correction.apply(wide, gradients, 0.3)
        params = {name: narrow(wide[name] - 0.3 * gradients[name], received.params[name].dtype) for name in wide}
        return FLModel(params=params | CONSTANTS, meta={"num_examples": 7 * seed})

    return train


def sender(seed: int) -> testing.Client:
    """Return a site that sends a difference of its own, in the model's dtypes."""
    unchanged = {name: np.zeros_like(value) for name, value in CONSTANTS.items()}
    return lambda _: FLModel(params=numbers(seed) | unchanged, params_type="DIFF")


def job(name: str, sites: int, client: Callable[[int], testing.Client] = trainer, **exchange: object) -> bytes:
    workflow = TypeAdapter(AnyWorkflow).validate_python({"type": name, "rounds": 3, "quorum": sites})
    clients = {f"s{seed}": client(seed) for seed in range(1, sites + 1)}
    return testing.run(workflow, numbers(0) | CONSTANTS, clients, exchange=Exchange.model_validate(exchange)).file


def content(tree: Tree) -> bytes:
    read = (tree.read(spec, *at) for spec in tree.layout.specs for at in blocks(spec))
    return b"".join(block.dtype.name.encode() + block.tobytes() for block in read)


def secure_sum() -> Iterator[tuple[str, bytes]]:
    update, seed = in_memory(numbers(1)), bytes(range(32))
    for exponent in (-140, 0, 130):  # also beyond float32
        exponents = dict.fromkeys(update.layout.by_name, exponent)
        yield f"dither {exponent}", content(dither.dithered(update, in_memory(numbers(0)), exponents, seed))
    scales = [fixed_point.Scale(s.name, s.count, 64 if s.dtype == "F64" else 32, 0) for s in update.layout.specs]
    integers = fixed_point.quantized(update, scales, 0.3)
    read = fixed_point.dequantized(integers, scales)
    yield "fixed point", content(integers) + b"".join(read(each.name, 0, each.size).tobytes() for each in scales)
    yield "masks", content(masks.masked(integers, [seed], [seed[::-1]]))


def results() -> Iterator[tuple[str, bytes]]:
    for name in WORKFLOWS:
        yield name, job(name, 5 if name in ("Krum", "TrimmedMean") else 3)
    for exchange in EXCHANGES:
        yield json.dumps(exchange), job("FedAvg", 2, **exchange)
        yield f"{json.dumps(exchange)}, sent as a difference", job("FedAvg", 1, sender, **exchange)
    yield from secure_sum()
    keys = (bytes([number]) * 32 for number in range(3))
    with patch("os.urandom", lambda _: next(keys)):
        yield "noise", noise.noised(numbers(1)["float32-2"], 0.1).tobytes()


if __name__ == "__main__":
    logging.disable()
    json.dump({name: hashlib.sha256(found).hexdigest() for name, found in results()}, sys.stdout, indent=0)
