"""Mock rows are valid for fedjob's own check and for the reference validator."""

import io
import json
from pathlib import Path

import pandas as pd
import pytest
from typer.testing import CliRunner

from fedjob.cli.data.commands import app
from fedjob.tabular.tables.mock import draw_table
from fedjob.tabular.tables.schema import build_schema

EXAMPLES = sorted((Path(__file__).parents[3] / "examples").glob("*/*schema.json"))


def field(name, kind, more=None, **constraints):
    return {"name": name, "type": kind, "constraints": constraints, **(more or {})}


EVERY_RULE = {
    "fields": [
        field("id", "integer", minimum=1, maximum=60, unique=True),
        field("ward", "string", enum=["a,b", 'the "old" one', "Zürich", "None"]),
        field("bed", "integer", minimum=1, maximum=15),
        field("icd", "string", pattern=r"^[A-TV-Z]\d{2}(\.\d{1,2})?$"),
        field("mail", "string", pattern=r"[^@\s]+@(ab|c)\w*\.org", minLength=12, maxLength=16),
        field("country", "string", pattern="N[AB]", required=True),
        field("note", "string", maxLength=2),
        field("tiny", "number", minimum=1e-9, maximum=2e-9),
        field("fixed", "number", minimum=1.125, maximum=1.125),
        field("debt", "number", maximum=-5),
        field("huge", "integer", minimum=-(2**63), maximum=2**63),
        field("score", "integer", minimum=-10, maximum=-8, required=True),
        field("grade", "integer", enum=[1, 2, 9], maximum=2),
        field("smoker", "boolean", {"trueValues": ["ja"], "falseValues": ["nein"]}),
        field("alive", "boolean"),
        field("born", "date", {"format": "%d.%m.%Y"}, minimum="01.01.1920", maximum="31.12.1960"),
        field("seen", "datetime", maximum="2001-01-01T00:00:00"),
        field("zoned", "datetime", {"format": "%Y-%m-%d %H:%M%z"}),
        field("year", "year"),
        field("größe cm", "any"),
    ],
    "missingValues": ["-9", ""],
    "primaryKey": ["ward", "bed"],
}
SCHEMAS = {
    "every-rule": EVERY_RULE,
    "commas": {"fields": [field("a", "number", {"decimalChar": ","}), field("b", "integer")]},
    "one-column": {"fields": [field("a", "number")]},
    **{f"{path.parent.name}-{path.stem}": json.loads(path.read_text()) for path in EXAMPLES},
}


def draw(*fields, rows=50, seed=0, missing_rate=0.0):
    return pd.read_csv(io.StringIO(draw_table(build_schema({"fields": list(fields)}), rows, seed, missing_rate)))


@pytest.mark.integration
@pytest.mark.sample(3)
@pytest.mark.parametrize("name", SCHEMAS)
def test_both_validators_accept_the_rows(name, tmp_path, monkeypatch):
    frictionless = pytest.importorskip("frictionless")
    monkeypatch.chdir(tmp_path)
    Path("schema.json").write_text(json.dumps(SCHEMAS[name]))
    drawn = CliRunner().invoke(app, ["mock", "schema.json", "--rows=60", "--missing-rate=0.2"])
    assert drawn.exit_code == 0, drawn.output
    Path("rows.csv").write_bytes(drawn.stdout_bytes)

    assert CliRunner().invoke(app, ["check", "schema.json", "rows.csv"]).output == "rows.csv: 60 rows, no violations\n"
    report = frictionless.validate("rows.csv", schema="schema.json", encoding="utf-8")
    assert report.flatten(["message"]) == []


def test_the_seed_alone_decides_a_column():
    key = field("id", "integer", unique=True)
    assert draw(key)["id"].equals(draw(field("new", "date"), key)["id"])
    assert set(draw(key)["id"]).isdisjoint(draw(key, seed=1)["id"])


def test_exclusive_bounds_and_categories_are_covered_exactly():
    table = draw(
        field("a", "integer", exclusiveMinimum=0, exclusiveMaximum=3),
        field("b", "integer", {"categories": [{"value": 4, "label": "mild"}, {"value": 7}]}),
    )
    assert (set(table["a"]), set(table["b"])) == ({1, 2}, {4, 7})


def test_values_are_missing_only_on_request():
    fields = field("a", "number"), field("b", "number", required=True)
    assert draw(*fields).isna().sum().tolist() == [0, 0]
    assert draw(*fields, missing_rate=1).isna().sum().tolist() == [50, 0]


@pytest.mark.parametrize(
    ("impossible", "message"),
    [
        (field("a", "boolean", unique=True), 'column "a" must be unique, but has only 2 values'),
        (field("a", "integer", exclusiveMinimum=1, exclusiveMaximum=2), 'field "a": found no value'),
        (field("a", "string", pattern="abc", maxLength=2), 'field "a": found no value'),
        (field("a", "string", pattern=r"\pL+"), 'field "a": cannot draw text for its "pattern"'),
        (field("a", "string", minLength=10**9), 'field "a": "minLength" is 1000000000'),
        (field("a", "string", enum=["\x1b[2J"]), "has the control character"),
        (field("a", "string", pattern="a^b"), 'a value of column "a" is not of the form'),
    ],
)
def test_impossible_rules_name_their_field(impossible, message):
    with pytest.raises(ValueError, match=message):
        draw(impossible)
