"""The authors' table of one fitted model, or of several side by side: its rows, and whom it describes."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from fedjob.base.text.formatting import count_text, plural
from fedjob.results.report.estimate_text import format_effect, format_heading, format_p
from fedjob.results.report.tables import TextRow, TextTable
from fedjob.telemetry.records import Estimate, Estimates

WITHIN_SITES: Final = "Within sites"


@dataclass(frozen=True)
class Row:
    """A predictor or a category. effects: in each model, or None; empty in the heading of a predictor's categories."""

    label: str
    effects: tuple[Estimate | None, ...] = ()
    is_category: bool = False


class _Group(NamedTuple):
    """A predictor. is_of_sites tells site effects from a column that is named "site"."""

    predictor: str
    is_categorical: bool
    is_of_sites: bool


def tabulate_estimates(estimates: Estimates) -> TextTable:
    """Return the table of a model, with two more columns for any estimate within sites."""
    models = list_fits(estimates)
    rows = tuple(format_row(row, models) for row in arrange_rows(models))
    columns = tuple(name for heading in name_fits(estimates) for name in (heading, "p"))
    notes = (f"{describe_sample(estimates)}.", describe_omitted(estimates), estimates.note)
    return TextTable(estimates.title, columns, rows, tuple(filter(None, notes)))


def list_fits(estimates: Estimates) -> list[Estimates]:
    """Return the pooled model, followed by that within sites if there is one."""
    if not estimates.within_sites:
        return [estimates]
    return [estimates, replace(estimates, effects=estimates.within_sites)]


def name_fits(estimates: Estimates) -> list[str]:
    """Return the heading of each model of `list_fits`."""
    if not estimates.within_sites:
        return [format_heading(estimates)]
    return [f"Pooled {format_heading(estimates)}", WITHIN_SITES]


def arrange_rows(models: Sequence[Estimates]) -> Iterator[Row]:
    """Yield the rows of all the models' effects, with the categories of a predictor together."""
    groups: dict[_Group, dict[str, list[Estimate | None]]] = {}
    for at, model in enumerate(models):
        for effect in model.effects:
            group = _Group(effect.predictor, bool(effect.category), _is_site_effect(effect))
            categories = groups.setdefault(group, {})
            categories.setdefault(effect.category, [None] * len(models))[at] = effect

    for group in sorted(groups, key=lambda group: group.is_of_sites):
        if group.is_categorical:
            yield Row(group.predictor)
        for category, effects in groups[group].items():
            yield Row(category or group.predictor, tuple(effects), group.is_categorical)


def _is_site_effect(effect: Estimate) -> bool:
    return effect.predictor == "site" and bool(effect.category) and not effect.term.startswith("site=")


def format_row(row: Row, models: Sequence[Estimates]) -> TextRow:
    """Return a row with two cells for each model: the effect and its p-value."""
    if not row.effects:
        return TextRow(row.label, ("", "") * len(models))
    cells: list[str] = []
    for effect, model in zip(row.effects, models, strict=True):
        cells += [format_effect(effect, model), format_p(effect, model)] if effect else ["–", ""]
    return TextRow(row.label, tuple(cells), row.is_category)


def count_sample(estimates: Estimates) -> dict[str, str]:
    """Return the numbers of patients, events and sites by their label; "" for one that is unknown."""
    sites = len(estimates.sites)
    return {
        "Patients (rows)": count_text(estimates.rows),
        "Events": "" if estimates.events is None else count_text(estimates.events),
        "Sites": f"{sites} of {sites + len(estimates.omitted)}" if estimates.omitted else str(sites),
    }


def describe_sample(estimates: Estimates) -> str:
    """Return whom a model describes: "600 patients, 123 events, 3 of 4 sites"."""
    events = "" if estimates.events is None else plural(estimates.events, "event")
    sites = plural(len(estimates.sites) + len(estimates.omitted), "site")
    if estimates.omitted:
        sites = f"{len(estimates.sites)} of {sites}"
    return ", ".join(filter(None, (plural(estimates.rows, "patient"), events, sites)))


def describe_omitted(estimates: Estimates) -> str:
    """Return a sentence on the omitted sites; "" if there are none."""
    return f"Omitted: {name_omitted(estimates)}." if estimates.omitted else ""


def name_omitted(estimates: Estimates) -> str:
    """Return every omitted site with its reason: "east, west (no events); north (too few rows)"."""
    by_reason: dict[str, list[str]] = {}
    for each in estimates.omitted:
        why = each.cause.message if each.cause else each.message
        by_reason.setdefault(why.rstrip(".") or each.reason, []).append(each.site)
    return "; ".join(f"{', '.join(sites)} ({reason})" for reason, sites in by_reason.items())
