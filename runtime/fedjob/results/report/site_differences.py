"""The columns in which sites differ grossly, as a table of sites by columns."""

from dataclasses import dataclass

from fedjob.results.report.summary import Outcome

_COLUMNS, _SITES = 12, 20  # of the table; sites without a difference fill it up
_WORDS = {
    "Missing": "no values",
    "Codes": "other codes",
    "Placeholder": "outlying values",
    "Larger": "much larger",
    "Smaller": "much smaller",
    "Shifted": "other range",
    "Wider": "much wider",
    "Narrower": "much narrower",
}


@dataclass(frozen=True)
class Grid:
    """rows: by site, a few words for each column, or "" if the site does not differ in it. left_out: further columns."""

    columns: list[str]
    rows: dict[str, list[str]]
    left_out: int


def grid(outcome: Outcome) -> Grid:
    """Return the table of a run's differences; the sites that differ come first."""
    words = {
        (s, each.column): _WORDS.get(each.kind, each.kind.lower()) for each in outcome.differences for s in each.sites
    }
    columns = list(dict.fromkeys(column for _, column in words))
    odd = sorted({site for site, _ in words})
    others = [site.name for site in outcome.sites if site.name not in odd and site.contributed]
    sites = odd + others[: max(_SITES - len(odd), 0)]
    rows = {site: [words.get((site, column), "") for column in columns[:_COLUMNS]] for site in sites}
    return Grid(columns[:_COLUMNS], rows, max(len(columns) - _COLUMNS, 0))
