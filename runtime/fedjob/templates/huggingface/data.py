"""The texts of one site: its own table if the job gives it one, else its part of a synthetic dataset."""

import csv
import os
import random
from pathlib import Path

import fedjob

CLASSES = ["negative", "positive"]  # the same at all sites, whichever classes a site has


def load():
    """Return (text, class number) pairs for training, and those of a held-out fifth."""
    folder = os.environ.get("FEDJOB_DATA")
    pairs = read(Path(folder, "data.csv")) if folder else simulate()
    print(f"{len(pairs)} texts from {folder or 'the synthetic dataset'}")
    random.Random(0).shuffle(pairs)
    held_out = max(1, len(pairs) // 5)
    return pairs[held_out:], pairs[:held_out]


def read(path):
    """Read your own data: here a table with the columns "text" and "label"."""
    with path.open(encoding="utf-8-sig", newline="") as file:
        return [(row["text"], CLASSES.index(row["label"])) for row in csv.DictReader(file)]


def simulate():
    """Generate the same reviews at every site, and return this site's part. A smaller ALPHA is more non-IID."""
    rng = random.Random(0)
    things = ["food", "room", "staff", "view", "service", "price"]
    opinions = [["awful", "bad", "dull", "poor", "lousy"], ["great", "nice", "fine", "perfect", "excellent"]]
    labels = [rng.randrange(len(CLASSES)) for _ in range(5000)]
    texts = [f"{rng.choice(opinions[label])} {rng.choice(things)}, #{row}" for row, label in enumerate(labels)]
    rows = fedjob.partition(labels, "dirichlet", alpha=float(os.environ.get("ALPHA", "2")), min_rows=10)
    return [(texts[row], labels[row]) for row in rows]
