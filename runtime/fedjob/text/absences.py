"""Why results of sites are missing, for people: the cause first, and once for all sites that share it.  PURE

A reason in history and conditions is a chain, such as "PeerLost: ScriptFailed: ValueError: …". Programs read its first
words. People only need the cause behind them.
"""

from __future__ import annotations

from collections.abc import Iterable

from .formatting import names_text, plural
from .sanitize import one_line

_MOST_BYTES = 400
_MOST_CAUSES = 5
DEATHS = ("RestartBudgetExhausted", "SiteFailedByRule", "ScriptFailed", "ScriptEnded")  # a script's final end
# Reasons that say no more than the text after them. Those of refusals do: "NotFinite: …".
_FOLLOWS = ("PeerLost", *DEATHS)


def cause(why: str) -> str:
    """Return the cause without the leading reasons that it explains, on one line of bounded length.

    why: reasons and a message, joined by ": ".
    """
    word, separator, behind = why.partition(": ")
    while separator and word in _FOLLOWS:
        why = behind
        word, separator, behind = why.partition(": ")
    return one_line(why, _MOST_BYTES)


def grouped(whys: Iterable[tuple[str, str]]) -> str:
    """Return a clause per cause with its sites, the most frequent cause first. whys: (site, why), as for `cause`."""
    sites: dict[str, list[str]] = {}
    for site, why in whys:
        once = why.replace(f"Declined: {site}: Declined: ", "Declined: ")  # a site's handler names both again
        sites.setdefault(cause(once), []).append(site)
    ranked = sorted(sites.items(), key=lambda each: -len(each[1]))
    told = [f"{names_text(names)}: {why}" for why, names in ranked[:_MOST_CAUSES]]
    more = sum(len(names) for _, names in ranked[_MOST_CAUSES:])
    return "; ".join(told) + (f"; and {plural(more, 'more site')} for other reasons" if more else "")
