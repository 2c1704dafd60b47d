"""The table of each party, as its schema describes it."""

import json
import os
from pathlib import Path

import fedjob

ENCODING = os.environ.get("DATA_ENCODING")  # for a site whose files are not in UTF-8, such as cp1250
LABEL = "default"
SCHEMAS = {party: Path(__file__).with_name(f"{party}.schema.json") for party in ("bank", "bureau")}


def features(party):
    """Return the names of a party's feature columns."""
    fields = json.loads(SCHEMAS[party].read_bytes())["fields"]
    return [field["name"] for field in fields if field["name"] not in ("id", LABEL)]


def load(folder, party):
    """Return a party's rows, indexed by ID, with standardized features. The schema rejects duplicate IDs."""
    rows = fedjob.read_table(Path(folder, f"{party}.csv"), schema=SCHEMAS[party], encoding=ENCODING).set_index("id")
    values = rows[features(party)]
    if empty := [name for name in values if values[name].isna().all()]:
        raise ValueError(f'{party}.csv: the column "{empty[0]}" has no values')
    standardized = (values - values.mean()) / values.std()
    standardized.loc[:, values.nunique() == 1] = 0.0  # the deviation of a constant is only a rounding error
    rows[features(party)] = standardized.fillna(0.0)  # a missing value becomes the mean
    return rows


def is_test(ids):
    """Return which IDs are held out: a quarter, chosen by a hash, so that both parties choose the same."""
    return fedjob.fold(ids, 4) == 0
