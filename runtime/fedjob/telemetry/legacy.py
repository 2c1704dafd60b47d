"""The records that earlier releases wrote, in today's form. The files never change, as reports only read them.  PURE"""

from collections.abc import Mapping
from typing import Any

from ..base.earlier_messages import read_cause, read_failure
from ..base.failure import Failure, is_reason


def upgrade_record(kind: str, saved: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the JSON of a record with what it lacks. kind: the name of its class. The caller checks the types."""
    match kind, saved:
        case "Missing", {"reason": str(reason), "message": str(message)} if "cause" not in saved:
            return _add_cause(saved, read_cause(reason, message))
        case ("SiteStatus", {"message": str(text)}) | ("Participation", {"why": str(text)}) if "cause" not in saved:
            return _add_cause(saved, _read_root_cause(text))
        case "FeatureStatistics", {"suppressedAt": list(sites)} if "leftOut" not in saved:
            left_out = [{"site": site, "reason": "Suppressed", "message": "too few values"} for site in sites]
            return {**saved, "leftOut": left_out}
        case "RoundRecord", {"kind": str(name)} if name not in ("Train", "Evaluate"):
            return {**saved, "kind": "Train"}  # fedjob 0.2 named a round of a Custom workflow after its last task
    return saved


def _add_cause(saved: Mapping[str, Any], cause: Failure | None) -> Mapping[str, Any]:
    return {**saved, "cause": vars(cause)} if cause else saved


def _read_root_cause(text: str) -> Failure | None:
    """Return the root of a chain in a site's status, such as "PeerLost: ScriptFailed: …"; None without a reason."""
    failure = read_failure(text)
    if failure.reason == text or not is_reason(failure.reason):
        return None
    if failure.reason == "PeerLost":
        return read_cause(failure.reason, failure.message) or failure
    return failure
