"""The columns in which sites differ grossly, as a table of sites by columns, and what was compared."""

from dataclasses import dataclass

from fedjob.base.text.formatting import names_text, plural
from fedjob.results.report.summary import Outcome

_COLUMNS, _SITES = 12, 20  # of the table; sites without a difference fill it up
_SENTENCES = 5
_WORDS = {
    "Missing": "no values",
    "OtherConstant": "other constant",
    "Reversed": "opposite",
    "Codes": "other codes",
    "Placeholder": "outlying values",
    "Larger": "much larger",
    "Smaller": "much smaller",
    "Shifted": "other range",
    "Scattered": "own range",
    "Wider": "much wider",
    "Narrower": "much narrower",
    "SameRows": "same rows",
}
_UNKNOWN_COVERAGE = (
    "The comparison of the sites' data found no gross difference in what it covered. The run does not record what that "
    "was: some sites and columns, such as categories, may not have been compared."
)


@dataclass(frozen=True)
class Grid:
    """rows: by site, a few words for each column, or "" if the site does not differ in it. left_out: further columns."""

    columns: list[str]
    rows: dict[str, list[str]]
    left_out: int


def describe_comparison(outcome: Outcome) -> list[str]:
    """Return sentences on what was compared between the sites, and what was not."""
    comparison = outcome.comparison
    if comparison is None:
        return []
    sentences = []
    if comparison.columns:
        what = names_text([repr(column) for column in comparison.columns], _COLUMNS)
        if comparison.sites:
            what += f" at {names_text(comparison.sites, _SITES)}"
        found = plural(len(outcome.differences), "gross difference") if outcome.differences else "no gross difference"
        sentences.append(f"The comparison of {what} found {found}.")
    elif not outcome.differences and not comparison.skipped:
        sentences.append(_UNKNOWN_COVERAGE)
    return [*sentences, *filter(None, (comparison.skipped, comparison.gaps))]


def describe_differences(outcome: Outcome) -> list[str]:
    """Return a sentence for each of the first differences between the sites. The report lists all."""
    shown = list(outcome.differences)[:_SENTENCES]
    return [f"{each.message}{' (accepted defect)' if each.distorts else ''}." for each in shown]


def grid(outcome: Outcome) -> Grid:
    """Return the table of a run's differences; the sites that differ come first."""
    words = {
        (s, each.column): _WORDS.get(each.kind, each.kind.lower()) for each in outcome.differences for s in each.sites
    }
    columns = list(dict.fromkeys(column for _, column in words))
    odd = sorted({site for site, _ in words})
    others = [site.name for site in outcome.sites if site.name not in odd and site.contributed]
    if (comparison := outcome.comparison) and (comparison.sites or comparison.skipped):
        others = [site for site in others if site in comparison.sites]  # an empty row would be an all-clear
    sites = odd + others[: max(_SITES - len(odd), 0)]
    rows = {site: [words.get((site, column), "") for column in columns[:_COLUMNS]] for site in sites}
    return Grid(columns[:_COLUMNS], rows, max(len(columns) - _COLUMNS, 0))
