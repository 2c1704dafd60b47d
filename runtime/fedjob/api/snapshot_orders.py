"""What a site asks of `python -m fedjob.databases`, and how that program answers.  PURE"""

from __future__ import annotations

import re
from dataclasses import dataclass
from enum import IntEnum
from typing import Final

from fedjob.api.v1alpha1.database import QueryLimits
from fedjob.api.v1alpha1.fields import Part

SNAPSHOT_FILE: Final = "cohort.parquet"
PASSWORD_VARIABLE: Final = "FEDJOB_DATABASE_PASSWORD"
TRIAL_QUERY: Final = "SELECT 1 AS one"
NUMBERS_KEY: Final = b"fedjob.numbers"
"""In a snapshot's metadata: the names of the columns that have numbers as exact text, as a JSON list."""

_RECEIPT: Final = re.compile("([0-9a-f]{64}) ([0-9]{1,19})")


class Orders(Part):
    """The snapshot to provide. url: without the password."""

    url: str
    query: str
    limits: QueryLimits


class Fault(IntEnum):
    """Why there is no snapshot, as the program's exit code. Nothing else of a failure leaves the site."""

    REJECTED = 65
    TIMED_OUT = 66
    TOO_LARGE = 67
    UNFIT_COLUMN = 68
    UNAVAILABLE = 69
    ROWS_CHANGED = 70
    UNWRITABLE = 74


@dataclass(frozen=True)
class Receipt:
    """A snapshot that is in place. digest: the SHA-256 of its file."""

    digest: str
    rows: int

    def __str__(self) -> str:
        return f"{self.digest} {self.rows}"


def read_receipt(text: str) -> Receipt | None:
    """Return the receipt in the program's termination message, None if it has none."""
    found = _RECEIPT.fullmatch(text)
    return Receipt(found[1], int(found[2])) if found else None


def trim_password(text: str) -> str | None:
    """Return the password in a file's text, without what an editor adds; None if it is empty."""
    return text.removeprefix("\ufeff").rstrip("\r\n") or None
