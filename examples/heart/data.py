"""The patients of one hospital. Errors reach the server, so they name columns and quote no values."""

import json
import os
from pathlib import Path

import pandas as pd

import fedjob

SCHEMA = json.loads(Path(__file__).with_name("schema.json").read_bytes())
ENCODING = os.environ.get("DATA_ENCODING")  # for a site whose files are not in UTF-8, such as cp1250
LABEL = "disease"
# These define the model, so they come from the schema, whichever codes a hospital has.
INPUTS = [field for field in SCHEMA["fields"] if field["name"] not in ("id", LABEL)]
MEASUREMENTS = [field["name"] for field in INPUTS if field["type"] == "number"]  # also in job.yaml
CATEGORIES = {field["name"]: field["constraints"]["enum"] for field in INPUTS if field["type"] != "number"}


def load(folder, site):
    """Return the training and test rows: SITE.csv and SITE-test.csv, or without the latter a quarter of the rows."""
    if not (path := Path(folder, f"{site}.csv")).is_file():
        raise FileNotFoundError(f"{folder} is not a folder with {path.name}; add that file, or run prepare.py")
    rows = fedjob.read_table(path, schema=SCHEMA, encoding=ENCODING)
    if (held_out := Path(folder, f"{site}-test.csv")).exists():
        test = fedjob.read_table(held_out, schema=SCHEMA, encoding=ENCODING)
        if test["id"].isin(rows["id"]).any():
            raise ValueError(f'{held_out.name} and {path.name} share values of "id"; `fedjob data check` lists them')
        return rows, test
    # By a hash of the ID, so that a row stays on its side of the split after a restart, and when others are added.
    test = pd.util.hash_pandas_object(rows["id"], index=False) % 4 == 0
    return rows[~test], rows[test]
