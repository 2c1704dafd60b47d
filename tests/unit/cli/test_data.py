"""`fedjob data check` and `fedjob data schema`."""

import json
import re
from pathlib import Path

import frictionless
import numpy as np
import pandas as pd
import pytest
from typer.testing import CliRunner

from fedjob.cli.commands import app


def run(*arguments):
    return CliRunner().invoke(app, ["data", *arguments], catch_exceptions=False)


@pytest.fixture
def patients(tmp_path, monkeypatch):
    """Write train.csv, test.csv and the draft of their schema. Return the training rows."""
    monkeypatch.chdir(tmp_path)
    random = np.random.default_rng(0)
    rows = pd.DataFrame({"id": np.arange(200), "chol": random.uniform(126, 564, 200).round(1)})
    rows = rows.assign(zip="01067", ward=random.choice(["north", "süd"], 200), seen="2024-01-31", ill=rows.id % 2)
    rows[:150].to_csv("train.csv", index=False)
    rows[150:].to_csv("test.csv", index=False)
    Path("schema.json").write_text(run("schema", "train.csv").stdout, encoding="utf-8")
    return rows[:150].copy()


@pytest.mark.integration
def test_a_draft_is_a_valid_schema_that_shows_no_patients_value(patients):
    drafted = json.loads(Path("schema.json").read_bytes())
    assert [(field["type"], *list(field["constraints"].values())[1:]) for field in drafted["fields"]] == [
        ("string",),
        ("number", 100, 600),
        ("string", ["01067"]),
        ("string", ["north", "süd"]),
        ("date",),
        ("integer", [0, 1]),
    ]
    assert drafted["primaryKey"] == ["id"]
    assert frictionless.validate("train.csv", schema="schema.json").valid

    patients.assign(ward=["rare", *patients.ward[1:]], chol=[-999, *patients.chol[1:]]).to_csv("train.csv", index=False)
    Path("schema.json").write_text(drafted := run("schema", "train.csv", "--missing=-999").stdout, encoding="utf-8")
    assert "rare" not in drafted
    assert '"minimum": 100' in drafted
    assert run("check", "schema.json", "train.csv").exit_code == 0


def test_clean_files_raise_no_alarm(patients):
    done = run("check", "schema.json", "train.csv", "test.csv")
    assert (done.exit_code, done.output.splitlines()) == (
        0,
        [
            "train.csv: 150 rows, no violations",
            "test.csv: 50 rows, no violations",
            'train.csv and test.csv: no value of column "id" is in both files',
        ],
    )


def test_every_planted_fault_is_listed_with_its_lines(patients):
    patients.loc[[0, 1, 2, 7], "chol"] = -999
    patients.loc[9, "chol"] = 5.2
    patients.loc[[3, 148], "ill"] = 2
    patients.loc[[20, 30, 40], "id"] = [5, 160, 199]
    patients.loc[50, "ward"] = "\x1b[2J"
    patients.drop(columns="seen").to_csv("train.csv", index=False)
    done = run("check", "schema.json", "train.csv", "test.csv")
    assert done.exit_code == 1
    assert done.output.splitlines() == [
        "train.csv: 150 rows, 5 violations",
        '  no column "seen" among the 5 that the header names',
        '  column "chol", minimum: 5 of 150 values are below the minimum 100',
        '    "-999.0": lines 2-4, 9',
        '    "5.2": line 11',
        '  column "ward", enum: 1 of 150 values is not one of "north", "süd"',
        '    "\\x1b[2J": line 52',
        '  column "ill", enum: 2 of 150 values are not one of 0, 1',
        '    "2": lines 5, 150',
        '  column "id", primaryKey: 2 of 150 values are not unique',
        '    "5": lines 7, 22',
        "test.csv: 50 rows, no violations",
        'train.csv and test.csv: 2 values of column "id" are in both files',
        '    "160": train.csv line 32, test.csv line 12',
        '    "199": train.csv line 42, test.csv line 51',
    ]


def test_json_has_every_row(patients):
    patients.assign(ill=patients.ill + 1, id=[150, *patients.id[1:]]).to_csv("train.csv", index=False)
    done = run("check", "schema.json", "train.csv", "test.csv", "-o", "json")
    found = json.loads(done.stdout)
    [labels] = found["files"][0]["violations"]
    assert (done.exit_code, labels["rule"], labels["lines"]) == (1, "enum", list(range(3, 152, 2)))
    assert found["sharedKeys"] == [
        {"files": ["train.csv", "test.csv"], "columns": ["id"], "lines": [[2], [2]], "values": [["150"]]}
    ]


def test_long_lists_are_cut_unless_all_is_asked_for(patients):
    patients.assign(chol=patients.chol / 38.67).to_csv("train.csv", index=False)
    *_, listed, rest = run("check", "schema.json", "train.csv").output.splitlines()
    assert re.fullmatch(r'    "3\.\d+" to "14\.\d+": lines 2-101', listed)
    assert "and 50 more; --all" in rest
    assert "line 151" in run("check", "schema.json", "train.csv", "--all").output


def test_a_key_other_than_the_schemas_is_compared_across_formats(patients):
    patients[:1].assign(id=777).to_parquet("test.parquet")
    assert run("check", "schema.json", "train.csv", "test.parquet").exit_code == 0
    done = run("check", "schema.json", "train.csv", "test.parquet", "--key", "chol")
    assert done.exit_code == 1
    assert "train.csv line 2, test.parquet row 1" in done.output


@pytest.mark.usefixtures("patients")
def test_a_key_must_be_a_field_of_the_schema():
    done = run("check", "schema.json", "train.csv", "--key", "bed")
    assert done.exit_code == 2
    assert "--key bed" in done.output


def test_an_id_that_pandas_wrote_as_a_float_is_found_in_both_files(patients):
    patients[:1].astype({"id": float}).to_csv("test.csv", index=False)
    assert '"0.0": train.csv line 2, test.csv line 2' in run("check", "schema.json", "train.csv", "test.csv").output


def test_without_a_key_identical_rows_are_counted(patients):
    Path("schema.json").write_text('{"fields": [{"name": "chol", "type": "number"}]}', encoding="utf-8")
    patients[:3].to_csv("test.csv", index=False)
    assert "3 identical rows; to find shared records" in run("check", "schema.json", "train.csv", "test.csv").output


def test_an_unreadable_file_names_the_option_and_the_others_are_checked(patients):
    patients.assign(chol="200.125").to_csv("train.csv", index=False, sep=";")
    done = run("check", "schema.json", "train.csv", "absent.csv", "test.csv")
    assert (done.exit_code, done.stdout) == (2, "test.csv: 50 rows, no violations\n")
    assert 'pass --decimal "." or --decimal ","\nabsent.csv: No such file' in done.stderr
    assert run("check", "schema.json", "train.csv", "--decimal", ".").exit_code == 0
    done = run("check", "train.csv", "schema.json")
    assert (done.exit_code, done.stderr) == (2, "train.csv: line 1, column 1: not valid JSON: Expecting value\n")


@pytest.fixture
def two_encodings(tmp_path, monkeypatch):
    """Write the same patients in UTF-8 and in Windows-1250, and a schema with their key."""
    monkeypatch.chdir(tmp_path)
    text = "id,city\n" + "".join(f"Ż-{number},Łódź\n" for number in range(18))
    Path("utf8.csv").write_text(text, "utf-8")
    Path("windows.csv").write_text(text, "cp1250")
    Path("key.json").write_text(json.dumps({"fields": [{"name": "id", "type": "string"}], "primaryKey": ["id"]}))


@pytest.mark.usefixtures("two_encodings")
def test_shared_patients_are_found_across_encodings():
    check = ["check", "key.json", "utf8.csv", "windows.csv"]
    done = run(*check)
    assert done.exit_code == 2
    assert re.search("windows.csv: line 2 is not text in UTF-8; .* with --encoding windows.csv=NAME", done.output)

    for encodings in (["./windows.csv=cp1250"], ["utf8.csv=utf-8", "cp1250"]):
        done = run(*check, *(f"--encoding={each}" for each in encodings))
        assert done.exit_code == 1
        assert '18 values of column "id" are in both files' in done.output


@pytest.mark.usefixtures("two_encodings")
def test_a_draft_needs_the_encoding_of_its_file():
    done = run("schema", "windows.csv")
    assert done.exit_code == 2
    assert done.output.endswith("with --encoding\n")
    drafted = json.loads(run("schema", "windows.csv", "--encoding", "cp1250").stdout)
    assert drafted["fields"][1]["constraints"]["enum"] == ["Łódź"]


@pytest.mark.usefixtures("two_encodings")
@pytest.mark.parametrize(
    ("encodings", "message"),
    [
        (["polish"], "encoding is 'polish', expected a name"),
        (["other.csv=cp1250"], "other.csv is not among the files to check"),
        (["utf-8", "cp1250"], "write --encoding FILE=NAME for each file"),
    ],
)
def test_a_wrong_encoding_option_gets_one_error(encodings, message):
    done = run("check", "key.json", "utf8.csv", "windows.csv", *(f"--encoding={each}" for each in encodings))
    assert done.exit_code == 2
    [line] = done.output.splitlines()
    assert message in line
