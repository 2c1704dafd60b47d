"""Write synthetic card payments of four banks. Each bank sees mostly one of four invented fraud schemes."""

import argparse
import sys
from pathlib import Path

import numpy as np
import pandas as pd

PAYMENTS = {"bank-a": 160_000, "bank-b": 120_000, "bank-c": 80_000, "bank-d": 40_000}
FRAUD_RATE = 0.002
USUAL_SCHEME = 0.85  # its share of a bank's fraud
# Each feature is log-normal around its median. A scheme multiplies two of them.
MEDIANS = {"amount": 40, "km_from_home": 10, "minutes_since_last": 600, "device_age_days": 200, "payee_age_days": 400}
SCHEMES = [
    {"amount": 1 / 25, "minutes_since_last": 1 / 25},  # card testing
    {"amount": 25, "device_age_days": 1 / 25},  # account takeover
    {"km_from_home": 25, "minutes_since_last": 1 / 25},  # cloned card
    {"amount": 25, "payee_age_days": 1 / 25},  # fake shop
]


def payments(position, count):
    """Return the table of the bank at this position."""
    random = np.random.default_rng(position)
    table = pd.DataFrame({name: median * random.lognormal(size=count) for name, median in MEDIANS.items()})
    fraud = random.random(count) < FRAUD_RATE
    shares = np.where(np.arange(len(SCHEMES)) == position, USUAL_SCHEME, (1 - USUAL_SCHEME) / (len(SCHEMES) - 1))
    scheme = random.choice(len(SCHEMES), count, p=shares)
    for i, factors in enumerate(SCHEMES):
        table.loc[fraud & (scheme == i), list(factors)] *= list(factors.values())
    table.loc[random.random(count) < 0.1, "km_from_home"] = np.nan  # no known location
    return table.round(2).assign(fraud=fraud.astype(int))


def write(folder):
    folder.mkdir(parents=True, exist_ok=True)
    for position, (bank, count) in enumerate(PAYMENTS.items()):
        payments(position, count).to_csv(folder / f"{bank}.csv", index_label="id")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, help="a new folder for the banks' files")
    arguments = parser.parse_args()
    if any(arguments.folder.glob("*.csv")):
        sys.exit(f"{arguments.folder} already has CSV files; use them, or name a new folder")
    write(arguments.folder)
    print(f"wrote synthetic payments to {arguments.folder}")
