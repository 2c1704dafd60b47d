"""Columns that the script computes, such as splines and interactions.

They mean the same at every site only if each row's terms follow from that row alone. Knots at a site's own quantiles, or
levels from its own values, would silently fit another model. So the script passes a function, which is also tried on
parts of the table.
"""

from __future__ import annotations

import hashlib
import json
import logging
import warnings
from collections.abc import Callable
from typing import Any, Final, NamedTuple

import numpy as np

from ....api.limits import REGRESSION_PARAMETERS, TERM_NAME
from ....api.v1alpha1.workflows.regression import RegressionOptions
from ....tensors.tree import Block
from ... import columns

MakeTerms = Callable[[Any], Any]
_INTERCEPT: Final = "Intercept"  # of formulaic and patsy
_DIGEST_BITS: Final = 20  # so that sums of squares of digests are exact as floats
_SEE_LOG: Final = "check the columns' names and the splines' bounds, and see the site's log"
_PROBED_ROWS: Final = 200
_EXAMPLE: Final = 'terms=lambda rows: model_matrix("age * treated", rows)'
_FIX_STATE: Final = (
    "state all knots, bounds, levels and centers, as in bs(age, knots=[60], lower_bound=18, upper_bound=100), "
    "C(stage, levels=[1, 2, 3]) and poly(age - 60, 2, raw=True)"
)
log = logging.getLogger("fedjob")


class Terms(NamedTuple):
    """columns: by name, a value for each row of the table; NaN where it has none. encoding: see `digest_encoding`.

    drops_intercept: whether a formula asks for a model without one.
    """

    columns: dict[str, Block]
    encoding: int
    drops_intercept: bool = False


def compute_terms(table: Any, make_terms: MakeTerms | None, options: RegressionOptions) -> Terms:
    """Return the script's terms, if the job has any. Raises ValueError, which quotes no value and no term's name."""
    if not options.script_terms:
        if make_terms is not None:
            raise ValueError("the script passes terms; set spec.workflow.options.scriptTerms to true")
        return Terms({}, digest_encoding(table))
    if not hasattr(table, "iloc") or hasattr(make_terms, "shape") or not callable(make_terms):
        raise ValueError(f"spec.workflow.options.scriptTerms needs a pandas table and a function, as in {_EXAMPLE}")

    table = table.reset_index(drop=True)
    terms = _call(make_terms, table, _SEE_LOG)
    _check_names(list(terms.columns), options)
    if terms.drops_intercept and options.has_intercept:
        raise ValueError("the model always has an intercept; remove '0 +' or '- 1' from the formula")
    complete = np.flatnonzero(~np.isnan(np.array([*terms.columns.values()])).any(axis=0))
    for part in filter(len, (complete[::2], complete[1::2], complete[:1], complete[-1:])):
        again = _call(make_terms, table.iloc[part], f"it must also work on a single row, so {_FIX_STATE}")
        if not _agree(terms, again, part):
            raise ValueError(f"a row's terms depend on other rows, so each site would fit another model; {_FIX_STATE}")
    _check_missing_values(table, make_terms, terms, complete, options)
    return terms


def digest_encoding(matrix: Any) -> int:
    """Return a short digest of the knots and levels of formulaic's model matrix; 0 for any other table."""
    model_spec = getattr(matrix, "model_spec", None)
    if model_spec is None or not hasattr(model_spec, "transform_state"):
        return 0
    levels = {name: state.get("categories") for name, (_, state) in model_spec.encoder_state.items()}
    text = json.dumps(_simplify([model_spec.transform_state, levels]), sort_keys=True)
    return int.from_bytes(hashlib.sha256(text.encode()).digest()) % (1 << _DIGEST_BITS)


def _simplify(value: Any) -> Any:
    """Return the texts and numbers in a value, the latter as floats: one site may read a code as 1, another as 1.0."""
    if hasattr(value, "tolist"):
        value = value.tolist()
    if isinstance(value, dict):
        return {str(key): _simplify(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [_simplify(item) for item in value]
    if isinstance(value, int | float):
        return float(value)
    return value if isinstance(value, str) else None


def _call(make_terms: MakeTerms, rows: Any, remedy: str) -> Terms:
    try:
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            matrix = make_terms(rows.copy())
    except Exception as e:
        log.exception("the function of terms has failed")
        raise ValueError(f"the function of terms has raised {type(e).__name__}; {remedy}") from None
    # formulaic only warns, and counts such rows as the reference.
    if any(each.category.__name__ == "DataMismatchWarning" for each in caught):
        raise ValueError("a column has values that are not among its levels in the formula; add them, or recode them")
    is_frame = hasattr(matrix, "columns") and hasattr(matrix, "reindex")
    if not (is_frame and matrix.index.is_unique and matrix.index.isin(rows.index).all()):
        raise ValueError(
            f"the function of terms must return one data frame with its argument's index and no outcome, as in {_EXAMPLE}"
        )

    named = columns.by_name(matrix.reindex(rows.index), "the terms")  # formulaic drops incomplete rows
    drops_intercept = named.pop(_INTERCEPT, None) is None and hasattr(matrix, "model_spec")
    values = {name: columns.plain_numbers(named[name], f"term {at}") for at, name in enumerate(named, start=1)}
    return Terms(values, digest_encoding(matrix), drops_intercept)


def _check_names(names: list[str], options: RegressionOptions) -> None:
    most = REGRESSION_PARAMETERS.value - options.shared_parameters
    if not 0 < len(names) <= most:
        raise ValueError(f"the function of terms must return 1 to {most} columns besides the intercept")
    if not all(0 < len(name) <= TERM_NAME.value and name.isprintable() for name in names):
        raise ValueError(f"each term needs a name of 1 to {TERM_NAME.value} characters on one line")
    for name in (*options.terms, options.outcome):
        if name in names:
            raise ValueError(f"{name!r} is both in spec.workflow.options and among the script's terms; remove one")


def _check_missing_values(
    table: Any, make_terms: MakeTerms, terms: Terms, complete: Block, options: RegressionOptions
) -> None:
    """Raise ValueError if a row has terms although they depend on a value that it lacks, as NaN > 300 is False."""
    for name, column in table.items():
        lacking = complete[column.isna().to_numpy()[complete]]
        known = np.flatnonzero(column.notna())
        if name in options.columns or not (len(lacking) and len(known)):
            continue
        part = np.resize(lacking, _PROBED_ROWS)
        filled = table.iloc[part].reset_index(drop=True)
        filled[name] = column.array[known[np.linspace(0, len(known) - 1, _PROBED_ROWS, dtype=int)]]
        if not _agree(terms, _call(make_terms, filled, _SEE_LOG), part):
            what = f"the terms give rows without {name!r} a value, as if they had one"
            raise ValueError(f"{what}; impute that column in the table, or pass only the rows that have it")


def _agree(whole: Terms, again: Terms, part: Block) -> bool:
    if list(whole.columns) != list(again.columns):
        return False
    for name, values in whole.columns.items():
        rounding = 1e-9 * np.nanmax(np.abs(values))
        if not (np.abs(again.columns[name] - values[part]) <= rounding).all():
            return False
    return True
