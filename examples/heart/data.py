"""The patients of one hospital. Errors reach the server, so they name columns and quote no values."""

from pathlib import Path

import pandas as pd

import fedjob

# These define the model, so they are the same at all hospitals, whichever codes a hospital has.
MEASUREMENTS = ["age", "trestbps", "chol", "thalach", "oldpeak"]  # also in job-statistics.yaml
CATEGORIES = {"sex": [0, 1], "cp": [1, 2, 3, 4], "fbs": [0, 1], "restecg": [0, 1, 2], "exang": [0, 1]}
LABEL = "disease"


def load(folder, site):
    """Return the training and test rows: SITE.csv and SITE-test.csv, or without the latter a quarter of the rows."""
    if not (path := Path(folder, f"{site}.csv")).is_file():
        raise FileNotFoundError(f"{folder} is not a folder with {path.name}; add that file, or run prepare.py")
    rows = read(path)
    if (held_out := Path(folder, f"{site}-test.csv")).exists():
        return rows, read(held_out)
    # By a hash of each row, so that a row stays on its side of the split after a restart, and when others are added.
    test = pd.util.hash_pandas_object(rows.astype(float), index=False) % 4 == 0
    return rows[~test], rows[test]


def read(path):
    rows = fedjob.read_table(path, [*MEASUREMENTS, *CATEGORIES, LABEL])
    if gaps := [name for name in rows if rows[name].isna().any()]:
        raise ValueError(f'{path.name}: the column "{gaps[0]}" has missing values; impute them, or drop those rows')
    for name, codes in (CATEGORIES | {LABEL: [0, 1]}).items():
        if not rows[name].isin(codes).all():
            raise ValueError(f'{path.name}: the column "{name}" has values other than {codes}; recode it')
    return rows
