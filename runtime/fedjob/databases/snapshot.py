"""A snapshot: the result of one query as a Parquet file, which is written once and then only verified."""

from __future__ import annotations

import fcntl
import hashlib
import json
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Final

import pyarrow as pa
import pyarrow.parquet as pq

from ..api.snapshot_orders import NUMBERS_KEY, SNAPSHOT_FILE, Fault, Orders, Receipt
from ..api.v1alpha1.database import QueryLimits
from ..api.v1alpha1.fields import byte_count
from ..base.files import exists, sync_file, sync_folder
from ..base.imports import gc_paused
from .columns import Columns
from .connection import connect, describe_timeout, parse_url
from .dialect import Result, SnapshotError

_GROUP_BYTES: Final = 8 << 20
_LOCK_FILE: Final = ".lock"
_PARTIAL_FILE: Final = ".partial"
_ROWS_CHANGED: Final = (
    "the job's snapshot is gone, and the database now returns other rows, or another order; to go on with the present "
    "rows, change the query, if only by a comment, or start the job or the whole study again"
)


def provide_snapshot(
    orders: Orders,
    folder: Path,
    expected_digest: str | None = None,
    *,
    password: str | None = None,
    checks_account: bool = True,
    on_progress: Callable[[int], object] = lambda _: None,
) -> Receipt:
    """Return the receipt of the snapshot in a folder, which is taken unless it is there. Raises ConfigError.

    expected_digest: that it must have, if it was taken before. checks_account: whether to refuse an account that may write.
    on_progress: gets the number of rows so far.
    """
    file = folder / SNAPSHOT_FILE
    partial = folder / _PARTIAL_FILE
    try:
        # Two jobs of a study may start at once.
        with (folder / _LOCK_FILE).open("ab") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if exists(file) and expected_digest in (None, digest := _digest_file(file)):
                return Receipt(digest, pq.read_metadata(file).num_rows)
            try:
                with connect(parse_url(orders.url, password), orders.limits.timeout_seconds) as connection:
                    if checks_account:
                        connection.require_safe_account()
                    deadline = time.monotonic() + orders.limits.timeout_seconds
                    with closing(connection.run(orders.query)) as result:
                        rows = _write(result, partial, orders.limits, deadline, on_progress)
                receipt = Receipt(_digest_file(partial), rows)
                if expected_digest not in (None, receipt.digest):
                    raise SnapshotError(Fault.ROWS_CHANGED, _ROWS_CHANGED)
                _publish(partial, file)
                return receipt
            finally:
                partial.unlink(missing_ok=True)
    except OSError as e:
        raise SnapshotError(Fault.UNWRITABLE, f"cannot store the snapshot in {folder}: {e.strerror or e}") from None


def _write(
    result: Result, file: Path, limits: QueryLimits, deadline: float, on_progress: Callable[[int], object]
) -> int:
    """Write a result to a file, and return the number of its rows."""
    columns = Columns(result.columns)
    rows = 0
    # The rows form no cycles, and collections would take a third of the time.
    with gc_paused(), pq.ParquetWriter(file, columns.schema, store_schema=False) as writer:
        for group in _group(_read_within(result, columns, limits, deadline)):
            writer.write_table(columns.parse(group))
            rows += group.num_rows
            on_progress(rows)
        writer.add_key_value_metadata({NUMBERS_KEY: json.dumps(columns.list_exact_numbers())})
    return rows


def _read_within(result: Result, columns: Columns, limits: QueryLimits, deadline: float) -> Iterator[pa.RecordBatch]:
    """Yield the rows as text. Raises SnapshotError once they exceed a limit."""
    rows_left = limits.max_rows
    bytes_left = byte_count(limits.max_bytes)
    for chunk in result.chunks:
        batch = columns.to_text(chunk)
        rows_left -= batch.num_rows
        bytes_left -= batch.get_total_buffer_size()
        if rows_left < 0:
            raise _describe_excess(f"{limits.max_rows:,} rows", "maxRows")
        if bytes_left < 0:
            raise _describe_excess(f"{limits.max_bytes} bytes", "maxBytes")
        if time.monotonic() > deadline:
            raise describe_timeout(limits.timeout_seconds)
        yield batch
    if time.monotonic() > deadline:  # MySQL ends a function such as SLEEP at the limit, and reports no error
        raise describe_timeout(limits.timeout_seconds)


def _group(batches: Iterator[pa.RecordBatch]) -> Iterator[pa.Table]:
    """Yield the batches as row groups. Their bounds follow from the rows alone, so equal rows give an equal file."""
    pending = []
    size_bytes = 0
    for batch in batches:
        pending.append(batch)
        size_bytes += batch.nbytes
        if size_bytes >= _GROUP_BYTES:
            yield pa.Table.from_batches(pending)
            pending = []
            size_bytes = 0
    if pending:
        yield pa.Table.from_batches(pending)


def _describe_excess(limit: str, field: str) -> SnapshotError:
    fix = f"select less, or raise database.{field} in the site's policy"
    return SnapshotError(Fault.TOO_LARGE, f"the query returns more than {limit}; {fix}")


def _publish(partial: Path, file: Path) -> None:
    sync_file(partial)
    partial.replace(file)
    sync_folder(file.parent)


def _digest_file(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()
