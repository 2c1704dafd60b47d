"""Download UCI's Default of Credit Card Clients, check it, and write the files of four banks."""

import argparse
import contextlib
import hashlib
import io
import sys
from http.client import HTTPException
from pathlib import Path
from urllib.request import urlopen

import numpy as np
import pandas as pd

URL = "https://archive.ics.uci.edu/static/public/350/data.csv"
SHA256 = "45bcf4df62ff2e237a74eb155cabfb4bbbc171219a0637daef44fdad07503dd0"
MONTHLY = [f"{kind}_{months_ago}" for kind in ("delay", "bill", "paid") for months_ago in range(1, 7)]
COLUMNS = ["id", "limit", "sex", "education", "marriage", "age", *MONTHLY, "default"]  # for ID, X1 to X23, and Y
BANKS = ["bank-a", "bank-b", "bank-c", "bank-d"]


def fetch(copy):
    """Return the publisher's file, from a local copy if there is one. A copy may have another header."""
    remedy = f"download {URL} and pass it with --data FILE"
    try:
        with copy.open("rb") if copy else urlopen(URL, timeout=30) as source:
            content = source.read()
    except (OSError, HTTPException) as e:
        sys.exit(f"cannot get the data: {e}; {remedy}")
    with contextlib.suppress(ValueError, OSError, EOFError):  # no table of numbers, which the checksum then shows
        table = pd.read_csv(io.BytesIO(content), compression="gzip" if content[:2] == b"\x1f\x8b" else None)
        header = ["ID", *(f"X{i}" for i in range(1, 24)), "Y"]
        content = table.to_csv(index=False, header=header, float_format="%.12g", lineterminator="\r\n").encode()
    if hashlib.sha256(content).hexdigest() != SHA256:
        sys.exit(f"{copy or 'the download'} does not have the SHA-256 of the published file; {remedy}")
    return content


def write(folder, copy=None, seed=0):
    """Hold out a quarter. Give the banks 40, 30, 20 and 10 % of both parts, by rising credit limit."""
    table = pd.read_csv(io.BytesIO(fetch(copy)), header=0, names=COLUMNS)
    test, train = np.split(np.random.default_rng(seed).permutation(len(table)), [len(table) // 4])
    folder.mkdir(parents=True, exist_ok=True)
    for suffix, rows in (("", train), ("-test", test)):
        by_limit = table.loc[rows].sort_values("limit", kind="stable").index.to_numpy()
        for bank, own in zip(BANKS, np.split(by_limit, len(rows) * np.array([4, 7, 9]) // 10), strict=True):
            table.loc[own].to_csv(folder / f"{bank}{suffix}.csv", index=False)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, help="a new folder for the banks' files")
    parser.add_argument("--data", type=Path, metavar="FILE", help=f"a copy of {URL}")
    parser.add_argument("--seed", type=int, default=0, help="of the split")
    arguments = parser.parse_args()
    if any(arguments.folder.glob("*.csv")):
        sys.exit(f"{arguments.folder} already has CSV files; use them, or name a new folder")
    write(arguments.folder, arguments.data, arguments.seed)
    print(f"wrote the banks' files to {arguments.folder}")
