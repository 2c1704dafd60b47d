"""Queries in job files, in local runs and on mock databases."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pandas as pd
import pytest

from fedjob.cli.data.databases import create_mock_database, draft_package, read_tables
from fedjob.cluster.control import manifest
from fedjob.jobfile import JobFileError, load
from harness import databases
from harness.databases import EXAMPLE, PASSWORD

QUERY = "SELECT 'Süd' AS ward\nFROM patient\n"
JOB = """
apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: cohort}
spec:
  workflow: {rounds: 1}
  trainer: {command: [python, train.py]}
  sites: [{name: north, data: omop, query: cohort.sql}]
"""


def load_query(folder, content):
    (folder / "job.yaml").write_text(JOB)
    (folder / "cohort.sql").write_bytes(content)
    return load(folder / "job.yaml").spec.sites[0].query


@pytest.mark.parametrize("saved", [QUERY, f"\ufeff{QUERY}", QUERY.replace("\n", "\r\n"), QUERY.rstrip()])
def test_a_querys_file_has_one_text_however_it_is_saved(tmp_path, saved):
    assert load_query(tmp_path, saved.encode()) == QUERY


@pytest.mark.parametrize(
    ("content", "words"),
    [(QUERY.encode("utf-16"), "save the file as UTF-8"), (QUERY.encode("cp1252"), "as UTF-8"), (b" \n", "is empty")],
)
def test_an_unreadable_query_names_the_cause(tmp_path, content, words):
    with pytest.raises(JobFileError, match=words):
        load_query(tmp_path, content)


def test_only_the_querys_own_file_counts_as_sent(tmp_path):
    load_query(tmp_path, QUERY.encode())
    (tmp_path / "train.py").write_text("import fedjob")
    (tmp_path / "features.sql").write_text("SELECT 1")
    [line] = manifest.omissions(manifest.with_code(load(tmp_path / "job.yaml"), tmp_path / "job.yaml", (), ()))
    assert "not sent: features.sql;" in line


def run(*words, code=0):
    command = [sys.executable, "-m", "fedjob.cli.main", "run", "study/job.yaml", *words]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


@pytest.fixture
def study(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return Path(shutil.copytree(EXAMPLE, "study"))


@pytest.mark.nightly
def test_a_resumed_study_reads_the_rows_of_its_first_step_and_then_deletes_them(study):
    with databases.running("postgresql") as north, databases.running("sqlite") as south:
        for seed, database in enumerate((north, south), 1):
            database.invent_patients(seed)
        data = f"--data=omop-north={north.url()}", f"--data=omop-south={south.url()}"
        (study / "regress.py").write_text("raise SystemExit(3)")
        printed = run(*data, code=1)
        north.execute("DELETE FROM death")
        shutil.copy(EXAMPLE / "regress.py", study)
        printed += run(*data, "--resume")

    assert "1,184 patients, 316 events, 2 sites." in printed
    [estimates] = Path("runs").glob("*/diabetes-mortality-*/tables.csv")
    assert pd.read_csv(estimates)["coefficient"].iloc[-1] == pytest.approx(0.3729, abs=1e-4)
    assert not list(Path("runs").rglob("*.parquet"))
    stored = "".join(path.read_text(errors="replace") for path in Path("runs").rglob("*") if path.is_file())
    assert PASSWORD[:3] not in printed
    assert north.url() not in stored


@pytest.mark.integration
def test_a_mock_of_the_published_tables_finds_a_wrong_column(study):
    with databases.running("sqlite") as database:
        database.invent_patients(0)
        package, count = draft_package(database.url())
    assert count == 4
    create_mock_database("sqlite:///mock.db", read_tables(json.loads(package)), rows=20, seed=0, missing_rate=0.1)
    query = study / "cohort.sql"
    query.write_text(query.read_text().replace("year_of_birth", "birth_year"))
    printed = run("--data=omop-north=sqlite:///mock.db", "--data=omop-south=sqlite:///mock.db", code=2)
    assert "no such column: p.birth_year" in printed
