"""The examples heart, credit and fraud: their downloads, users' own files, and the figures of their READMEs."""

from __future__ import annotations

import hashlib
import importlib
import re
import shutil
import subprocess
import sys
import threading
from functools import partial
from http.server import HTTPServer, SimpleHTTPRequestHandler
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
from typer.testing import CliRunner

import fedjob
from fedjob import testing
from fedjob.api import Privacy
from fedjob.cli.commands import app
from fedjob.jobfile.job_series import load_jobs
from harness import regression
from harness.sources import ROOT

REAL = ROOT.parent / "shared" / "data"  # without it, the tests generate tables and leave out the READMEs' figures
LABELS = {"heart": "disease", "credit": "default", "fraud": "fraud"}
MODULES = ("compare", "data", "describe", "model", "prepare", "train")


def publish_credit(prepare, folder, real):
    if real:  # written as below, it has the publisher's bytes
        table = pd.read_csv(REAL / "credit.csv.gz")
    else:
        table = pd.DataFrame(np.random.default_rng(0).integers(9, size=(600, 25)))
        table[24] = table[6] + table[24] / 3 > 6
        table[0], table[1], table[5] = table.index, 10_000 * (1 + table[1]), 20 + table[5]
        table[2], table[3], table[4] = 1 + table[2] % 2, table[3] % 7, table[4] % 4
    header = ["ID", *(f"X{i}" for i in range(1, 24)), "Y"]
    table.astype(int).to_csv(path := folder / "data.csv", index=False, header=header, lineterminator="\r\n")
    if not real:
        prepare.SHA256 = hashlib.sha256(path.read_bytes()).hexdigest()
    return path


def publish_heart(prepare, folder, real):
    if real:
        return shutil.copytree(REAL / "heart", folder, dirs_exist_ok=True, copy_function=shutil.copyfile)
    random = np.random.default_rng(0)
    for site, (name, _) in prepare.FILES.items():
        table = pd.DataFrame(random.integers(2, size=(90, 14)))
        table[[0, 3, 4, 7, 9]] = random.normal([55, 130, 240, 140, 1], [8, 15, 30, 20, 1], (90, 5)).round(1)
        table[2], table[11], table[13] = table[2] + 1, "?", 2 * (table[0] > 55)
        table.loc[: 90 if site == "switzerland" else 4, 4] = 0  # not measured
        table.to_csv(folder / name, index=False, header=False)
        prepare.FILES[site] = name, hashlib.sha256((folder / name).read_bytes()).hexdigest()
    return folder


class Example:
    """A copy of an example in the working directory. tables: the folder of its sites' files."""

    def __init__(self, name, top):
        self.name, self.tables, self.published = name, top / "tables", top / "published"
        self.steps = load_jobs(Path("job.yaml"))
        self.spec = self.steps[-1].spec
        self.prepare = importlib.import_module("prepare")
        self.published.mkdir()

    def publish(self, real):
        """Write the publisher's files, or generated ones with their checksums; return the path for --data."""
        return {"credit": publish_credit, "heart": publish_heart}[self.name](self.prepare, self.published, real)

    def write_small(self):
        """Write a small generated table for each site."""
        if self.name == "fraud":
            self.prepare.PAYMENTS, self.prepare.FRAUD_RATE = dict.fromkeys(self.prepare.PAYMENTS, 500), 0.1
            self.prepare.write(self.tables)
        else:
            self.prepare.write(self.tables, self.publish(real=False))

    def run(self, **options):
        """Run the jobs as processes."""
        return fedjob.run("job.yaml", data={self.spec.sites[0].data: self.tables}, **options)

    def run_in_memory(self, script="train"):
        """Run two rounds of a script's job."""
        main = testing.Script(importlib.import_module(script).main)
        workflow = self.steps[-1 if script == "train" else 0].spec.workflow
        workflow = workflow.model_copy(update={"rounds": 2})
        return testing.run(workflow, None, {site.name: main for site in self.spec.sites}, privacy=self.spec.privacy)


@pytest.fixture
def example(name, tmp_path, monkeypatch):
    leftovers = shutil.ignore_patterns("runs")
    folder = shutil.copytree(ROOT / "examples" / name, tmp_path / name, ignore=leftovers)
    monkeypatch.chdir(folder)
    monkeypatch.syspath_prepend(folder)
    monkeypatch.setenv("FEDJOB_DATA", str(tmp_path / "tables"))
    for module in MODULES:  # other examples have modules of these names
        monkeypatch.delitem(sys.modules, module, raising=False)
    yield Example(name, tmp_path)
    for module in MODULES:
        sys.modules.pop(module, None)


@pytest.fixture
def publisher(example, monkeypatch):
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    with HTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=example.published)) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        example.prepare.URL = f"http://127.0.0.1:{server.server_port}/{example.prepare.URL.rpartition('/')[2]}"
        yield
        server.shutdown()


@pytest.mark.sample(1)
@pytest.mark.usefixtures("publisher")
@pytest.mark.parametrize(("name", "file"), [("credit", "data.csv"), ("heart", "processed.va.data")])
def test_a_download_is_checked_or_says_which_file_to_get(example, file):
    with pytest.raises(SystemExit, match=f"cannot get the data: .*; download .*{file}.* --data"):
        example.prepare.write(example.tables)
    assert not example.tables.exists()
    copy = example.publish(REAL.exists())
    example.prepare.write(example.tables)
    expected = {f"{site.name}{suffix}.csv" for site in example.spec.sites for suffix in ("", "-test")}
    assert {path.name for path in example.tables.iterdir()} == expected

    (example.published / file).write_bytes((example.published / file).read_bytes()[:-40])
    for source in (None, copy):
        with pytest.raises(SystemExit, match="does not have the SHA-256"):
            example.prepare.write(example.tables, source)


@pytest.mark.nightly
@pytest.mark.parametrize("name", LABELS)
def test_a_file_from_a_spreadsheet_gives_the_same_model(example, monkeypatch):
    example.write_small()
    if example.spec.inputs:
        monkeypatch.setenv("FEDJOB_INPUTS", str(example.run(rounds=1).folder / "inputs"))
    clean = example.run_in_memory()
    assert clean.history[-1].metrics["auc"] > 0.75

    path = example.tables / f"{example.spec.sites[1].name}.csv"
    rows = fedjob.read_table(path, text=["id"])
    saved = rows.assign(name="Müller").iloc[:, ::-1].rename(columns=str.upper).to_csv(sep=";", decimal=",")
    path.write_text(f"Export März\n\n{saved};;\n", encoding="utf-8-sig", newline="\r\n")
    assert example.run_in_memory().file == clean.file


@pytest.mark.sample(1)
@pytest.mark.parametrize(("name", "column"), [("heart", "age"), ("credit", "limit"), ("fraud", "amount")])
def test_a_wrong_file_names_site_and_column(example, name, column):
    example.write_small()
    site, label = example.spec.sites[2].name, LABELS[name]
    rows = pd.read_csv(path := example.tables / f"{site}.csv")
    first_job = partial(example.run_in_memory, "describe" if name == "heart" else "train")
    for wrong, message in (
        (rows.drop(columns=column), f'site {site}: {site}.csv: no column "{column}"'),
        (rows.assign(**{column: None}), f'{site}.csv: .*"{column}" (has no values|violates required)'),
        (rows.assign(**{column: [-999, *rows[column][1:]]}), f'{site}.csv: column "{column}" violates minimum'),
        (pd.concat([rows, rows[:1]]), f'{site}.csv: column "id" violates primaryKey'),
        (rows.assign(**{label: rows[label] + 1}), f'{site}.csv: .*"{label}"'),
        (rows.assign(**{label: rows[label][1:]}), f'{site}.csv: .*"{label}"'),
        (rows.assign(**{label: rows[label].map({0: "no", 1: "yes"})}), f'{site}.csv: .*"{label}" violates type'),
    ):
        wrong.to_csv(path)
        with pytest.raises(ValueError, match=message):
            first_job()
    rows.to_csv(path)
    rows[:20].to_csv(example.tables / f"{site}-test.csv")
    with pytest.raises(ValueError, match=f'{site}-test.csv and {site}.csv share values of "id"'):
        first_job()
    path.unlink()
    with pytest.raises(FileNotFoundError, match=f"not a folder with {site}.csv"):
        first_job()


@pytest.mark.parametrize("name", ["heart"])
def test_a_cholesterol_of_zero_is_missing(example):
    example.prepare.write(example.tables, example.publish(REAL.exists()))
    tables = [
        fedjob.read_table(example.tables / f"{site.name}.csv", schema="schema.json") for site in example.spec.sites
    ]
    chol = pd.concat(tables).chol
    assert chol.isna().any()
    if REAL.exists():
        assert (chol.isna().sum(), chol.count(), round(chol.mean())) == (52, 434, 246)
    tables[0].assign(chol=0).to_csv(path := example.tables / "zeros.csv")
    with pytest.raises(ValueError, match='column "chol" violates minimum'):
        fedjob.read_table(path, schema="schema.json")


@pytest.mark.sample(1)
@pytest.mark.parametrize("name", LABELS)
def test_the_check_of_an_examples_own_files_raises_no_alarm(example, name):
    if name != "fraud" and REAL.exists():
        example.prepare.write(example.tables, example.publish(real=True))
    else:
        example.write_small()
    for site in example.spec.sites:
        files = map(str, example.tables.glob(f"{site.name}*.csv"))
        done = CliRunner().invoke(app, ["data", "check", "schema.json", *files])
        assert (done.exit_code, "no violations" in done.output) == (0, True), done.output


@pytest.mark.parametrize("name", ["fraud"])
def test_a_bank_without_fraud_takes_part_under_masks(example):
    assert example.spec.privacy.secure_aggregation == "Masks"
    example.write_small()
    pd.read_csv(path := example.tables / "bank-d.csv").query("fraud == 0").to_csv(path)
    assert example.run_in_memory().history[-1].metrics["auc"] > 0.75


@pytest.mark.rotate(1)
@pytest.mark.nightly
@pytest.mark.timeout(900)
@pytest.mark.parametrize("name", LABELS)
def test_the_figures_of_the_readme(example, name):
    if full := name == "fraud" or REAL.exists():
        source = [] if name == "fraud" else ["--data", example.publish(real=True)]
        subprocess.run([sys.executable, "prepare.py", example.tables, *source], check=True)
    else:
        example.write_small()
    done = example.run()
    table = importlib.import_module("compare").main(done.folder, example.tables)
    assert (done.folder / f"{name}.png").stat().st_size > 10_000
    metric, column = {
        "heart": ("accuracy", "all"),
        "credit": ("auc", "all banks"),
        "fraud": ("average_precision", "AP"),
    }[name]
    pooled, federated, *alone = table[column]
    assert done.metrics[metric] == pytest.approx(federated, abs=0.002)
    if not full:
        return
    assert federated > max(alone)
    assert federated >= {"heart": 0.78, "credit": pooled - 0.003, "fraud": pooled - 0.02}[name]
    readme = Path("README.md").read_text(encoding="utf-8").replace("*", "")
    for model, row in table.iterrows():
        printed = re.search(rf"^\| {model} \|(.*)", readme, re.MULTILINE)[1].split("|")[: len(row)]
        assert [*map(float, printed)] == pytest.approx(row.tolist(), abs=0.0051 if name == "fraud" else 0.00051), model


@pytest.mark.sample(1)
@pytest.mark.parametrize("name", ["heart", "credit"])
def test_a_masked_regression_on_the_published_data_agrees_with_statsmodels(name, example):
    example.prepare.write(example.tables, example.publish(REAL.exists()))
    sites = [site.name for site in example.spec.sites]
    tables = {site: fedjob.read_table(example.tables / f"{site}.csv", schema="schema.json") for site in sites}
    columns = {
        "heart": ("trestbps", "thalach", "oldpeak", "exang"),
        "credit": ("limit", "age", "delay_1", "sex"),
    }
    predictors = [{"name": column} for column in columns[name]]
    options = {"family": "Logistic", "outcome": LABELS[name], "predictors": predictors}
    faults = testing.Faults(kill_before=frozenset({40}))
    result = regression.run(tables, options, privacy=Privacy(secure_aggregation="Masks"), faults=faults)
    assert result.calls > 40
    regression.assert_pooled(regression.table_of(result.history), tables, options)


@pytest.mark.nightly
@pytest.mark.timeout(900)
@pytest.mark.parametrize("name", ["heart"])
def test_one_command_compares_five_folds_with_each_hospital_alone(example):
    example.prepare.write(example.tables, example.publish(REAL.exists()))
    series = ["--data", f"hospitals={example.tables}", "--vary", "trainer.env.FOLD=0,1,2,3,4", "--baseline"]
    subprocess.run([sys.executable, "-m", "fedjob.cli.main", "run", "job.yaml", *series], check=True)
    means = fedjob.compare("runs/heart-series-01").means
    assert {label: metrics["accuracy"]["runs"] for label, metrics in means.items()} == {"FedAvg": 5, "Alone": 5}
    for metrics in means.values() if REAL.exists() else ():
        assert "{mean:.3f} ± {std:.3f}".format(**metrics["accuracy"]) in Path("README.md").read_text(encoding="utf-8")
