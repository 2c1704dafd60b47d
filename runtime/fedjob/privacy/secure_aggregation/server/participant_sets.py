"""Secure sums with different sites or weights, from which a server can solve for one site's update.  PURE

So et al.: Securing Secure Aggregation: Mitigating Multi-Round Privacy Leakage in Federated Learning, arXiv 2106.03328.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Set

from ....api.defects import Defect
from ....base.text.formatting import names_text
from ....telemetry.records import RoundRecord

_SAME_WEIGHT = 1e-9  # relative; only rounding, because converged updates reveal a site at any difference
_RISK = (
    "so the server and the sites may infer a single site's update by subtracting the secure sums of different rounds"
)


def find_defect(first: RoundRecord, number: int, shares: Mapping[str, float]) -> Defect | None:
    """Return the defect of a round whose sum differs from the first round's. shares: each site's part of its weight."""
    if difference := _describe_difference(set(first.contributors), shares.keys()):
        return Defect("ParticipantsChanged", f"round {number + 1} has other sites than round 1 ({difference}), {_RISK}")

    before = first.details.weights
    changed = [site for site in before if not math.isclose(before[site], shares[site], rel_tol=_SAME_WEIGHT)]
    if not changed:
        return None
    site = max(changed, key=lambda site: abs(shares[site] - before[site]))
    now, then = _format_distinctly(shares[site], before[site])
    return Defect(
        "WeightingChanged", f"round {number + 1} would give {site} {now} of the weight instead of {then}, {_RISK}"
    )


def _describe_difference(first: Set[str], present: Set[str]) -> str:
    differences = []
    if absent := first - present:
        differences.append(f"without {names_text(sorted(absent))}")
    if added := present - first:
        differences.append(f"with {names_text(sorted(added))}")
    return "; ".join(differences)


def _format_distinctly(one: float, other: float) -> tuple[str, str]:
    """Return two different shares as percentages, with enough decimals to tell them apart."""
    decimals = max(2, -math.floor(math.log10(100 * abs(one - other))))
    return f"{one:.{decimals}%}", f"{other:.{decimals}%}"
