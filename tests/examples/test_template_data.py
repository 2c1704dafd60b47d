"""The data of the templates: real or synthetic for the whole job, divided between simulated sites, and encoded."""

from __future__ import annotations

import json
import os
import runpy
from pathlib import Path
from unittest.mock import patch

import numpy as np
import pytest
import yaml
from typer.testing import CliRunner

from fedjob.api import config
from fedjob.cli.commands import app
from fedjob.cli.new.create import create
from fedjob.cluster.errors import JobRejected
from fedjob.errors import ConfigError
from fedjob.jobfile import load
from fedjob.local import processes
from fedjob.local.run import Run
from harness.job_source import parsed
from harness.templates import COMMON

SYNTHETIC = [{"name": "TEMPLATE_DATA", "value": "synthetic"}]
COLUMNS = {
    "id": [f"P{row}" for row in range(60)],
    "income": [1000 * row for row in range(60)],
    "bmi": ["NA", "20,5", *(f"{21 + row % 9},5" for row in range(58))],
    "smoking": ["never", "current", ""] * 20,
    "label": ["ill", "well"] * 30,
}


@pytest.fixture(autouse=True)
def _here(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(COMMON)


def write_table(columns: dict[str, list]) -> None:
    rows = [columns, *zip(*columns.values(), strict=True)]
    Path("data.csv").write_text("".join(";".join(map(str, row)) + "\r\n" for row in rows), "utf-8-sig")


def create_with_schema(columns: dict[str, list]) -> None:
    create("mine", "sklearn")
    write_table(columns)
    Path("mine/schema.json").write_text(CliRunner().invoke(app, ["data", "schema", "data.csv"]).stdout)


def read_table() -> tuple:
    return runpy.run_path("mine/data.py")["read"](Path("data.csv"))


def write_job(sites: list[dict], env: list[dict]) -> Path:
    path = Path("mine/job.yaml")
    job = yaml.safe_load(path.read_text())
    job["spec"]["sites"] = sites
    job["spec"]["trainer"]["env"] = env
    path.write_text(yaml.safe_dump(job))
    return path


def call_at_sites(function, sites: list[dict], env: list[dict], **data: str) -> list:
    """Return what a function gives in the environment of each site of a local run."""
    paths = {name: Path(path) for name, path in data.items()}
    run = Run(load(write_job(sites, env)), Path("runs/mine").resolve(), Path("mine").resolve(), paths)
    found = []
    with processes.prepared(run, resume=False):
        for site in sites:
            with patch.dict(os.environ, run.processes[site["name"]].environment, clear=True):
                found.append(function())
    return found


def load_data() -> tuple:
    return runpy.run_path("mine/data.py")["load"]()


def list_incomes() -> list[int]:
    return sorted(round((value + 2) * 15) for x, _ in load_data() for value in x[:, 0])


@pytest.mark.integration
@pytest.mark.parametrize("env", [[], SYNTHETIC, [{"name": "ALPHA", "value": "0.1"}]])
def test_only_sites_with_the_same_path_divide_a_table(env, caplog):
    create_with_schema(COLUMNS)
    Path("link.csv").symlink_to("data.csv")
    Path("copy.csv").write_bytes(Path("data.csv").read_bytes())
    sites = [{"name": name, "data": name} for name in "cba"]
    c, b, a = call_at_sites(list_incomes, sites, env, a="data.csv", b="copy.csv", c="link.csv")
    assert sorted(a + c) == b == list(range(60))
    assert "c, a share" in caplog.text
    assert ("--data overrides" in caplog.text) == (env == SYNTHETIC)


@pytest.mark.integration
def test_sites_with_different_encodings_read_the_same_categories():
    create_with_schema(COLUMNS | {"city": ["Łódź", "Gdańsk", "Kraków"] * 20})
    Path("windows.csv").write_text(Path("data.csv").read_text("utf-8-sig"), "cp1250")
    sites = [{"name": "a", "data": "a"}, {"name": "b", "data": "b"}]
    with pytest.raises(ValueError, match=r"windows.csv: line 2 is not text in UTF-8; .* with DATA_ENCODING"):
        call_at_sites(load_data, sites, [], a="data.csv", b="windows.csv")

    sites[1]["env"] = [{"name": "DATA_ENCODING", "value": "cp1250"}]
    a, b = call_at_sites(load_data, sites, [], a="data.csv", b="windows.csv")
    np.testing.assert_equal(a, b)


def test_real_sites_keep_all_rows_of_data_with_the_same_name():
    def as_on_a_cluster():
        del os.environ[config.DATA_SITES_VARIABLE]
        return list_incomes()

    create_with_schema(COLUMNS)
    sites = [{"name": name, "data": "cohort"} for name in "ab"]
    assert call_at_sites(as_on_a_cluster, sites, [], cohort=".") == [list(range(60))] * 2


def test_the_rows_of_a_person_stay_at_one_site_and_on_one_side():
    create_with_schema({**COLUMNS, "patient": [row // 3 for row in range(60)]})
    script = Path("mine/data.py")
    script.write_text(script.read_text().replace("PERSON = None", 'PERSON = "patient"'))
    found = call_at_sites(load_data, [{"name": name, "data": "cohort"} for name in "ab"], [], cohort=".")
    parts = [{round((value + 2) * 15) // 3 for value in x[:, 0]} for site in found for x, _ in site]
    assert sorted(patient for part in parts for patient in part) == list(range(20))


@pytest.mark.integration
@pytest.mark.parametrize("template", [pytest.param("huggingface", marks=pytest.mark.nightly), "statistics"])
def test_other_templates_divide_their_tables(template):
    def list_texts():
        if template == "statistics":
            return runpy.run_path("mine/describe.py")["read"]("data.csv")["prompt"].tolist()
        return [each["prompt"][0]["content"] for part in runpy.run_path("mine/data.py")["load"]("sft") for each in part]

    create("mine", template)
    write_table({"prompt": COLUMNS["id"], "completion": ["negative", "positive"] * 30})
    a, b = call_at_sites(list_texts, [{"name": name, "data": "texts"} for name in "ab"], [], texts=".")
    assert sorted(a + b) == sorted(COLUMNS["id"])


def test_synthetic_data_is_announced_and_only_the_job_can_ask_for_it(caplog, monkeypatch):
    create("mine", "sklearn")
    found = call_at_sites(load_data, [{"name": "a"}, {"name": "b"}], SYNTHETIC)
    assert sum(len(y) for site in found for _, y in site) == 10_000
    assert "synthetic at all sites" in caplog.text
    monkeypatch.setenv("TEMPLATE_DATA", "synthetic")
    with pytest.raises(ValueError, match="this site has no data"):
        call_at_sites(load_data, [{"name": "a"}, {"name": "b"}], [])


@pytest.mark.parametrize(
    ("other", "env", "message"),
    [({}, SYNTHETIC, "no data for b"), ({"env": SYNTHETIC}, [], r"sites\[1\].env: .* is for all sites")],
)
def test_a_mix_of_real_and_synthetic_sites_is_neither_run_nor_submitted(other, env, message):
    create("mine", "sklearn")
    with pytest.raises(ConfigError, match=message):
        call_at_sites(load_data, [{"name": "a", "data": "cohort"}, {"name": "b", **other}], env, cohort=".")
    with pytest.raises(JobRejected, match=message):
        parsed(Path("mine/job.yaml"), [])


def test_data_beside_the_setting_is_refused_for_a_cluster_and_at_its_sites(monkeypatch):
    create("mine", "sklearn")
    with pytest.raises(JobRejected, match="remove the variable"):
        parsed(write_job([{"name": "a", "data": "cohort"}], SYNTHETIC), [])
    monkeypatch.setenv("TEMPLATE_DATA", "synthetic")
    monkeypatch.setenv("FEDJOB_DATA", ".")
    with pytest.raises(ValueError, match="remove TEMPLATE_DATA"):
        load_data()


def test_a_site_encodes_a_row_alike_whichever_other_rows_it_has():
    create_with_schema(COLUMNS)
    x, y, _ = read_table()
    features = ["income", "bmi", "bmi is missing", "smoking=current", "smoking=never"]
    assert runpy.run_path("mine/data.py")["FEATURES"] == features
    expected = [[-2, 0, 1, 0, 1], [-2 + 1 / 15, -1.8, 0, 1, 0], [-2 + 2 / 15, -1.4, 0, 0, 0]]
    np.testing.assert_allclose(x[:3], expected, rtol=1e-6)
    assert y.tolist() == [0, 1] * 30

    write_table({name: values[1::6] for name, values in reversed(COLUMNS.items())})  # one class and one category
    x_other, y_other, _ = read_table()
    np.testing.assert_array_equal(x_other, x[1::6])
    assert y_other.tolist() == [1] * 10


@pytest.mark.parametrize(
    ("columns", "message"),
    [
        ({"name": COLUMNS["id"]}, '"name" is not a number; delete the field'),
        ({"visit": ["2024-01-31"] * 60}, '"visit" is not a number'),
        ({"number": range(60, 0, -1)}, '"number" only numbers the rows'),
        ({"label": ["ill", "well", ""] * 20}, '"label" has missing values'),
        ({"label": COLUMNS["income"]}, 'list the classes of "label"'),
    ],
)
def test_an_unusable_column_is_named(columns, message):
    create_with_schema(COLUMNS | columns)
    with pytest.raises(ValueError, match=message):
        read_table()


def test_an_incomplete_schema_is_explained():
    create_with_schema(COLUMNS)
    schema = Path("mine/schema.json")
    income = {"name": "income", "type": "number"}
    label = json.loads(schema.read_text())["fields"][-1]
    for fields, message in (([income, label], '"income" needs scaling'), ([income], "check LABEL")):
        schema.write_text(json.dumps({"fields": fields}))
        with pytest.raises(ValueError, match=message):
            read_table()
    schema.unlink()
    with pytest.raises(ValueError, match="create it with `fedjob data schema"):
        read_table()


def test_each_site_starts_with_its_gpu(monkeypatch):
    create("mine", "jax")
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "4,6")
    monkeypatch.delenv("XLA_PYTHON_CLIENT_PREALLOCATE", raising=False)
    found = call_at_sites(os.environ.copy, [{"name": name} for name in "abc"], SYNTHETIC)
    assert [each["CUDA_VISIBLE_DEVICES"] for each in found] == ["4", "6", "4"]
    assert {each["XLA_PYTHON_CLIENT_PREALLOCATE"] for each in found} == {"false"}
