"""Divide the columns of one table between a bank and a credit bureau. Each knows 80 % of the customers."""

import argparse
import sys
from pathlib import Path

import data
import numpy as np
import pandas as pd


def read_credit(folder):
    """Return all rows that ../credit/prepare.py has written."""
    if not (files := sorted(folder.glob("bank-*.csv"))):
        sys.exit(f"{folder} has no bank-*.csv; run ../credit/prepare.py first, or use --synthetic ROWS")
    return pd.concat(map(pd.read_csv, files))


def generate(count):
    """Return random rows whose label depends on the columns of both parties."""
    random = np.random.default_rng(0)
    columns = data.features("bank") + data.features("bureau")
    table = pd.DataFrame(random.normal(size=(count, len(columns))), columns=columns).round(3)
    risk = table["delay_1"] - 0.5 * table["limit"] + random.logistic(size=count)
    table[data.LABEL] = (risk > 1.5).astype(int)
    table["id"] = [f"C-{number:07}" for number in range(count)]
    return table


def write(folder, table):
    """Write bank.csv and bureau.csv, each in its own random order."""
    table = table.sample(frac=1, random_state=0)
    known = len(table) * 4 // 5
    bank = table.head(known)[["id", *data.features("bank"), data.LABEL]]
    bureau = table.tail(known)[["id", *data.features("bureau")]].sample(frac=1, random_state=1)
    folder.mkdir(parents=True, exist_ok=True)
    bank.to_csv(folder / "bank.csv", index=False)
    bureau.to_csv(folder / "bureau.csv", index=False)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, help="a new directory for the parties' files")
    source = parser.add_mutually_exclusive_group(required=True)
    source.add_argument("--credit", type=Path, metavar="DIR", help="the output of ../credit/prepare.py")
    source.add_argument("--synthetic", type=int, metavar="ROWS", help="generate random rows instead")
    arguments = parser.parse_args()
    if any(arguments.folder.glob("*.csv")):
        sys.exit(f"{arguments.folder} already has CSV files; use them, or name a new directory")
    write(arguments.folder, read_credit(arguments.credit) if arguments.credit else generate(arguments.synthetic))
    print(f"wrote bank.csv and bureau.csv to {arguments.folder}")
