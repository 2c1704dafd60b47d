"""The privacy settings under which a job's rounds have run, over all of its attempts.  PURE"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from pydantic import TypeAdapter

from ..api import JobSpec
from ..api.defects import Defect, explain, is_accepted
from ..api.v1alpha1.privacy import collusion

Settings = Mapping[str, frozenset[str]]
"""Field of `spec.privacy` -> its values. `differential` is missing, as a job that has started cannot change it."""

_MASKS, _COLLUDING = "secureAggregation", "colludingSites"
_UNRECORDED = "unrecorded"
UNKNOWN: Settings = {_MASKS: frozenset({_UNRECORDED})}
"""The settings of attempts that have left no record, such as those of earlier releases."""


def of_job(spec: JobSpec) -> Settings:
    """Return the settings that a job runs with, defaults included."""
    privacy = spec.privacy
    values = {
        _MASKS: privacy.secure_aggregation,
        "metrics": "Withhold" if privacy.withholds_metrics else "Send",
        "peerEncryption": privacy.peer_encryption,
    }
    if privacy.masks:
        values[_COLLUDING] = str(collusion(privacy, spec.workflow, len(spec.training_sites)).colluding_sites)
    return {field: frozenset({value}) for field, value in values.items()}


def parse(saved: object) -> Settings:
    """Return the settings in their JSON form, which has a list for each field. Raises ValueError."""
    settings = TypeAdapter(dict[str, frozenset[str]]).validate_python(saved)
    if not all(value.isdecimal() for value in settings.get(_COLLUDING, ())):
        raise ValueError(f"{_COLLUDING}: expected numbers")
    return settings


def merge(first: Settings, second: Settings) -> Settings:
    """Return the settings of both."""
    return {field: first.get(field, frozenset()) | second.get(field, frozenset()) for field in {**first, **second}}


def tolerated_colluders(earlier: Settings, spec: JobSpec) -> int | None:
    """Return how many colluding sites every round has tolerated; None unless every round was masked."""
    settings = merge(earlier, of_job(spec))
    if settings[_MASKS] != {"Masks"}:
        return None
    return min(map(int, settings[_COLLUDING]))


def changed_fields(earlier: Settings, spec: JobSpec) -> list[str]:
    """Return the fields whose present value has not applied to every round."""
    changed = []
    for field, present in of_job(spec).items():
        others = earlier.get(field, frozenset()) - present
        if not spec.privacy.masks:  # such a job claims nothing that an unrecorded attempt could contradict
            others -= {_UNRECORDED}
        if others:
            changed.append(field)
    return changed


def require_same_protections(before: JobSpec, after: JobSpec) -> None:
    """Raise JobFailed if a job resumes with a weaker protection than its rounds had, and does not accept that."""
    if unaccepted := [defect for defect in _find_weakenings(before, after) if not is_accepted(after.accept, defect)]:
        raise explain(unaccepted, after.accept)


def _find_weakenings(before: JobSpec, after: JobSpec) -> Iterator[Defect]:
    """Yield a defect for each protection of a job that is weaker when the job resumes."""
    was, now = before.privacy, after.privacy
    if was.masks and not now.masks:
        yield _describe_weakening(_MASKS, "Masks", "None")
    if was.withholds_metrics and not now.withholds_metrics:
        yield _describe_weakening("metrics", "Withhold", "Send")
    if was.masks and now.masks:
        tolerated = collusion(was, before.workflow, len(before.training_sites)).colluding_sites
        tolerates = collusion(now, after.workflow, len(after.training_sites)).colluding_sites
        if tolerates < tolerated:
            yield _describe_weakening(_COLLUDING, tolerated, tolerates)


def _describe_weakening(field: str, before: object, after: object) -> Defect:
    return Defect("PrivacyChanged", f"spec.privacy.{field} is {after} now, but earlier rounds ran with {before}")
