"""The data in the messages of fedjob 0.1 to 0.3, which did not store it beside the text.  PURE

This is the only module that splits fedjob's own messages. Its functions are called where a file or the status of a
resource is read, and only if it lacks the field with the data. The wording here is that of those releases, so it never
changes, whatever the present messages say.
"""

from __future__ import annotations

import re
from typing import Any, Final

from .failure import RAN_SECONDS, Failure, Values, is_reason

_SEPARATOR: Final = ": "
_DEATHS: Final = ("RestartBudgetExhausted", "SiteFailedByRule", "ScriptFailed", "ScriptEnded")
_RAN: Final = re.compile(r"the job has run for (\d{1,18}) s")
_RULE: Final = re.compile(r"rule ([a-z0-9-]+)")


def read_failure(text: str) -> Failure:
    """Return the failure in "REASON: message"."""
    reason, _, message = text.partition(_SEPARATOR)
    return Failure(reason, message)


def read_cause(reason: str, message: str) -> Failure | None:
    """Return the cause in the message of a site's absence, if that names one."""
    if reason == "Declined":
        return _read_decline(message)
    departure = read_failure(message)
    if reason == "PeerLost" and departure.reason in (*_DEATHS, "Revoked"):
        return departure
    return None


def _read_decline(text: str) -> Failure | None:
    """Return the failure in the text of a declined task, "SITE: REASON: message"; None for any other text."""
    match text.split(_SEPARATOR, 2):
        case [site, reason, message] if is_reason(reason):
            return Failure(reason, message, site)
    return None


def read_values(reason: str, message: str) -> Values:
    """Return the values in the message of a job's failure."""
    ran = _RAN.match(message)
    if reason == "DeadlineExceeded" and ran:
        return {RAN_SECONDS: int(ran[1])}
    return {}


def read_deciding_rule(reason: str, message: str) -> dict[str, Any]:
    """Return status.decidedBy of a SiteJob, from the reason and the message of its condition Accepted."""
    rule = _RULE.match(message)
    return {"rule": rule[1] if rule else None, "approved": reason == "Accepted" and ", approved by " in message}
