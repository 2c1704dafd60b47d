"""The texts of one site, from a table with the columns "text" and "label"."""

import os
import random
from itertools import compress

import site_data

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
    path = site_data.find("data.csv")
    pairs = read(path) if path else simulate()
    print(f"{len(pairs)} texts from {path or 'the synthetic dataset'}")
    test = site_data.hold_out([text for text, _ in pairs])
    return list(compress(pairs, ~test)), list(compress(pairs, test))


def read(path):
    """Return this site's pairs. Copies of a text stay at one site."""
    table = fedjob.read_table(path, schema=SCHEMA)
    texts = table["text"].tolist()
    labels = table["label"].cat.codes.tolist()
    return [(texts[row], labels[row]) for row in site_data.select_rows(len(texts), labels, ids=texts)]


def simulate():
    """Generate the same reviews at every site, and return this site's part. A smaller ALPHA is more non-IID."""
    rng = random.Random(0)
    things = ["food", "room", "staff", "view", "service", "price"]
    opinions = [["awful", "bad", "dull", "poor", "lousy"], ["great", "nice", "fine", "perfect", "excellent"]]
    labels = [rng.randrange(len(CLASSES)) for _ in range(5000)]
    texts = [f"{rng.choice(opinions[label])} {rng.choice(things)}, #{row}" for row, label in enumerate(labels)]
    rows = fedjob.partition(labels, "dirichlet", alpha=float(os.environ.get("ALPHA", "2")), min_rows=10)
    return [(texts[row], labels[row]) for row in rows]
