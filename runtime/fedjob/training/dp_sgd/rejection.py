"""The error of a script that does not bound the effect of one record.  PURE"""

from __future__ import annotations

from ...api.restart_policy import PRIVACY_EXIT_CODE
from ...errors import LocalProtocolError


def reject(cause: str) -> LocalProtocolError:
    """Return the error for a failed check. Its exit code keeps the script from being restarted."""
    error = LocalProtocolError(cause)
    error.exit_code = PRIVACY_EXIT_CODE
    return error
