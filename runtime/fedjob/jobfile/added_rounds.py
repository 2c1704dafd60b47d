"""The ε that a job needs for rounds beyond those that set its noise.  PURE

The accountant is imported late, as most jobs have no noise.
"""

from __future__ import annotations

from collections.abc import Mapping

from fedjob.api import JobSpec
from fedjob.api.v1alpha1.privacy import Calibration
from fedjob.jobfile.errors import Problem, Spot
from fedjob.jobfile.schema import FieldPath

_EPSILON = ("spec", "privacy", "differential", "epsilon")


def problem(spec: JobSpec, spots: Mapping[FieldPath, Spot]) -> Problem | None:
    """Return the problem of a job whose rounds would exceed its ε, else None."""
    if (asked := spec.privacy.differential) is None or asked.calibration is None:
        return None
    from fedjob.privacy.differential_privacy.settings import shortfall

    if not (needed := shortfall(spec.privacy, spec.workflow.rounds, (site.examples for site in spec.training_sites))):
        return None
    spot = spots.get(_EPSILON, Spot(None))
    return Problem(f"got {asked.epsilon:g}, expected {needed}", _EPSILON, spot.line, source=spot.source)


def fields(before: JobSpec, after: JobSpec) -> str:
    """Return the fields of spec.privacy.differential that give the rounds of `after` the noise of `before`."""
    from fedjob.privacy.differential_privacy.settings import epsilon_text, needed_epsilon

    asked = before.privacy.differential
    assert asked is not None
    target, rounds = asked.calibrated_for(before.workflow.rounds)
    kept = asked.model_copy(update={"calibration": Calibration(epsilon=target, rounds=rounds)})
    privacy = before.privacy.model_copy(update={"differential": kept})
    calibration = f"calibration: {{epsilon: {target:.15g}, rounds: {rounds}}}"
    try:
        needed = needed_epsilon(privacy, after.workflow.rounds, (site.examples for site in after.training_sites))
    except ValueError:  # no noise is enough for a site, which then refuses the job
        return calibration
    return f"epsilon: {epsilon_text(max(needed, asked.epsilon))} and {calibration}"
