"""The default of limits.exchange.lastWords, which is Full for a policy from fedjob 0.4.0 or earlier.  PURE

The operator fixes the default in a condition when it first sees a policy. A status without that condition is therefore
from an earlier release. Unlike a field, a condition can be stored under the definitions of any release.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from fedjob.api import PolicySpec

CONDITION: Final = "LastWordsDefault"


def find_default(raw: Mapping[str, Any], compatibility_version: str = "") -> str:
    """Return the default of a stored policy: Location or Full. compatibility_version: the operator's."""
    status = raw.get("status")
    if not status:
        return "Full" if compatibility_version == "0.1" else "Location"  # 0.1 wrote no status
    fixed = (each["reason"] for each in status.get("conditions") or () if each["type"] == CONDITION)
    return str(next(fixed, "Full"))


def apply_default(policy: PolicySpec, default: str) -> PolicySpec:
    """Return a policy with the result of `find_default`."""
    if default != "Full" or policy.limits.exchange.last_words is not None:
        return policy
    exchange = policy.limits.exchange.model_copy(update={"last_words": default})
    return policy.model_copy(update={"limits": policy.limits.model_copy(update={"exchange": exchange})})
