"""The files of a fitted model in a run folder: the authors' table, the covariance matrix and the forest plot."""

from fedjob.results.report.estimate_text import format_effect, format_heading, format_p, typeset_minus
from fedjob.results.report.estimates import name_omitted
from fedjob.results.report.forest import draw_forest
from fedjob.telemetry.records import Estimate, Estimates
from fedjob.telemetry.table_csv import COVARIANCE_FILE, ESTIMATES_FILE, FOREST_FILE, CsvCell, write_rows


def render_files(estimates: Estimates) -> dict[str, str]:
    """Return the text of each file, by name."""
    files = {}
    if estimates.effects:
        files[ESTIMATES_FILE] = _write_estimates(estimates)
        files[FOREST_FILE] = draw_forest(estimates)
    if estimates.covariance:
        files[COVARIANCE_FILE] = _write_covariance(estimates)
    return files


def _write_estimates(estimates: Estimates) -> str:
    """Return one rectangle, which any program reads. Each row repeats the facts of the model."""
    rows = [_list_cells(effect, estimates) for effect in estimates.effects]
    for row, effect in zip(rows, estimates.within_sites, strict=False):
        row |= {f"{name} within sites": cell for name, cell in _list_numbers(effect, estimates).items()}
    return write_rows([rows[0].keys(), *(row.values() for row in rows)])


def _list_cells(effect: Estimate, estimates: Estimates) -> dict[str, CsvCell]:
    return {
        "term": effect.term,
        "predictor": effect.predictor,
        "category": effect.category,
        **_list_numbers(effect, estimates),
        "model": estimates.title,
        "n": estimates.rows,
        "events": estimates.events,
        "sites": len(estimates.sites),
        "omitted sites": name_omitted(estimates),
        "note": estimates.note,
    }


def _list_numbers(effect: Estimate, estimates: Estimates) -> dict[str, CsvCell]:
    return {
        format_heading(estimates): typeset_minus(format_effect(effect, estimates)),  # a hyphen would begin a formula
        "p (rounded)": format_p(effect, estimates),
        "estimate": effect.value,
        "lower": effect.low,
        "upper": effect.high,
        "p": effect.p,
    }


def _write_covariance(estimates: Estimates) -> str:
    rows: list[list[CsvCell]] = [["term", *estimates.terms]]
    for term, values in zip(estimates.terms, estimates.covariance, strict=True):
        rows.append([term, *values])
    return write_rows(rows)
