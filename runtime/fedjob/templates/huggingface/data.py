"""The texts of one site: its own table if the job gives it one, else its part of a synthetic dataset."""

import os
import random
import zlib
from pathlib import Path

import fedjob

CLASSES = ["negative", "positive"]  # the same at all sites, whichever classes a site has
# What every site's table must satisfy.
SCHEMA = {
    "fields": [
        {"name": "text", "type": "string", "missingValues": [""], "constraints": {"required": True}},
        {"name": "label", "type": "string", "constraints": {"required": True, "enum": CLASSES}},
    ]
}


def load():
    """Return (text, class number) pairs for training, and those of a held-out fifth."""
    folder = os.environ.get("FEDJOB_DATA")
    pairs = read(Path(folder, "data.csv")) if folder else simulate()
    print(f"{len(pairs)} texts from {folder or 'the synthetic dataset'}")
    train, test = [], []
    for text, label in pairs:
        # A hash keeps each text on its side of the split when others are added.
        (test if zlib.crc32(text.encode()) % 5 == 0 else train).append((text, label))
    if not train or not test:  # only with a handful of texts
        return pairs[1:], pairs[:1]
    return train, test


def read(path):
    """Read your own data: here a table with the columns "text" and "label"."""
    rows = fedjob.read_table(path, schema=SCHEMA)
    return list(zip(rows["text"], rows["label"].cat.codes, strict=True))


def simulate():
    """Generate the same reviews at every site, and return this site's part. A smaller ALPHA is more non-IID."""
    rng = random.Random(0)
    things = ["food", "room", "staff", "view", "service", "price"]
    opinions = [["awful", "bad", "dull", "poor", "lousy"], ["great", "nice", "fine", "perfect", "excellent"]]
    labels = [rng.randrange(len(CLASSES)) for _ in range(5000)]
    texts = [f"{rng.choice(opinions[label])} {rng.choice(things)}, #{row}" for row, label in enumerate(labels)]
    rows = fedjob.partition(labels, "dirichlet", alpha=float(os.environ.get("ALPHA", "2")), min_rows=10)
    return [(texts[row], labels[row]) for row in rows]
