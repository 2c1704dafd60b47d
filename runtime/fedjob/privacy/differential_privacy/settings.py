"""The noise that a site adds, from `spec.privacy.differential`.  PURE"""

from __future__ import annotations

import math
from collections.abc import Iterable

from ...api import Privacy
from ...api.accounting import Mechanism, calibrated, epsilon
from ...api.config import Noise
from ...api.v1alpha1.privacy import DEFAULT_BATCH_SIZE
from ...base.text.formatting import plural


def noise_of(privacy: Privacy, rounds: int, examples: int | None) -> Noise | None:
    """Return a site's noise, None without any. It keeps the job's ε in every round unless there is a `shortfall`."""
    if (asked := privacy.differential) is None:
        return None
    weight = examples or 1
    batch_size, steps, rate = 0, 1, 1.0
    if asked.unit == "Record":
        batch_size = min(asked.batch_size or DEFAULT_BATCH_SIZE, weight)
        steps, rate = asked.steps_per_round or math.ceil(weight / batch_size), batch_size / weight
    target, planned = asked.calibrated_for(rounds)
    return Noise(
        unit=asked.unit,
        multiplier=calibrated(target, asked.delta, rate, steps * planned).noise_multiplier,
        clip=asked.clip,
        sample_rate=rate,
        batch_size=batch_size,
        steps_per_round=steps,
        examples=weight,
        epsilon=asked.epsilon,
        delta=asked.delta,
    )


def mechanism(noise: Noise, rounds: int) -> Mechanism:
    """Return what so many trained rounds release."""
    return Mechanism(noise.multiplier, noise.sample_rate, noise.steps_per_round * rounds)


def needed_epsilon(privacy: Privacy, rounds: int, examples: Iterable[int | None]) -> float:
    """Return the ε of all rounds at the site that spends the most. examples: of each site. Raises ValueError."""
    found = (noise_of(privacy, rounds, each) for each in set(examples))
    return max((epsilon([mechanism(noise, rounds)], noise.delta) for noise in found if noise), default=0.0)


def shortfall(privacy: Privacy, rounds: int, examples: Iterable[int | None]) -> str:
    """Return what `epsilon` must be if it does not cover the rounds at the noise of `calibration`, else ""."""
    asked = privacy.differential
    if asked is None or asked.calibration is None:
        return ""
    try:
        needed = needed_epsilon(privacy, rounds, examples)
    except ValueError as e:
        return f"a calibration with a larger epsilon, or with fewer steps: {e}"
    if needed <= asked.epsilon:
        return ""
    return f"at least {epsilon_text(needed)}, which {plural(rounds, 'round')} cost at the noise of its calibration"


def epsilon_text(needed: float) -> str:
    """Return an ε to write into a job, rounded up."""
    return f"{math.ceil(needed * 100) / 100:.12g}"
