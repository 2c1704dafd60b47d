"""The condition SettingsEffective of a SitePolicy, which only the site sees.  PURE"""

from __future__ import annotations

from pydantic import ValidationError

from fedjob.api import PolicySpec
from fedjob.trust.policy import ineffective

from ...resources.observed import Raw
from ...resources.pruned_fields import pruned_fields
from ..common.conditions import FALSE, State

_TYPE = "SettingsEffective"


def settings_effective(raw: Raw) -> dict[str, State]:
    """Return the condition by its type, or none if every setting has an effect."""
    try:
        spec = PolicySpec.model_validate(raw["spec"], by_name=False)
    except ValidationError:  # a policy of a later version; its SiteJobs say so
        return {}
    pruned = pruned_fields(raw, lambda path: path[0] == "spec")
    lines = [*pruned, *(f"spec.{line}" for line in ineffective.settings(spec))]
    return {_TYPE: State(FALSE, "NoEffect", ". ".join(lines))} if lines else {}
