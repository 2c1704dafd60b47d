"""The patients of one site: its own table if the job gives it one, else an institution of the NCCTG lung study.

Errors reach the server, so they name columns and quote no values.
"""

import os
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pandas as pd

import fedjob

ENCODING = os.environ.get("DATA_ENCODING")  # for a site whose files are not in UTF-8, such as cp1250


@dataclass(frozen=True)
class Cohort:
    """The complete rows of a site. group: positions in the job's levels. incomplete: number of the other rows."""

    time: np.ndarray
    event: np.ndarray
    group: np.ndarray
    x: np.ndarray
    incomplete: int


def columns(options):
    return list(dict.fromkeys(filter(None, (options.time, options.event, options.group, *options.covariates))))


def load(site, options):
    """Return the site's table, and whether it is the sample. The data set is a table's file, or a folder with data.csv."""
    if given := os.environ.get("FEDJOB_DATA"):
        path = Path(given, "data.csv") if Path(given).is_dir() else given
        if options.schema_file:
            return fedjob.read_table(path, columns(options), schema=options.schema_file, encoding=ENCODING), False
        codes = {options.event: [options.event_value, options.censored_value], options.group: options.levels}
        text = [name for name, values in codes.items() if any(isinstance(value, str) for value in values)]
        return fedjob.read_table(path, columns(options), text=text, encoding=ENCODING), False
    try:
        from lifelines.datasets import load_lung
    except ImportError:
        raise ValueError("the sample data needs `pip install lifelines`; or set sites[].data") from None
    institutions = {f"inst-{number:.0f}": rows for number, rows in load_lung().groupby("inst")}
    if site not in institutions:
        raise ValueError("the sample data has no institution of this name; set sites[].data, and run with --data")
    return institutions[site], True


def cohort(table, options):
    """Return the rows that have a value in each column of the job. Raises ValueError."""
    names = columns(options)
    for name in names:
        if name not in table:
            raise ValueError(f"the table has no column {name}; rename it there, or in customOptions")
        if table[name].isna().all():
            raise ValueError(f"the column {name} has no values")
    rows = table[names].dropna()
    if len(rows) < options.min_patients:
        raise ValueError(f"fewer than {options.min_patients} complete rows (min_patients); remove this site")
    time = numbers(rows[options.time])
    if (time < 0).any():
        raise ValueError(f"the column {options.time} has negative times; correct or remove those rows")
    event = positions(rows[options.event], [options.censored_value, options.event_value], "censored_value, event_value")
    group = positions(rows[options.group], options.levels, "levels") if options.group else np.zeros(len(rows), int)
    x = np.column_stack([numbers(rows[name]) for name in options.covariates])
    return Cohort(time, event == 1, group, x, len(table) - len(rows))


def numbers(column):
    values = numeric(column)
    if not (abs(values) < 1e100).all():  # their squares must be finite too
        raise ValueError(f"the column {column.name} has text, dates or infinite values; code a category as 0 and 1")
    return values


def positions(column, values, fields):
    """Return the position of each cell in `values`."""
    text, number = column.astype(str).str.strip().to_numpy(), numeric(column)
    matches = np.array([(text if isinstance(value, str) else number) == value for value in values])
    if not matches.any(axis=0).all():
        listed = ", ".join(str(value).removesuffix(".0") for value in values)
        raise ValueError(f"the column {column.name} has values other than {listed}; recode it, or set {fields}")
    return matches.argmax(axis=0)


def numeric(column):
    """Return floats, with NaN for anything but a number."""
    return pd.to_numeric(column.astype(object), errors="coerce").to_numpy(float, na_value=np.nan)
