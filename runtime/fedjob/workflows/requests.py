"""Requests for sums, of which a round sends many. An answer names its request, so a stale answer is never counted."""

from __future__ import annotations

import hashlib
from typing import Final

REQUEST: Final = "request"  # a part of a task
ANSWER: Final = "answer"  # the part of a result
ANSWERED: Final = "request"  # in its meta: the digest of the request, "" if the task has to be sent again, or NEW_KEY
NEW_KEY: Final = "NewKey"


def digest_of(request: bytes) -> str:
    """Return the name of a request."""
    return hashlib.sha256(request).hexdigest()
