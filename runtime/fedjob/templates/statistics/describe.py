"""The script of every site: summarize the features that job.yaml names. No row leaves the site."""

import os
from pathlib import Path

import numpy as np

import fedjob


def read(path):
    """Read your own data: here a table with a column for each feature. Add `schema=` to check units and codes."""
    return fedjob.read_table(path)


def simulate():
    """Generate the same patients at every site, and return this site's part. The sites differ in age."""
    rng = np.random.default_rng(0)
    age = rng.uniform(18, 90, size=100_000)
    columns = {"age": age, "systolic": rng.normal(100 + 0.5 * age, 12), "bmi": rng.lognormal(3.25, 0.15, len(age))}
    rows = fedjob.partition(age, "dirichlet", bins=5, min_rows=200)
    return {name: values[rows] for name, values in columns.items()}


def main():
    folder = os.environ.get("FEDJOB_DATA")
    print(f"data from {folder or 'the synthetic dataset'}")
    fedjob.send_statistics(read(Path(folder, "data.csv")) if folder else simulate())


if __name__ == "__main__":
    main()
