"""Databases: the time and memory of a snapshot, against those of `pandas.read_sql` with `to_parquet`."""

from __future__ import annotations

import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pyarrow.compute as pc
import pyarrow.parquet as pq
from figure import Figure, Settings, mib
from folders import ROOT, emptied
from processes import MeasureError

sys.path.append(str(ROOT / "tests"))  # the servers are those of the tests
from harness import databases

GOAL_RATIO, GOAL_MIB = 0.5, 300
READERS = ("pandas", "fedjob")
_SCRIPT = Path(__file__).parent / "table_readers" / "query_once.py"
_CREATE = """CREATE TABLE measurement (id BIGINT, person_id INTEGER, concept_id INTEGER, day DATE, taken {timestamp},
    value DECIMAL(10, 2), ratio DOUBLE PRECISION, source VARCHAR(50))"""
_FILL = {
    "postgresql": """INSERT INTO measurement SELECT i, i % 100000, 3000000 + i % 500, DATE '2015-01-01' + i % 3000,
        TIMESTAMP '2015-01-01' + i * INTERVAL '17 seconds', NULLIF(i % 10000, 0) / 100.0, i / 7.0, 'Größe ' || i % 1000
        FROM generate_series(1, {rows}) i""",
    "mariadb": """INSERT INTO measurement SELECT seq, seq % 100000, 3000000 + seq % 500,
        DATE '2015-01-01' + INTERVAL seq % 3000 DAY, DATE '2015-01-01' + INTERVAL seq * 17 SECOND,
        NULLIF(seq % 10000, 0) / 100, seq / 7e0, CONCAT('Größe ', seq % 1000) FROM seq_1_to_{rows}""",
}


def measure(settings: Settings) -> Figure:
    """Read the same table of eight columns from each server, with each reader in a new process."""
    subprocess.run([ROOT / "hack" / "packages", "databases"], check=True)
    rows = 10 * settings.table_rows
    servers = [_compare(kind, rows, settings.folder / "queries") for kind in _FILL]
    slowest = max(servers, key=lambda server: server["ratio"])
    return Figure(
        title=f"Snapshot of {rows:,} rows from {slowest['database']}",
        value=slowest["seconds"]["fedjob"],
        unit="s",
        goal=f"≤ {GOAL_RATIO:g} × pandas' time, and < {GOAL_MIB} MiB",
        met=all(server["ratio"] <= GOAL_RATIO and server["mib"]["fedjob"] < GOAL_MIB for server in servers),
        peers={"pandas": slowest["seconds"]["pandas"]},
        detail={"rows": rows, "servers": servers},
    )


def _compare(kind: str, rows: int, folder: Path) -> dict[str, Any]:
    seconds, memory = {}, {}
    with databases.running(kind) as database:
        create = _CREATE.format(timestamp="TIMESTAMP" if kind == "postgresql" else "DATETIME")
        # The count caches the table, so that the first reader has no disadvantage.
        database.execute(create, _FILL[kind].format(rows=rows), "SELECT COUNT(source) FROM measurement")
        url = database.url()
        if kind == "mariadb":  # pandas' driver cannot send the tests' password, which is not Latin-1
            database.execute(f"ALTER USER {databases.READER} IDENTIFIED BY ''")
            url = database.url(has_password=False)
        for reader in READERS:
            command = [sys.executable, _SCRIPT, reader, url, "SELECT * FROM measurement", emptied(folder)]
            start = time.perf_counter()
            done = subprocess.run(command, capture_output=True, encoding="utf-8", check=False)
            seconds[reader] = round(time.perf_counter() - start, 1)
            if done.returncode:
                raise MeasureError(f"{reader} could not read from {kind}: {done.stderr[-300:]}")
            memory[reader] = mib(int(done.stdout))
            if pc.sum(pq.read_table(folder / "cohort.parquet", columns=["id"])["id"]).as_py() != rows * (rows + 1) // 2:
                raise MeasureError(f"{reader} has not written the rows of {kind}")
    name = {"postgresql": "PostgreSQL", "mariadb": "MariaDB"}[kind]
    return {
        "database": name,
        "seconds": seconds,
        "mib": memory,
        "ratio": round(seconds["fedjob"] / seconds["pandas"], 2),
    }
