"""Download UCI's Heart Disease, check it, and write each hospital's files with the rows and split of FLamby."""

import argparse
import hashlib
import io
import sys
from http.client import HTTPException
from pathlib import Path
from urllib.request import urlopen

import pandas as pd
from sklearn.model_selection import train_test_split

URL = "https://archive.ics.uci.edu/ml/machine-learning-databases/heart-disease/"
FILES = {  # with their SHA-256
    "cleveland": ("processed.cleveland.data", "a74b7efa387bc9d108d7d0115d831fe9b414b29ae7124f331b622b4efa0427c8"),
    "hungary": ("processed.hungarian.data", "d1ad108f785768cd3d7e82dc522e6f5a61eea93cccfb3a46ee8076f73fc3d796"),
    "switzerland": ("processed.switzerland.data", "834a405ccf5b66ab4056bb77794adc8df0b7125186454c0a1d002d33c6c3b314"),
    "long-beach": ("processed.va.data", "e7c93d8d0d2acdadfa4c5e8de768e2191e7f618b952e29623f1f0d5949ff6b8f"),
}
COLUMNS = ["age", "sex", "cp", "trestbps", "chol", "fbs", "restecg", "thalach", "exang", "oldpeak"]
OFTEN_MISSING = ["slope", "ca", "thal"]


def fetch(name, sha256, copies):
    """Return a file of the publisher, from a folder of local copies if there is one."""
    remedy = f"download {', '.join(file for file, _ in FILES.values())} from {URL} and pass them with --data FOLDER"
    try:
        with (copies / name).open("rb") if copies else urlopen(URL + name, timeout=30) as source:
            content = source.read()
    except (OSError, HTTPException) as e:
        sys.exit(f"cannot get the data: {e}; {remedy}")
    if hashlib.sha256(content).hexdigest() != sha256:
        sys.exit(f"{name} does not have the SHA-256 of the published file; {remedy}")
    return content


def write(folder, copies=None, seed=43):
    contents = {site: fetch(*file, copies) for site, file in FILES.items()}
    folder.mkdir(parents=True, exist_ok=True)
    for site, content in contents.items():
        raw = pd.read_csv(io.BytesIO(content), names=[*COLUMNS, *OFTEN_MISSING, "num"], na_values="?")
        rows = raw[COLUMNS].assign(disease=(raw.num > 0).astype(int)).dropna()
        # Two hospitals wrote 0 where they had no measurement. FLamby keeps those patients, and so do we.
        rows[["trestbps", "chol"]] = rows[["trestbps", "chol"]].where(rows[["trestbps", "chol"]] != 0)
        strata = rows.disease if rows.disease.value_counts().min() > 2 else None  # Switzerland has one healthy patient
        train, test = train_test_split(rows, train_size=0.66, random_state=seed, stratify=strata)
        train.to_csv(folder / f"{site}.csv", index_label="id")
        test.to_csv(folder / f"{site}-test.csv", index_label="id")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, help="a new folder for the hospitals' files")
    parser.add_argument("--data", type=Path, metavar="FOLDER", help=f"copies of processed.*.data from {URL}")
    parser.add_argument("--seed", type=int, default=43, help="of the split; FLamby's is 43")
    arguments = parser.parse_args()
    if any(arguments.folder.glob("*.csv")):
        sys.exit(f"{arguments.folder} already has CSV files; use them, or name a new folder")
    write(arguments.folder, arguments.data, arguments.seed)
    print(f"wrote the hospitals' files to {arguments.folder}")
