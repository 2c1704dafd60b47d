"""The program that runs a job's query at a site, before the job's script starts.

It runs in the site's own image or on its machine, and alone has the database's password. Its output stays at the site.
`api.snapshot_orders` has its exit codes.
"""

from __future__ import annotations

import argparse
import hashlib
import os
import signal
import sys
import time
from pathlib import Path

from ..api.snapshot_orders import PASSWORD_VARIABLE, SNAPSHOT_FILE, Fault, Orders, trim_password
from ..base.text.formatting import plural
from ..errors import ConfigError
from . import require_packages
from .dialect import SnapshotError

_PROGRESS_SECONDS = 10.0


def main() -> int:
    """Provide the snapshot that the command line names; return the exit code."""
    arguments = _parse_arguments()
    # PID 1 has no default action. An exception lets the driver cancel the query.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    text = arguments.orders.read_bytes()
    if hashlib.sha256(text).hexdigest() != arguments.orders_digest:
        _say("the query or the site's settings have changed since this pod was created")
        return 128 + signal.SIGTERM  # the site replaces the pod, as if it had been stopped
    orders = Orders.model_validate_json(text)
    if arguments.files is not None:
        file = arguments.files / orders.url.removeprefix("sqlite:///")
        orders = orders.model_copy(update={"url": f"sqlite:///{file}"})
    password = trim_password(os.environ.get(PASSWORD_VARIABLE, ""))
    try:
        with require_packages():
            from .snapshot import provide_snapshot

            receipt = provide_snapshot(
                orders, arguments.folder, arguments.digest, password=password, on_progress=_Progress()
            )
    except ConfigError as e:
        _say(str(e))
        return e.fault if isinstance(e, SnapshotError) else Fault.UNAVAILABLE
    _say(f"{SNAPSHOT_FILE} has {plural(receipt.rows, 'row')}, and the SHA-256 {receipt.digest}")
    arguments.report.write_text(str(receipt), encoding="ascii")
    return 0


def _parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--orders", required=True, type=Path, help="file with the query and its limits")
    parser.add_argument("--orders-digest", required=True, help="SHA-256 of that file, which a node may have cached")
    parser.add_argument("--folder", required=True, type=Path, help="folder of the snapshot")
    parser.add_argument("--digest", help="SHA-256 that the snapshot must have, if it was taken before")
    parser.add_argument("--report", required=True, type=Path, help="file that gets the snapshot's receipt")
    parser.add_argument("--files", type=Path, help="folder with the file of an SQLite database")
    return parser.parse_args()


class _Progress:
    def __init__(self) -> None:
        self._said_at = time.monotonic()

    def __call__(self, rows: int) -> None:
        if time.monotonic() - self._said_at >= _PROGRESS_SECONDS:
            self._said_at = time.monotonic()
            _say(f"{rows:,} rows so far")


def _say(line: str) -> None:
    sys.stderr.write(f"{line}\n")


if __name__ == "__main__":
    sys.exit(main())
