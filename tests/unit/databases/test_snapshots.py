"""Queries on real databases: their values, what they cannot do, and the snapshot that keeps their rows."""

import os
import re
import subprocess
import sys
from datetime import UTC, date, datetime
from hashlib import sha256

import pandas as pd
import pyarrow.parquet as pq
import pytest

import fedjob
from fedjob.api.snapshot_orders import PASSWORD_VARIABLE, SNAPSHOT_FILE, Fault, Orders, read_receipt
from fedjob.api.v1alpha1.database import QueryLimits
from fedjob.databases import postgresql, sqlserver
from fedjob.databases.connection import parse_url
from fedjob.databases.dialect import SnapshotError
from fedjob.databases.snapshot import provide_snapshot
from fedjob.errors import ConfigError
from harness import databases
from harness.databases import PASSWORD, WRITER
from harness.patience import wait_until

SERVERS = [pytest.param(kind, marks=pytest.mark.integration) for kind in ("postgresql", "mariadb")]
PATIENTS = "SELECT id, name FROM patient ORDER BY id"
NUMBERS = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {}) SELECT i FROM n"
DIGITS = f"({NUMBERS.format(1000)})"
PRODUCT = f"{DIGITS} a, {DIGITS} b, {DIGITS} c, {DIGITS} d"
ENDLESS_ROWS = f"SELECT '{'x' * 500}' AS text FROM {PRODUCT}"
ENDLESS_WORK = f"SELECT SUM(a.i + b.i + c.i + d.i) AS total FROM {PRODUCT}"


@pytest.fixture(scope="module", params=["sqlite", *SERVERS])
def database(request):
    with databases.running(request.param) as made:
        made.execute("CREATE TABLE patient (id INTEGER, name VARCHAR(20))")
        made.execute("INSERT INTO patient VALUES (1, 'one'), (2, 'two'), (3, 'three')")
        yield made


def take(database, folder, query, digest=None, **limits):
    """Take a snapshot with an account that may write, so that only fedjob's guards protect the database."""
    orders = Orders(url=database.url(WRITER), query=query, limits=QueryLimits(**limits))
    return provide_snapshot(orders, folder, digest, checks_account=False)


def fail(database, folder, query, **limits):
    with pytest.raises(SnapshotError) as caught:
        take(database, folder, query, **limits)
    assert [path.name for path in folder.iterdir()] == [".lock"]
    return caught.value


def read_stored(database, folder, query):
    take(database, folder, query)
    return pq.read_table(folder / SNAPSHOT_FILE).to_pydict()


def test_dates_are_subtracted_correctly_or_not_at_all(database, tmp_path):
    database.execute(
        "CREATE TABLE stay (days INTEGER, admitted DATE, Discharged DATE)",
        "INSERT INTO stay VALUES (9, '2019-12-28', '2020-01-06')",
    )
    if database.kind != "postgresql":
        for wrong in "discharged - admitted", "(COALESCE(discharged, admitted)-s.admitted) / 30.44", "DISCHARGED - 7":
            assert "minus sign beside the date" in str(fail(database, tmp_path, f"SELECT {wrong} AS x FROM stay s"))
    difference, earlier = {
        "postgresql": ("discharged - admitted", "admitted - INTERVAL '1' DAY"),
        "mariadb": ("DATEDIFF(discharged, admitted)", "admitted - INTERVAL 1 DAY"),
        "sqlite": ("julianday(discharged) - julianday(admitted)", "date(admitted, '-1 day')"),
    }[database.kind]
    query = (
        f"SELECT {difference} - days AS x, 're-admitted' AS y FROM stay -- not re-admitted\nWHERE {earlier} < admitted"
    )
    take(database, tmp_path, query)
    assert fedjob.read_table(tmp_path / SNAPSHOT_FILE).to_dict("list") == {"x": [0], "y": ["re-admitted"]}


def test_dates_decimals_missing_values_and_text_arrive_unchanged(database, tmp_path):
    database.execute(
        "CREATE TABLE visit (id BIGINT, day DATE, dose DECIMAL(14, 4), ratio DOUBLE PRECISION, note VARCHAR(40))",
        "INSERT INTO visit VALUES (4294967297, '1921-02-28', 0.1001, 0.1, 'Łódź 東京 🩺'),"
        " (2, NULL, NULL, NULL, NULL), (-3, '2024-02-29', -1234567890.1234, 1e-300, '007')",
    )
    take(database, tmp_path, "SELECT * FROM visit")
    table = fedjob.read_table(tmp_path / SNAPSHOT_FILE)
    assert table["id"].tolist() == [4294967297, 2, -3]
    assert table.isna().sum(axis=1).tolist() == [0, 4, 0]
    table = table.dropna()
    assert pd.to_datetime(table["day"]).dt.date.tolist() == [date(1921, 2, 28), date(2024, 2, 29)]
    assert table["dose"].tolist() == [0.1001, -1234567890.1234]
    assert table["ratio"].tolist() == [0.1, 1e-300]
    assert table["note"].tolist() == ["Łódź 東京 🩺", "007"]


def test_text_stays_text_unless_the_script_asks_for_numbers(database, tmp_path):
    take(database, tmp_path, "SELECT '250.00' AS code, 'NA' AS country UNION ALL SELECT '007', NULL")
    table = fedjob.read_table(tmp_path / SNAPSHOT_FILE).fillna("missing")
    assert table.to_dict("list") == {"code": ["250.00", "007"], "country": ["NA", "missing"]}
    assert fedjob.read_table(tmp_path / SNAPSHOT_FILE, ["code"])["code"].tolist() == [250, 7]
    schema = {"fields": [{"name": "country", "type": "string"}]}
    assert fedjob.read_table(tmp_path / SNAPSHOT_FILE, schema=schema)["country"].dropna().tolist() == ["NA"]


@pytest.mark.parametrize("database", SERVERS, indirect=True)
@pytest.mark.parametrize("later", ["2020-03-29 02:30:00", "2020-03-29 02:30:00.5"])
def test_timestamps_have_one_format(database, tmp_path, later):
    take(database, tmp_path, f"SELECT TIMESTAMP '1960-01-01 00:00:00' AS seen UNION ALL SELECT TIMESTAMP '{later}'")
    parsed = pd.to_datetime(fedjob.read_table(tmp_path / SNAPSHOT_FILE)["seen"])
    assert parsed.tolist() == [pd.Timestamp("1960-01-01"), pd.Timestamp(later)]


@pytest.mark.nightly
def test_the_views_of_the_guide_hide_patients_who_have_opted_out(tmp_path, monkeypatch):
    guide = (databases.EXAMPLE.parents[1] / "docs/guides/databases.md").read_text()
    [setup] = re.findall(r"```sql\n(.*?)```", guide, re.DOTALL)
    with databases.running("postgresql") as server:
        server.invent_patients(0)
        server.execute("CREATE TABLE opt_out AS SELECT person_id FROM person WHERE person_id % 2 = 0", setup)
        (tmp_path / "pgpass").touch(0o600)
        (tmp_path / "pgpass").write_text("*:*:omop:fedjob:change-me\n")
        monkeypatch.setenv("PGPASSFILE", str(tmp_path / "pgpass"))

        def count(query):
            (tmp_path / SNAPSHOT_FILE).unlink(missing_ok=True)
            orders = Orders(url=server.url("fedjob", has_password=False), query=query, limits=QueryLimits())
            return provide_snapshot(orders, tmp_path).rows

        # A hidden row would cause a division by zero.
        assert count("SELECT * FROM person WHERE 1 / (person_id % 2) = 1") == 500
        assert count("SELECT * FROM death WHERE 1 / (person_id % 2) = 1") > 0
        with pytest.raises(SnapshotError, match="permission denied"):
            count("SELECT * FROM public.person")


def test_postgresql_gets_the_systems_certificates_and_still_verifies_the_host(monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", __file__)
    url, _ = postgresql.configure(parse_url("postgresql://me@db/omop?sslrootcert=system"), 1)
    assert url.query == {"sslmode": "verify-full", "sslrootcert": __file__}


OWN_TYPES = {
    "postgresql": {
        "1 / 3.0": "0.33333333333333333333",
        "CAST(0.1 AS REAL)": 0.1,
        "CAST('Infinity' AS FLOAT8)": float("inf"),
        "1 = 1": True,
        "TIMESTAMP '2020-03-29 02:30:00.000001'": datetime(2020, 3, 29, 2, 30, 0, 1),  # noqa: DTZ001
        "TIMESTAMPTZ '2020-01-01 12:00+05:30'": datetime(2020, 1, 1, 6, 30, tzinfo=UTC),
        "ARRAY[1, 2]": "{1,2}",
        "'100%s :x'": "100%s :x",
    },
    "mariadb": {
        "CAST('0.12345678901234567890' AS DECIMAL(30, 20))": "0.12345678901234567890",
        "CAST(18446744073709551615 AS UNSIGNED)": 2**64 - 1,
        "CAST('2020-03-29 02:30:00.000001' AS DATETIME(6))": datetime(2020, 3, 29, 2, 30, 0, 1),  # noqa: DTZ001
        "flag": 49,
        f"(SELECT COUNT(*) FROM ({NUMBERS.format(5000)}) n)": 5000,
        "'100%s :x'": "100%s :x",
    },
    "sqlite": {"1 / 3.0": "0.3333333333333333", "NULL": None, "'100%s :x'": "100%s :x"},
}


def test_the_databases_own_types_keep_every_digit(database, tmp_path):
    expected = OWN_TYPES[database.kind]
    query = "SELECT " + ", ".join(f"{expression} AS c{number}" for number, expression in enumerate(expected))
    if database.kind == "mariadb":
        database.execute("CREATE TABLE flags (flag BIT(8))", "INSERT INTO flags VALUES (49)")
        query += " FROM flags"
        assert "add + 0" in str(fail(database, tmp_path, "SELECT COALESCE(flag, flag) AS flag FROM flags"))
    assert [value for [value] in read_stored(database, tmp_path, query).values()] == list(expected.values())


@pytest.mark.parametrize("form", ["{};", "{};\n", "{} -- the end", "{}; -- the end\n", "/* a; b */ {}", "\n{}\r\n"])
def test_a_query_may_have_comments_and_a_semicolon(database, tmp_path, form):
    assert read_stored(database, tmp_path, form.format(PATIENTS))["name"] == ["one", "two", "three"]


def test_an_empty_result_has_its_columns(database, tmp_path):
    assert read_stored(database, tmp_path, "SELECT id, name FROM patient WHERE id < 0") == {"id": [], "name": []}


WRITES = (
    "DELETE FROM patient",
    "DELETE FROM patient RETURNING id",
    "INSERT INTO patient VALUES (4, 'four') RETURNING id",
    "DROP TABLE patient",
    "CREATE TABLE copied AS SELECT * FROM patient",
    f"{PATIENTS}; DELETE FROM patient",
    f"{PATIENTS}; {PATIENTS}",
    "COMMIT; DELETE FROM patient; COMMIT",
    "SELECT 1 AS one) AS cohort; DELETE FROM patient; SELECT * FROM (SELECT 1",
    "-- nothing",
)
OWN_WRITES = {
    "postgresql": (
        "WITH gone AS (DELETE FROM patient RETURNING id) SELECT * FROM gone",
        "SELECT * INTO copied FROM patient",
        "DO $$ BEGIN COMMIT; DELETE FROM patient; END $$",
        "SELECT set_config('transaction_read_only', 'off', false) AS mode, erase() AS count",
        "SELECT erase()",
    ),
    "mariadb": (
        "BEGIN NOT ATOMIC COMMIT; SET SESSION TRANSACTION READ WRITE; DELETE FROM patient; COMMIT; SELECT 1; END",
        "SET STATEMENT tx_read_only = 0 FOR DELETE FROM patient RETURNING id",
        "SELECT * FROM patient INTO OUTFILE '{folder}/copied'",
        "SELECT * FROM patient) AS cohort INTO OUTFILE '{folder}/copied' /*",
        "SELECT * FROM patient) AS cohort INTO OUTFILE '{folder}/copied' -- ",
        "SELECT 1 AS one) AS a UNION SELECT * INTO OUTFILE '{folder}/copied' FROM (SELECT 1",
        "SELECT erase() AS count",
    ),
    "sqlite": ("VACUUM INTO '{folder}/copied'", "ATTACH '{folder}/copied' AS other", "PRAGMA user_version = 1"),
}
ERASERS = {
    "postgresql": "CREATE FUNCTION erase() RETURNS INT LANGUAGE SQL AS 'DELETE FROM patient; SELECT 1'",
    "mariadb": "CREATE FUNCTION erase() RETURNS INT BEGIN DELETE FROM patient; RETURN 1; END",
    "sqlite": "SELECT 1",
}


@pytest.mark.security
def test_a_write_or_a_second_statement_is_rejected_and_changes_nothing(database, tmp_path):
    database.execute(ERASERS[database.kind])
    before = database.execute(PATIENTS)
    for query in (*WRITES, *OWN_WRITES[database.kind]):
        error = fail(database, tmp_path, query.replace("{folder}", str(database.folder)))
        assert error.fault == Fault.REJECTED, query
        assert "SELECT" in str(error)
        assert database.execute(PATIENTS) == before, query
    assert not (database.folder / "copied").exists()
    assert fail(database, tmp_path, "SELECT * FROM copied").fault == Fault.REJECTED


def count_queries(database):
    """Return how many of the tests' queries the server still runs."""
    sessions = {
        "postgresql": f"SELECT 1 FROM pg_stat_activity WHERE usename = '{WRITER}'",
        "mariadb": f"SELECT 1 FROM information_schema.processlist WHERE user = '{WRITER}'",
        "sqlite": "SELECT 1 WHERE 0",
    }
    return len(database.execute(sessions[database.kind]))


@pytest.mark.parametrize("query", [ENDLESS_WORK, ENDLESS_ROWS], ids=["work", "rows"])
def test_an_endless_query_ends_at_the_time_limit(database, tmp_path, query):
    error = fail(database, tmp_path, query, timeout_seconds=1)
    assert error.fault == Fault.TIMED_OUT
    assert "raise database.timeoutSeconds" in str(error)
    wait_until(lambda: count_queries(database) == 0)


@pytest.mark.parametrize(("limit", "field"), [({"max_rows": 2000}, "maxRows"), ({"max_bytes": "1Mi"}, "maxBytes")])
def test_a_large_result_is_abandoned_at_the_limit(database, tmp_path, limit, field):
    error = fail(database, tmp_path, ENDLESS_ROWS, **limit)
    assert error.fault == Fault.TOO_LARGE
    assert f"raise database.{field}" in str(error)
    wait_until(lambda: count_queries(database) == 0)


def test_a_result_may_have_exactly_the_most_rows(database, tmp_path):
    assert take(database, tmp_path, PATIENTS, max_rows=3).rows == 3


def test_a_value_that_parquet_cannot_store_names_its_column(database, tmp_path):
    value = {"postgresql": "DATE 'infinity'", "mariadb": "CAST('0000-00-00' AS DATE)", "sqlite": "x'ff00'"}
    error = fail(database, tmp_path, f"SELECT {value[database.kind]} AS odd")
    assert error.fault == Fault.UNFIT_COLUMN
    assert 'column "odd"' in str(error)


def test_two_columns_of_one_name_are_an_error(database, tmp_path):
    assert "id" in str(fail(database, tmp_path, "SELECT a.id, b.id FROM patient a, patient b"))


def test_a_snapshot_outlasts_new_rows_and_is_never_replaced_by_them(database, tmp_path):
    database.execute("CREATE TABLE growing AS SELECT * FROM patient")
    query, file = "SELECT * FROM growing ORDER BY id", tmp_path / SNAPSHOT_FILE
    first = take(database, tmp_path, query)
    assert first.digest == sha256(file.read_bytes()).hexdigest()

    file.write_bytes(b"damaged")
    assert take(database, tmp_path, query, first.digest) == first

    database.execute("INSERT INTO growing VALUES (4, 'four')")
    assert take(database, tmp_path, query) == first
    assert take(database, tmp_path, query, first.digest) == first

    file.unlink()
    assert fail(database, tmp_path, query, digest=first.digest).fault == Fault.ROWS_CHANGED


def run_program(url, folder, password):
    orders = folder / "orders.json"
    orders.write_text(Orders(url=url, query=PATIENTS, limits=QueryLimits()).model_dump_json())
    files = f"--orders={orders}", f"--folder={folder}", f"--report={folder}/report"
    command = [sys.executable, "-m", "fedjob.databases", f"--orders-digest={sha256(orders.read_bytes()).hexdigest()}"]
    environment = {**os.environ, PASSWORD_VARIABLE: password}
    return subprocess.run([*command, *files], env=environment, capture_output=True, text=True, check=False)


@pytest.mark.integration
def test_the_sites_program_reads_a_password_as_an_editor_saves_it(database, tmp_path):
    password = "" if database.kind == "sqlite" else f"\ufeff{PASSWORD}\r\n"
    done = run_program(database.url(has_password=False), tmp_path, password)
    assert done.returncode == 0, done.stderr
    assert read_receipt((tmp_path / "report").read_text()).rows == 3


def test_a_database_that_cannot_be_used_is_no_fault_of_the_query(database, tmp_path):
    missing = database.url().replace("omop", "missing")
    for url, password in [(missing, None), *([] if database.kind == "sqlite" else [(database.url(), "wrong-word")])]:
        with pytest.raises(SnapshotError) as caught:
            provide_snapshot(Orders(url=url, query=PATIENTS, limits=QueryLimits()), tmp_path, password=password)
        assert caught.value.fault == Fault.UNAVAILABLE
        assert "word" not in str(caught.value).replace("password", "")
    assert not (database.folder / "missing.db").exists()


@pytest.mark.parametrize("database", SERVERS, indirect=True)
def test_a_server_that_stops_during_a_query_leaves_no_partial_snapshot(database, tmp_path):
    orders = Orders(url=database.url(), query=ENDLESS_ROWS, limits=QueryLimits())
    kill = {
        "postgresql": "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'reader'",
        "mariadb": "KILL USER reader",
    }
    with pytest.raises(SnapshotError) as caught:
        provide_snapshot(orders, tmp_path, on_progress=lambda _: database.execute(kill[database.kind]))
    assert caught.value.fault == Fault.UNAVAILABLE
    assert [path.name for path in tmp_path.iterdir()] == [".lock"]


@pytest.mark.parametrize("database", SERVERS, indirect=True)
def test_a_site_refuses_a_superuser(database, tmp_path):
    orders = Orders(url=database.owner_url, query=PATIENTS, limits=QueryLimits())
    with pytest.raises(SnapshotError, match="use an account that only has SELECT"):
        provide_snapshot(orders, tmp_path)
    assert provide_snapshot(orders, tmp_path, checks_account=False).rows == 3


def test_an_account_of_sql_server_may_only_read():
    reading = ["CONNECT SQL", "VIEW ANY DATABASE", "SELECT"]
    assert sqlserver.explain_rights(reading) == ""
    assert "has UPDATE, and" in sqlserver.explain_rights([*reading, "UPDATE"])


@pytest.mark.parametrize(
    "url",
    [
        "postgresql://a:se@cret@host/db",
        "postgresql://a:se@/cret@host/db",
        "postgresql://a:secret@host:x/db",
        "ora://a:secret@h",
    ],
)
def test_the_error_of_a_url_does_not_quote_its_password(url):
    with pytest.raises(ConfigError) as caught:
        parse_url(url)
    assert "cret" not in str(caught.value)
