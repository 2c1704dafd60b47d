"""Compare the sites' data, and fail the job if another unit, other codes or a missing-value marker distorts it.  PURE

Any other difference is a fact for the report. A result names sites and columns, but has no figure of any site.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from ..api.defects import Defect
from ..base.text.formatting import names_text
from ..telemetry.records import Comparison, Difference
from ..tensors.tree import Block
from . import data_errors
from . import difference_rules as rules
from .peers import ServerPeers
from .profiles import Profile

MASKED = "The sites' data is not compared: with secure aggregation, the server sees only sums over all sites."
_FACTS = {
    rules.MISSING: "has no values, or almost none,",
    rules.CONSTANT: "is constant",
    rules.OTHER_CONSTANT: "has another constant value",
    rules.CODES: "has other codes",
    rules.PLACEHOLDER: "has values far outside the usual range",
    rules.LARGER: "has much larger values",
    rules.SMALLER: "has much smaller values",
    rules.SHIFTED: "has values in another range",
    rules.SCATTERED: "has no common range",
    rules.WIDER: "has a much wider spread",
    rules.NARROWER: "has a much narrower spread",
    rules.REVERSED: "has the opposite shares of its two values",
}
_OPPOSITE_EFFECTS = "is related to other columns in the opposite way"
_MOST_DIFFERENCES = 200  # in the history
_MOST_NAMES = 8  # in a message


def compare(column: str, profiles: Mapping[str, Profile]) -> list[Difference]:
    """Return how sites differ grossly in a column. profiles: by site. Each site is named at most once.

    A difference has `distorts` if a specific mistake explains it, and it moves the pooled mean or standard deviation.
    Prefer `compare_table` for several columns, since it can tell another population from a mistake.
    """
    return compare_table({column: profiles})


def compare_table(columns: Mapping[str, Mapping[str, Profile]]) -> list[Difference]:
    """Return the differences in each column, except mild ones of sites that are shifted in many columns."""
    found = {column: _Findings(profiles) for column, profiles in columns.items()}

    def is_case_mix(column: str, site: str) -> bool:
        unremarkable = [columns[other] for other in columns if site not in found[other].named]
        return rules.is_case_mix(site, columns[column], unremarkable)

    def has_other_population(site: str) -> bool:
        return rules.has_other_population(site, [columns[each] for each in columns if site not in found[each].errors])

    differences = []
    for column, own in found.items():
        proven = {
            site: error.cause
            for site, error in own.errors.items()
            if not (error.needs_like_sites and has_other_population(site))
        }
        for each in own.describe(column, proven):
            if each.distorts or not all(is_case_mix(column, site) for site in each.sites):
                differences.append(each)
    return differences


def compare_effects(column: str, effects: Mapping[str, Block]) -> list[Difference]:
    """Return the sites at which a column is related to other columns in the opposite way.

    effects: by site, an array with the z-scores of the same associations. Without a majority, both sides are named.
    """
    opposed, usual = rules.opposed_sites(effects)
    if not opposed:
        return []
    if len(opposed) < len(usual):
        return [Difference(column, rules.REVERSED, tuple(opposed), _word(column, _OPPOSITE_EFFECTS, opposed, usual))]
    one, other = sorted((opposed, usual))
    message = _word(column, _OPPOSITE_EFFECTS, one, other, names_others=True)
    return [Difference(column, rules.REVERSED, tuple(sorted(opposed + usual)), message)]


def publish(peers: ServerPeers, differences: Sequence[Difference]) -> Comparison:
    """Return the differences for `Details.comparison`.

    Raises JobFailed with the defect `SitesDiffer` if one has `distorts`, unless the job accepts it.
    """
    distorting = [each for each in differences if each.distorts]
    peers.require_accepted(*(defect for each in distorting for defect in _list_defects(each)))
    return Comparison(tuple(differences[:_MOST_DIFFERENCES]))


def _list_defects(difference: Difference) -> list[Defect]:
    column = difference.source or difference.column
    names = () if difference.kind == rules.SAME_ROWS else (column,)
    return [Defect("SitesDiffer", difference.message, site, names) for site in difference.sites]


class _Findings:
    """The sites that stand out in a column. errors: by site, the mistakes that could explain it."""

    def __init__(self, profiles: Mapping[str, Profile]) -> None:
        self._profiles = profiles
        self._found = list(rules.odd_sites(profiles))
        self.named = {site for _, sites in self._found for site in sites}
        self._usual = {site: own for site, own in sorted(profiles.items()) if own.count and site not in self.named}
        usual = list(self._usual.values())
        self.errors = {site: error for site in self.named if (error := data_errors.find_error(profiles[site], usual))}

    def describe(self, column: str, causes: Mapping[str, str]) -> Iterator[Difference]:
        """Yield a difference for each kind and cause. causes: by site, of the proven errors."""
        wrong = [self._profiles[site] for site in sorted(causes)]
        if not data_errors.distorts_moments(wrong, list(self._usual.values())):
            causes = {}
        for kind, sites in self._found:
            for cause in dict.fromkeys(map(causes.get, sites)):
                alike = tuple(site for site in sites if causes.get(site) == cause)
                message = _word(column, cause or _FACTS[kind], alike, self._usual)
                yield Difference(column, kind, alike, message, distorts=cause is not None)


def _word(column: str, what: str, sites: Sequence[str], usual: Collection[str], *, names_others: bool = False) -> str:
    finding = f"{column!r} {what} at {names_text(sites, _MOST_NAMES)}"
    if not usual:
        return finding
    if names_others or len(usual) <= len(sites):  # without a majority, either side may be the odd one
        return f"{finding}, unlike at {names_text(list(usual), _MOST_NAMES)}"
    return f"{finding}, unlike at the other sites"
