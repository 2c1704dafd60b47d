"""The script of every site: summarize the features that job.yaml names. No row leaves the site."""

import numpy as np
import site_data

import fedjob


def read(path):
    """Read your own data: here a table with a column for each feature. Add `schema=` to check units and codes."""
    table = site_data.read_table(path)
    return table.iloc[site_data.select_rows(len(table))]


def simulate():
    """Generate the same patients at every site, and return this site's part. The sites differ in age."""
    rng = np.random.default_rng(0)
    age = rng.uniform(18, 90, size=100_000)
    columns = {"age": age, "systolic": rng.normal(100 + 0.5 * age, 12), "bmi": rng.lognormal(3.25, 0.15, len(age))}
    rows = fedjob.partition(age, "dirichlet", bins=5, min_rows=200)
    return {name: values[rows] for name, values in columns.items()}


def main():
    path = site_data.find("data.csv")
    print(f"data from {path or 'the synthetic dataset'}")
    fedjob.send_statistics(read(path) if path else simulate())


if __name__ == "__main__":
    main()
