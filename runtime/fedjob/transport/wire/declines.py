"""A declined task on the wire: a text for people, and beside it the reason and the site that it names.  PURE"""

from __future__ import annotations

from ...api.limits import NAME, SENTENCE
from ...api.result import Absence
from ...base.failure import Failure, is_reason
from ...base.text.sanitize import cut, legible
from . import wire_pb2 as wire


def decline(key: wire.Key, why: Failure | str, *, is_skip: bool = False) -> wire.Announce:
    """Return the answer to a task that a site does not carry out.

    The cause only repeats the beginning of the text, so nothing leaves a site in it that the text does not tell.
    """
    cause = wire.Cause()  # even an empty one tells a server of fedjob 0.5 not to look for a cause in the text
    if isinstance(why, Failure) and _is_valid(why):
        cause = wire.Cause(reason=why.reason, site=why.site)
    return wire.Announce(key=key, declined=cut(legible(str(why)), SENTENCE.value), cause=cause, skipped=is_skip)


def stated_cause(announce: wire.Announce) -> Failure | None:
    """Return the cause that stands beside the text of a declined task; None without a valid one."""
    failure = Failure.from_text(announce.declined, announce.cause.reason, announce.cause.site)
    return failure if _is_valid(failure) else None


def read_decline(announce: wire.Announce) -> Absence:
    """Return why a site declines a task."""
    return Absence("Declined", announce.declined, stated_cause(announce), is_skip=announce.skipped)


def _is_valid(failure: Failure) -> bool:
    site = failure.site
    return is_reason(failure.reason) and site.isascii() and 0 < len(site) <= NAME.value
