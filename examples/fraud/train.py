"""The script of every bank: read its table, and take part in growing the trees. job.yaml turns the masks on."""

import os
from pathlib import Path

import pandas as pd

import fedjob

# Only these columns are read, so an ID or a name in the file never reaches the model.
FEATURES = ["amount", "km_from_home", "minutes_since_last", "device_age_days", "payee_age_days"]
LABEL = "fraud"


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
    rows = fedjob.read_table(path, [*FEATURES, LABEL])
    if empty := [name for name in rows if rows[name].isna().all()]:
        raise ValueError(f'{path.name}: the column "{empty[0]}" has no values')
    if not rows[LABEL].isin([0, 1]).all() or rows[LABEL].all():
        raise ValueError(f'{path.name}: in the column "{LABEL}", expected 1 for fraud and 0 in every other row')
    return rows


def main():
    fedjob.init()
    train, test = load(os.environ["FEDJOB_DATA"], fedjob.get_site_name())
    fedjob.train_trees(train[FEATURES], train[LABEL], validation=(test[FEATURES], test[LABEL]))


if __name__ == "__main__":
    main()
