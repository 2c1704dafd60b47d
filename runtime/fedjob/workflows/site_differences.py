"""Compare the sites' data, and warn of differences so gross that they are probably errors.  PURE

A result names sites and columns, but has no figure of any site.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from ..base.text.formatting import names_text, plural
from ..telemetry.records import Comparison, Difference
from ..tensors.tree import Block
from . import difference_rules as rules
from .peers import ServerPeers
from .profiles import Profile

MASKED = "The sites' data is not compared: with secure aggregation, the server sees only sums over all sites."
_REASON = "SitesDiffer"
_CHECK_SPREAD = "check the unit, and look for outliers and codes for missing values"
_PROBLEMS = {
    rules.MISSING: ("has no values, or almost none,", "check how the table was exported"),
    rules.CONSTANT: ("is constant", "check whether the value stands for missing ones"),
    rules.CODES: ("has other codes", "use the same codes at every site"),
    rules.PLACEHOLDER: (
        "has values far outside the usual range",
        "check for a code such as 0 or -999 for missing ones",
    ),
    rules.LARGER: ("has much larger values", "check the unit"),
    rules.SMALLER: ("has much smaller values", "check the unit"),
    rules.SHIFTED: ("has values in another range", "check the unit and the codes"),
    rules.WIDER: ("has a much wider spread", _CHECK_SPREAD),
    rules.NARROWER: ("has a much narrower spread", _CHECK_SPREAD),
    rules.REVERSED: ("appears to be reversed", "check what each code means"),
}
_MOST_WARNINGS = 5  # of one comparison; a further one names the remaining columns
_MOST_DIFFERENCES = 200  # in the history
_MOST_NAMES = 8  # in a message


def compare(column: str, profiles: Mapping[str, Profile]) -> list[Difference]:
    """Return how sites differ grossly in a column. profiles: by site. Each site is named at most once."""
    found = list(rules.odd_sites(profiles))
    named = {site for _, sites in found for site in sites}
    usual = sorted(site for site, own in profiles.items() if own.count and site not in named)
    return [_difference(column, kind, sites, usual) for kind, sites in found]


def compare_table(columns: Mapping[str, Mapping[str, Profile]]) -> list[Difference]:
    """Return what `compare` finds in each column, except mild differences of sites that are shifted in many columns."""
    found = [each for column, profiles in columns.items() for each in compare(column, profiles)]
    named = {(each.column, site) for each in found for site in each.sites}

    def is_case_mix(column: str, site: str) -> bool:
        unremarkable = [profiles for other, profiles in columns.items() if (other, site) not in named]
        return rules.is_case_mix(site, columns[column], unremarkable)

    return [each for each in found if not all(is_case_mix(each.column, site) for site in each.sites)]


def compare_effects(column: str, effects: Mapping[str, Block]) -> list[Difference]:
    """Return the sites at which a column is related to other columns in the opposite way.

    effects: by site, an array with the z-scores of the same associations. Without a majority, both sides are named.
    """
    opposed, usual = rules.opposed_sites(effects)
    if not opposed:
        return []
    if len(opposed) < len(usual):
        return [_difference(column, rules.REVERSED, opposed, usual)]
    problem, remedy = _PROBLEMS[rules.REVERSED]
    one, other = (names_text(side, _MOST_NAMES) for side in sorted((opposed, usual)))
    message = f"{column!r} {problem} either at {one} or at {other}; {remedy}"
    return [Difference(column, rules.REVERSED, tuple(sorted(opposed + usual)), message)]


def publish(peers: ServerPeers, differences: Sequence[Difference]) -> Comparison:
    """Give at most six warnings `SitesDiffer`, and return the differences for `Details.comparison`."""
    for each in differences[:_MOST_WARNINGS]:
        peers.warn(_REASON, each.message)
    if further := differences[_MOST_WARNINGS:]:
        columns = names_text(list(dict.fromkeys(repr(each.column) for each in further)), _MOST_NAMES)
        sites = names_text(sorted({site for each in further for site in each.sites}), _MOST_NAMES)
        peers.warn(_REASON, f"{plural(len(further), 'more difference')} at {sites}, in {columns}; see the report")
    return Comparison(tuple(differences[:_MOST_DIFFERENCES]))


def _difference(column: str, kind: str, sites: Sequence[str], usual: Sequence[str]) -> Difference:
    problem, remedy = _PROBLEMS[kind]
    # Without a majority, either side may be the wrong one.
    others = names_text(usual, _MOST_NAMES) if 0 < len(usual) <= len(sites) else "the other sites"
    message = f"{column!r} {problem} at {names_text(sites, _MOST_NAMES)}, unlike at {others}; {remedy}"
    return Difference(column, kind, tuple(sites), message)
