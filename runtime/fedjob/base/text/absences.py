"""Why results of sites are missing, for people: the cause first, and once for all sites that share it.  PURE

The history tells the whole chain, such as "PeerLost: ScriptFailed: ValueError: …". People only need its end.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Protocol

from ..failure import Failure
from .formatting import names_text, plural
from .sanitize import one_line

_MOST_BYTES = 400
_MOST_CAUSES = 5
DEATHS = ("RestartBudgetExhausted", "SiteFailedByRule", "ScriptFailed", "ScriptEnded")  # a script's final end
# Reasons that say no more than their message. Those of refusals do: "NotFinite: …".
_IMPLIED = ("PeerLost", *DEATHS)


class Why(Protocol):
    """Why a result is missing: an `Absence`, a `Missing` of the history, or a `PeerFailed`."""

    @property
    def reason(self) -> str:
        """A CamelCase word."""

    @property
    def message(self) -> str:
        """The text for people."""

    @property
    def cause(self) -> Failure | None:
        """The failure that the message quotes."""


def root_cause(why: Why) -> Failure:
    """Return the failure behind an absence: for a site that is lost because it has departed, why it has departed."""
    if why.reason == "PeerLost" and why.cause is not None:
        return why.cause
    return Failure(why.reason, why.message)


def explain(cause: Failure | str) -> str:
    """Return a cause on one line of bounded length, without a reason that its message implies."""
    if isinstance(cause, Failure) and cause.reason in _IMPLIED:
        return one_line(cause.message, _MOST_BYTES)
    return one_line(str(cause), _MOST_BYTES)


def grouped(whys: Iterable[tuple[str, Why | str]]) -> str:
    """Return a clause per cause with its sites, the most frequent cause first. whys: (site, why)."""
    sites: dict[str, list[str]] = {}
    for site, why in whys:
        sites.setdefault(explain(_shared_cause(site, why)), []).append(site)
    ranked = sorted(sites.items(), key=lambda each: -len(each[1]))
    told = [f"{names_text(names)}: {why}" for why, names in ranked[:_MOST_CAUSES]]
    more = sum(len(names) for _, names in ranked[_MOST_CAUSES:])
    return "; ".join(told) + (f"; and {plural(more, 'more site')} for other reasons" if more else "")


def _shared_cause(site: str, why: Why | str) -> Failure | str:
    """Return a site's cause in the form that other sites may share."""
    if isinstance(why, str):
        return why
    own = why.cause
    if own is not None and own.site == site and own.reason == why.reason:
        return Failure(own.reason, own.message)  # a site's handler has named the site and the reason again
    return root_cause(why)
