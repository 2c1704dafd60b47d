"""The data of one site: its own table if the job gives it one, else its part of a synthetic dataset."""

import os
import zlib
from pathlib import Path

import numpy as np

import fedjob

# These define the model, so they are the same at all sites, whichever classes a site has.
FEATURES = [f"x{i}" for i in range(20)]
CLASSES = ["0", "1", "2", "3"]
# What every site's table must satisfy. Add ranges, such as "minimum": 0, to catch other units and codes like -999.
FIELDS = [
    *({"name": name, "type": "number", "constraints": {"required": True}} for name in FEATURES),
    {"name": "label", "type": "string", "constraints": {"required": True, "enum": CLASSES}},
]


def load():
    """Return (x, y) for training, and (x, y) of a held-out fifth. x: float32 [n, features]; y: int64 [n]."""
    folder = os.environ.get("FEDJOB_DATA")
    x, y = read(Path(folder, "data.csv")) if folder else simulate()
    print(f"{len(y)} rows from {folder or 'the synthetic dataset'}")
    test = hold_out([row.tobytes() for row in x])
    return (x[~test], y[~test]), (x[test], y[test])


def hold_out(keys):
    """Mark a fifth of the rows by a hash of their keys, as bytes. If your rows have a person's ID, use that as the key.

    Differential privacy needs such a split: after a seeded shuffle, one more row would move many others.
    """
    test = np.array([zlib.crc32(key) % 5 == 0 for key in keys])
    if test.all() or not test.any():  # only with a handful of rows
        test = np.arange(len(keys)) == 0
    return test


def read(path):
    """Read your own data: here a table with the columns FEATURES and "label". Scale it alike at all sites."""
    rows = fedjob.read_table(path, schema={"fields": FIELDS})
    return np.array(rows[FEATURES], np.float32, order="C"), np.array(rows["label"].cat.codes, np.int64)


def simulate():
    """Generate the same dataset at every site, and return this site's part. A smaller ALPHA is more non-IID."""
    rng = np.random.default_rng(0)
    y = rng.integers(len(CLASSES), size=10_000)
    centers = rng.normal(scale=0.7, size=(len(CLASSES), len(FEATURES)))
    x = (centers[y] + rng.normal(size=(len(y), len(FEATURES)))) * np.geomspace(3, 0.15, len(FEATURES))
    rows = fedjob.partition(y, "dirichlet", alpha=float(os.environ.get("ALPHA", "0.5")), min_rows=10)
    return x[rows].astype(np.float32), y[rows]
