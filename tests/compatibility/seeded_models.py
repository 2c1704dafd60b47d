"""Prints the digests of every model that jobs on random tensors send and publish, as JSON. Usage: seeded_models.py SEED CASE...

A release can run it too, and today's code runs it with the defaults of a job that has started under that release.
Many means of these tensors lie next to a tie, where rounding through float32 and rounding once differ.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import logging
import sys
from typing import Any

import ml_dtypes
import numpy as np
from pydantic import TypeAdapter

from fedjob import FLModel, testing
from fedjob.api import AnyWorkflow, Exchange, Privacy

DTYPES = (np.float64, np.float32, np.float16, ml_dtypes.bfloat16, ml_dtypes.float8_e4m3fn, ml_dtypes.float8_e5m2)


def draw_tensors(seed: int, site: int = 0, number: int = 0) -> dict[str, np.ndarray]:
    """Return what a site sends in a round. The seed alone chooses the shapes."""
    shapes = np.random.default_rng(seed)
    random = np.random.default_rng([seed, site, number])
    model = {"count": random.integers(0, 99, 3), "flags": random.random(5) < 0.5}
    for dtype in DTYPES:
        name = np.dtype(dtype).name
        for shape in ((), (0,), (int(shapes.integers(33, 99)), 37)):
            model[f"{name}-{len(shape)}"] = np.asarray(random.normal(0, 1, shape)).astype(dtype)
        tiny = float(ml_dtypes.finfo(dtype).smallest_subnormal)
        model[f"{name}-tiny"] = (random.integers(-3, 4, 41) * -tiny).astype(dtype)
        model[f"{name}-mask"] = np.array([-0.0, -np.inf, np.nan, random.random()]).astype(dtype)
    model["norm.running_mean"] = random.normal(0, 1, 7).astype(ml_dtypes.bfloat16)
    model["norm.running_var"] = random.uniform(1, 2, 7).astype(ml_dtypes.bfloat16)
    model["chunks"] = random.normal(0, 1, shapes.integers(530_000, 560_000)).astype(ml_dtypes.bfloat16)
    model["slices"] = random.normal(0, 1, shapes.integers(33_000, 40_000)).astype(np.float16)
    model["tied"] = model["bfloat16-2"]
    return model


def count_examples(site: int) -> int:
    """Return nearly equal weights."""
    return 10**7 + site


def run_case(seed: int, kind: str, sites: str, *settings: str) -> dict[str, str]:
    """Run a job whose server is killed once. settings: "Masks", or the params and dtype of spec.model.exchange."""
    digests = {}

    def make_client(site: int) -> testing.Client:
        def train(received: FLModel) -> FLModel:
            content = b"".join(np.asarray(value).tobytes() for value in (received.params or {}).values())
            digests[hashlib.sha256(content).hexdigest()] = "received"
            params = draw_tensors(seed, site, received.current_round)
            weights = {"float32-2": params["float32-2"]}
            for rule in (received.personal, received.correction):
                rule.apply(weights, weights, 0.5)
            return FLModel(params=params, metrics={"loss": 1}, meta={"num_examples": count_examples(site)})

        return train

    fields: dict[str, Any] = {"type": kind, "rounds": 3, "quorum": int(sites)}
    if kind.endswith("Clipping"):
        fields["options"] = {"radius": 100.0}
    has_masks = settings == ("Masks",)
    if has_masks:  # with other weights, only today's sites dither 16 bits
        fields["options"] = {"weighting": "Uniform"}
    result = testing.run(
        TypeAdapter(AnyWorkflow).validate_python(fields),
        draw_tensors(seed),
        {f"s{site}": make_client(site) for site in range(1, int(sites) + 1)},
        exchange=Exchange.model_validate({} if has_masks else dict(zip(("params", "dtype"), settings, strict=False))),
        privacy=Privacy.model_validate({"secureAggregation": "Masks"} if has_masks else {}),
        faults=testing.Faults(kill_before=frozenset({3 + seed % 5})),
    )
    return digests | {hashlib.sha256(result.file).hexdigest(): "published"}


if __name__ == "__main__":
    logging.disable()
    with contextlib.suppress(ImportError):
        from fedjob.jobfile import defaults

        defaults.CHANGED = ()
    found = {case: run_case(int(sys.argv[1]), *case.split("-")) for case in sys.argv[2:]}
    json.dump({"source": testing.__file__, "digests": found}, sys.stdout)
