"""How much of a sweep runs: a fixed sample in CI, a rotating one in the nightly suite, and all of it with FULL=1."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Collection

SEED_VARIABLE = "NIGHTLY_SEED"  # `make nightly` sets it
IS_NIGHTLY = SEED_VARIABLE in os.environ
SEED = int(os.environ.get(SEED_VARIABLE, "0"))
IS_FULL = os.environ.get("FULL") == "1"
SEARCHES = IS_NIGHTLY or "FUZZ_EXAMPLES" in os.environ  # whether property tests look for new examples


def count_examples(most: int) -> int:
    """Return how many examples a property test draws: `most` when it searches for new ones, and a quarter in CI."""
    return most if SEARCHES else most // 4


def choose(cases: Collection[str], count: int, seed: int = 0) -> set[str]:
    """Return `count` of a test's cases, by their IDs. Consecutive seeds go through all of them.

    The order is that of the IDs' hashes, so tests with the same parameters choose different ones, and a new case
    displaces at most one other in CI.
    """
    ordered = sorted(cases, key=lambda case: hashlib.sha256(case.encode()).digest())
    return {ordered[(seed * count + offset) % len(ordered)] for offset in range(min(count, len(ordered)))}
