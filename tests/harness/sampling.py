"""How much of a sweep runs: a fixed sample in CI, a rotating one in the nightly suite, and all of it with FULL=1."""

from __future__ import annotations

import hashlib
import math
import os
from collections.abc import Collection, Sequence

SEED_VARIABLE = "NIGHTLY_SEED"  # `make nightly` sets it
IS_NIGHTLY = SEED_VARIABLE in os.environ
SEED = int(os.environ.get(SEED_VARIABLE, "0"))
IS_FULL = os.environ.get("FULL") == "1"
SEARCHES = IS_NIGHTLY or "FUZZ_EXAMPLES" in os.environ  # whether property tests look for new examples
STEPS_PER_NIGHT = 16


def count_examples(most: int) -> int:
    """Return how many examples a property test draws: `most` when it searches for new ones, and a quarter in CI."""
    return most if SEARCHES else most // 4


def rotate_steps(steps: Sequence[int]) -> Sequence[int]:
    """Return a night's evenly spaced share of a crash sweep. Consecutive seeds go through all steps."""
    if IS_FULL or not IS_NIGHTLY:
        return steps
    stride = max(1, math.ceil(len(steps) / STEPS_PER_NIGHT))
    return steps[SEED % stride :: stride]


def choose(cases: Collection[str], count: int, seed: int = 0) -> set[str]:
    """Return `count` of a test's cases, by their IDs. Consecutive seeds go through all of them.

    The order is that of the IDs' hashes, so tests with the same parameters choose different ones, and a new case
    displaces at most one other in CI.
    """
    ordered = sorted(cases, key=lambda case: hashlib.sha256(case.encode()).digest())
    return {ordered[(seed * count + offset) % len(ordered)] for offset in range(min(count, len(ordered)))}
