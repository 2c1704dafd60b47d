"""Secret sharing: any `threshold` shares give the secret, and fewer tell nothing of it.  PURE

Shamir: How to Share a Secret, CACM 1979.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence

PRIME = 2**255 - 19


def share(coefficients: Sequence[int], holder: int) -> int:
    """Return a holder's share. coefficients: the secret, then `threshold - 1` random numbers. holder: from 1."""
    return sum(coefficient * pow(holder, power, PRIME) for power, coefficient in enumerate(coefficients)) % PRIME


def secret(shares: Mapping[int, int]) -> int:
    """Return the secret of at least `threshold` shares, by holder: their polynomial at 0."""
    total = 0
    for holder, value in shares.items():
        others = [other for other in shares if other != holder]
        total += value * math.prod(others) * pow(math.prod(other - holder for other in others), -1, PRIME)
    return total % PRIME
