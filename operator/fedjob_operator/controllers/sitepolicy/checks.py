"""The condition ChecksValid of a SitePolicy, which only the site sees.  PURE"""

from __future__ import annotations

from pydantic import ValidationError

from fedjob.api import PolicySpec
from fedjob.trust.policy.checks import problems

from ...resources.observed import Raw
from ..common.conditions import FALSE, TRUE, State, present

_TYPE = "ChecksValid"


def checks_valid(raw: Raw) -> dict[str, State]:
    """Return the condition by its type, or none for a policy without checks. Each generation is parsed once."""
    if not any(rule.get("checks") for rule in raw["spec"].get("rules") or ()):
        return {}
    judged = {
        each["type"]: each.get("observedGeneration") for each in (raw.get("status") or {}).get("conditions") or ()
    }
    if judged.get(_TYPE) == raw["metadata"]["generation"]:
        return {_TYPE: present(raw, _TYPE)}
    try:
        found = "; ".join(f"spec.{each}" for each in problems(PolicySpec.model_validate(raw["spec"], by_name=False)))
    except ValidationError:  # a policy of a later version; its SiteJobs say so
        return {}
    return {_TYPE: State(FALSE, "InvalidCheck", found) if found else State(TRUE, "Valid")}
