"""The example of vertical learning: its intersection, its model, what it leaks, and restarts of either party."""

from __future__ import annotations

import importlib
import json
import re
import shutil
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pandas as pd
import pytest
from scipy.special import expit

import fedjob
from fedjob import jobfile, testing
from harness import environments
from harness.sources import ROOT

EXAMPLE = ROOT / "examples" / "vertical"
CREDIT = ROOT.parent / "shared" / "data" / "credit.csv.gz"  # without it, the README's figures are not checked
MODULES = ("compare", "data", "intersection", "leakage", "prepare", "psi_library", "train")
PARTIES = ("bank", "bureau")

# Runs train.py with small batches. Given FUNCTION and CALL, it dies once, and first puts NEW_FILE in place of its table.
MORTAL = """
import itertools, os, shutil, signal
import intersection, train

def die_in(module, name):
    function, calls = getattr(module, name), itertools.count(1)
    def mortal(*arguments):
        if next(calls) == int(os.environ["CALL"]) and not train.output("killed").exists():
            train.output("killed").touch()
            shutil.copy(os.environ["NEW_FILE"], os.environ["FEDJOB_DATA"])
            os.kill(os.getpid(), signal.SIGKILL)
        return function(*arguments)
    setattr(module, name, mortal)

intersection.BATCH = 300
if name := os.environ.get("FUNCTION"):
    die_in(intersection if name == "pack" else train, name)
train.main()
"""


@pytest.fixture
def example(tmp_path, monkeypatch):
    """The modules of a copy of the example, which is the working directory. tables: the parties' files."""
    folder = shutil.copytree(EXAMPLE, tmp_path / "vertical", ignore=shutil.ignore_patterns("runs"))
    monkeypatch.chdir(folder)
    monkeypatch.syspath_prepend(folder)
    monkeypatch.setenv("UV_SYSTEM_CERTS", "1")
    monkeypatch.setenv("FEDJOB_DATA", str(tables := tmp_path / "tables"))
    monkeypatch.setenv("FEDJOB_OUTPUT", str(tmp_path))
    for name in MODULES:  # other examples have modules of these names
        monkeypatch.delitem(sys.modules, name, raising=False)
    modules = SimpleNamespace(tables=tables, **{name: importlib.import_module(name) for name in MODULES})
    modules.prepare.write(tables, modules.prepare.generate(1000))
    yield modules
    for name in MODULES:
        sys.modules.pop(name, None)


def run_processes(example, victim=None, **variables):
    Path("mortal.py").write_text(MORTAL)
    job = jobfile.load("job.yaml").model_dump(mode="json", by_alias=True, exclude_unset=True)
    job["spec"]["trainer"] = {"command": ["python", "mortal.py"]}
    for site in job["spec"]["sites"]:
        if site["name"] == victim:
            site["env"] = [{"name": name, "value": str(value)} for name, value in variables.items()]
    return fedjob.run(job, rounds=3, data={"parties": example.tables})


def run_in_memory(example):
    workflow = jobfile.load("job.yaml").spec.workflow.model_copy(update={"rounds": 1})
    return testing.run(workflow, None, dict.fromkeys(PARTIES, testing.Script(example.train.main)))


def joined(folder):
    """Return the rows of the shared IDs, standardized by each party, without the example's code."""
    tables = [pd.read_csv(folder / f"{party}.csv", index_col="id") for party in PARTIES]
    labels = tables[0].pop("default")
    rows = pd.concat([(table - table.mean()) / table.std() for table in tables], axis=1, join="inner").sort_index()
    return rows.assign(bias=1.0), labels[rows.index]


def assert_trained_centrally(done, folders):
    """Compare a run's model with SGD on joined rows. folders: those of the parties' files in each round."""
    weights = np.zeros(15)
    for number, folder in enumerate(folders):
        rows, labels = joined(folder)
        order = np.random.default_rng([0, number]).permutation(np.flatnonzero(fedjob.fold(rows.index, 4)))
        for start in range(0, len(order), 256):
            batch = order[start : start + 256]
            x = rows.to_numpy()[batch]
            weights -= 0.1 * (expit(x @ weights) - labels.to_numpy()[batch]) @ x / 256
    found = np.concatenate([done.model[name] for name in ("bank.weights", "bureau.weights", "bank.bias")])
    assert found == pytest.approx(weights, abs=1e-12)


def test_the_job_trains_on_the_joined_rows_and_leaks_every_training_label(example):
    done = run_processes(example)
    assert_trained_centrally(done, [example.tables] * 3)
    aucs = example.compare.main(done.folder, example.tables)
    assert done.metrics["auc"] == pytest.approx(aucs["vertical"])
    training_rows = np.count_nonzero(fedjob.fold(joined(example.tables)[0].index, 4))
    assert example.leakage.main(done.folder, example.tables) == (training_rows, training_rows)
    for party in PARTIES:  # once, not in each round
        assert (done.folder / "logs" / f"{party}.log").read_text().count("600 of 800 IDs are shared") == 1


def test_a_constant_column_is_zero(example):
    rows = pd.read_csv(path := example.tables / "bank.csv")
    rows.assign(age=0.3, limit=[None] + [0.7] * (len(rows) - 1)).to_csv(path, index=False)
    assert not example.data.load(example.tables, "bank")[["age", "limit"]].to_numpy().any()


@pytest.mark.nightly
def test_both_parties_may_have_columns_of_the_same_name(example):
    schema = example.data.SCHEMAS["bureau"]
    schema.write_text(schema.read_text().replace("delay_1", "age").replace("delay_2", "default"))
    rows = pd.read_csv(path := example.tables / "bureau.csv")
    rows.rename(columns={"delay_1": "age", "delay_2": "default"}).to_csv(path, index=False)
    done = run_processes(example)
    assert done.metrics["auc"] == pytest.approx(example.compare.main(done.folder, example.tables)["vertical"])


@pytest.mark.sample(1)
@pytest.mark.parametrize("party", PARTIES)
def test_unusable_ids_are_rejected(example, party):
    rows = pd.read_csv(path := example.tables / f"{party}.csv")
    for wrong, message in (
        (pd.concat([rows, rows[:1]]), f'{party}.csv: column "id" violates primaryKey'),
        (rows.assign(id=rows["id"][1:]), f'{party}.csv: column "id" violates'),
        (rows.assign(id=rows["id"].str.lower()), "share fewer than 100 IDs"),
    ):
        wrong.to_csv(path, index=False)
        with pytest.raises(ValueError, match=message):
            run_in_memory(example)


@pytest.mark.nightly
@pytest.mark.parametrize(("bank", "bureau"), [(3000, 150), (150, 3000), (300, 300)])
def test_sets_of_any_size_and_ids_of_any_form_intersect_exactly(example, tmp_path, bank, bureau):
    example.intersection.BATCH = 150
    rows = example.prepare.generate(3000)
    rows["id"] = [("{}", "0{}", "{}.0", 'Müller, "{}"')[number % 4].format(number // 4) for number in rows.index]
    rows[:bank].to_csv(example.tables / "bank.csv", index=False)
    rows[20 : 20 + bureau].to_csv(example.tables / "bureau.csv", index=False)
    run_in_memory(example)
    expected = set(rows["id"][:bank]) & set(rows["id"][20 : 20 + bureau])
    assert json.loads((tmp_path / "intersection.json").read_bytes())["ids"] == sorted(expected)


@pytest.mark.nightly
@pytest.mark.parametrize("victim", PARTIES)
@pytest.mark.parametrize("moment", ["intersection", "second round"])
def test_a_party_that_restarts_with_other_rows_is_aligned_again(example, tmp_path, victim, moment):
    before = shutil.copytree(example.tables, tmp_path / "before")
    new_file = tmp_path / f"{victim}.csv"
    pd.read_csv(before / new_file.name).sample(frac=0.9, random_state=0).to_csv(new_file, index=False)
    function = "pack" if moment == "intersection" else f"run_{victim}"
    done = run_processes(example, victim, FUNCTION=function, CALL=2, NEW_FILE=new_file)
    assert (example.tables / new_file.name).read_bytes() == new_file.read_bytes()
    first = example.tables if moment == "intersection" else before
    assert_trained_centrally(done, [first, example.tables, example.tables])


@pytest.mark.nightly
@pytest.mark.timeout(900)
def test_the_commands_and_figures_of_the_readme(tmp_path):
    """In a new environment, with the example's requirements."""
    python = environments.create(tmp_path / "venv", *environments.requirements(), "-r", EXAMPLE / "requirements.txt")

    def call(*arguments):
        done = subprocess.run([python, *arguments], cwd=EXAMPLE, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    tables = tmp_path / "tables"
    if CREDIT.exists():
        call("../credit/prepare.py", tmp_path / "credit", "--data", CREDIT)
        call("prepare.py", tables, "--credit", tmp_path / "credit")
    else:
        call("prepare.py", tables, "--synthetic", "10000")
    call("-m", "fedjob.cli.main", "run", "job.yaml", "--data", f"parties={tables}", "--runs", tmp_path)
    leakage = call("leakage.py", tmp_path / "vertical-01", tables)
    comparison = call("compare.py", tmp_path / "vertical-01", tables)
    alone, vertical, pooled = re.findall(r"0\.\d{3}", comparison.splitlines()[-1])
    assert float(vertical) > float(alone) + 0.05
    assert float(vertical) > float(pooled) - 0.01
    if CREDIT.exists():
        readme = (EXAMPLE / "README.md").read_text(encoding="utf-8")
        assert leakage in readme
        assert re.findall(r"\| \**(0\.\d{3})\** \|", readme) == [alone, vertical, pooled]
