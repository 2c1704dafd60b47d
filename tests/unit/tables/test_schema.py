"""`read_table(schema=…)`: the same columns and codes at every site, and errors that may reach the server."""

import json
import re

import frictionless
import numpy as np
import pandas as pd
import pytest
import yaml

from fedjob.tabular import table_files
from fedjob.tabular.tables import validation
from fedjob.tabular.tables.options import Options

SCHEMA = {
    "fields": [
        {"name": "id", "type": "string", "constraints": {"pattern": "P[0-9]+", "maxLength": 5}},
        {"name": "chol", "type": "number", "constraints": {"minimum": 80, "maximum": 700}},
        {"name": "smoking", "type": "string", "constraints": {"enum": ["never", "former", "current"]}},
        {"name": "seen", "type": "date", "format": "%d.%m.%Y", "constraints": {"minimum": "01.01.2020"}},
        {"name": "treated", "type": "boolean", "trueValues": ["yes"], "falseValues": ["no"]},
        {"name": "ill", "type": "integer", "constraints": {"required": True, "enum": [0, 1]}},
    ],
    "missingValues": ["", "unknown"],
    "primaryKey": ["id"],
}
CLEAN = (
    "id,chol,smoking,seen,treated,ill\n"
    "P1,233.5,current,31.01.2024,yes,0\n"
    "P2,unknown,never,01.02.2024,no,1\n"
    "P3,180,,,,1\n"
)
FAULTS = {  # the change of the file, and the column and the rule that it violates
    "mmol/L for mg/dL": ("233.5", "6.04", "chol", "minimum"),
    "-999": ("233.5", "-999", "chol", "minimum"),
    "labels 1 and 2": ("no,1", "no,2", "ill", "enum"),
    "duplicate": ("P3", "P1", "id", "primaryKey"),
    "no key": ("P3", "", "id", "primaryKey"),
    "above": ("180", "7777", "chol", "maximum"),
    "text": ("180", "<7777", "chol", "type"),
    "fraction": ("no,1", "no,0.5", "ill", "type"),
    "no label": ("no,1", "no,", "ill", "required"),
    "category": ("never", "Secret", "smoking", "enum"),
    "other date format": ("31.01.2024", "01/31/2024", "seen", "type"),
    "today": ("31.01.2024", "today", "seen", "type"),
    "early": ("31.01.2024", "31.01.1977", "seen", "minimum"),
    "truth": ("yes", "Secret", "treated", "type"),
    "pattern": ("P3", "7777", "id", "pattern"),
    "length": ("P3", "P777777", "id", "maxLength"),
}


def one_field(**field):
    return {"fields": [{"name": "x", **field}]}


def test_the_schema_sets_the_columns_and_their_types(read):
    found = read(CLEAN, schema=SCHEMA)
    expected = {
        "id": ["P1", "P2", "P3"],
        "chol": [233.5, np.nan, 180],
        "smoking": pd.Categorical(["current", "never", None], ["never", "former", "current"]),
        "seen": pd.to_datetime(["2024-01-31", "2024-02-01", None]).as_unit("us"),
        "treated": [1, 0, np.nan],
        "ill": [0.0, 1.0, 1.0],
    }
    pd.testing.assert_frame_equal(found, pd.DataFrame(expected))
    assert list(read(CLEAN, ["ill", "chol"], schema=SCHEMA)) == ["ill", "chol"]


def test_sites_get_the_same_columns_and_codes(read):
    other = "Name;ILL;Treated;seen;SMOKING;chol;id\nX;1;NA;NA;former;199,5;P9\nY;0;YES;NA;NA;NA;P8\n"
    first, second = read(CLEAN, schema=SCHEMA), read(other, schema=SCHEMA)
    pd.testing.assert_series_equal(first.dtypes, second.dtypes)
    assert (first.smoking.cat.codes.tolist(), second.smoking.cat.codes.tolist()) == ([2, 0, -1], [1, -1])
    assert list(pd.get_dummies(first.smoking)) == list(pd.get_dummies(second.smoking))


def test_categories_of_version_2_have_the_order_of_the_schema(read):
    categories = [{"value": 3, "label": "severe"}, {"value": 1, "label": "mild"}, {"value": 2, "label": "moderate"}]
    found = read("x\n1\n3.0\n", schema=one_field(type="integer", categories=categories, categoriesOrdered=True)).x
    assert (found.tolist(), found.cat.codes.tolist(), found.cat.ordered) == ([1, 3], [1, 0], True)


def test_a_declared_word_is_a_value(read):
    assert read("x\nNA\nU\u0308\n", schema=one_field(categories=["Ü", "NA"])).x.cat.codes.tolist() == [1, 0]
    assert read("x\nNA\n", schema=one_field(missingValues=[""])).x[0] == "NA"
    assert read("x\nNA\n", schema=one_field()).x.isna().all()


def test_a_fields_markers_replace_those_of_the_schema(read):
    fields = [{"name": "x", "type": "number", "missingValues": ["0"]}, {"name": "y", "type": "number"}]
    found = read("x,y\n0.0,0\n-9,-9.0\n", schema={"fields": fields, "missingValues": ["-9"]})
    assert found.fillna(77).to_dict("list") == {"x": [77, -9], "y": [0, 77]}


def test_the_schemas_decimal_mark_settles_only_what_the_file_leaves_open(read):
    schema = one_field(type="number", decimalChar=",")
    assert read("x;y\n1.200;1\n", schema=schema).x[0] == 1200
    assert read("x;y\n1.2;1\n", schema=schema).x[0] == 1.2


@pytest.mark.parametrize("fault", FAULTS)
def test_an_error_names_only_the_column_and_the_rule(read, fault):
    clean, wrong, column, rule = FAULTS[fault]
    with pytest.raises(ValueError, match=f'^own.csv: column "{column}" violates {rule} ') as error:
        read(CLEAN.replace(clean, wrong), schema=SCHEMA)
    assert not re.search("(?i)secret|77|999|6.04|line|P1", str(error.value))
    # Neither the place nor the number of the rows changes it.
    moved = CLEAN.replace(clean, wrong).replace("\nP1", "\n\nP7,90,,,,0\nP1", 1)
    with pytest.raises(ValueError, match=f"^{re.escape(str(error.value))}$"):
        read(moved, schema=SCHEMA)


def test_every_absent_column_is_named_and_no_name_of_the_file(read):
    with pytest.raises(ValueError, match=r'^own.csv: no column "chol"; no column "ill"; for details'):
        read(CLEAN.replace("chol", "chol2").replace("ill", "sick"), schema=SCHEMA)


@pytest.mark.sample(3)
@pytest.mark.parametrize("seed", range(8))
def test_violations_are_those_of_the_reference_validator(tmp_path, seed):
    random = np.random.default_rng(seed)
    choices = {
        "id": [f"P{number}" for number in range(200)] + ["Q1", "P123456"],
        "chol": ["80", "700", "79.9", "700.1", "1e2", "", "unknown", "high"],
        "smoking": ["never", "former", "current", "Never", "", "unknown"],
        "seen": ["01.01.2020", "31.12.2019", "30.02.2024", "2024-01-01", ""],
        "treated": ["yes", "no", "maybe", ""],
        "ill": ["0", "1", "2", "0.5", ""],
    }
    rows = pd.DataFrame({name: random.choice(cells, 40) for name, cells in choices.items()})
    rows.to_csv(path := tmp_path / "rows.csv", index=False)
    reference = frictionless.Resource(
        "rows.csv", basepath=str(tmp_path), schema=frictionless.Schema.from_descriptor(SCHEMA)
    )
    expected = {(line, name or "key") for line, name in reference.validate().flatten(["rowNumber", "fieldName"])}

    with path.open("rb") as file:
        checked = validation.check(file, table_files.load_schema(SCHEMA), Options())
    found = set()
    for violation in checked.violations:
        if violation.problem == "not unique":  # the reference leaves out the first row of each key
            repeats = violation.rows[rows.id[violation.rows].duplicated()]
            found |= {(line, "key") for line in checked.table.lines[repeats]}
        else:
            found |= {(line, violation.columns[0]) for line in checked.table.lines[violation.rows]}
    assert found == expected
    assert len(found) > 40


def test_a_composite_key_repeats_only_as_a_whole(read):
    schema = {"fields": [{"name": "id"}, {"name": "visit", "type": "integer"}], "uniqueKeys": [["id", "visit"]]}
    assert len(read("id,visit\na,1\na,2\nb,1\nb,\nb,\n", schema=schema)) == 5
    with pytest.raises(ValueError, match=r'key "id" \+ "visit" violates uniqueKeys'):
        read("id,visit\na,1\na,1.0\n", schema=schema)


@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("s.json", json.dumps(SCHEMA).encode("utf-8-sig")),
        ("s.json", json.dumps(SCHEMA).encode("utf-16")),  # as PowerShell redirects
        ("s.yaml", yaml.safe_dump(SCHEMA | {"title": "Study", "$schema": "v2"}).encode()),
    ],
    ids=["BOM", "UTF-16", "YAML"],
)
def test_a_schema_file_is_read_as_people_save_it(read, tmp_path, name, content):
    (tmp_path / name).write_bytes(content)
    pd.testing.assert_frame_equal(read(CLEAN, schema=tmp_path / name), read(CLEAN, schema=SCHEMA))


@pytest.mark.parametrize(
    ("schema", "message"),
    [
        ({"resources": []}, "not a Table Schema"),
        (one_field(type="float"), 'field "x": type: Input should be'),
        (one_field(type="number", minimum=0), '"minimum" belongs in the "constraints"'),
        (one_field(constraint={}), 'did you mean "constraints"'),
        (one_field(constraints={"min": 0}), "constraints.min: not supported"),
        (one_field(constraints={"minimum": 0}), '"minimum" does not apply to the type string'),
        (one_field(type="number", constraints={"minimum": 2, "maximum": 1}), "minimum is above the maximum"),
        (one_field(constraints={"enum": [True, False]}), "put it in quotation marks"),
        (one_field(constraints={"pattern": "("}), '"pattern"'),
        (one_field(type="date", format="any"), 'the format "any" is not supported'),
        (one_field(type="datetime", format="%Y-%m-%d %H:%m"), "unknown or repeated directive"),
        (one_field(Type="number"), 'did you mean "type"'),
        (one_field(type="number", bareNumber=False), "bareNumber"),
        (one_field() | {"primarykey": "x"}, 'did you mean "primaryKey"'),
        (one_field() | {"primaryKey": "y"}, 'names "y", which is not a field'),
        (one_field() | {"foreignKeys": [{}]}, '"foreignKeys" is not supported'),
        ({"fields": [{"name": "x"}] * 2}, 'two fields are named "x"'),
    ],
)
def test_a_rule_that_would_have_no_effect_is_an_error(read, schema, message):
    with pytest.raises(ValueError, match=f"^schema: .*{re.escape(message)}"):
        read("x\n1\n", schema=schema)
