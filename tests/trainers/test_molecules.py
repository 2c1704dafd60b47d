"""The example in which companies share a trunk over molecular fingerprints and keep their heads."""

from __future__ import annotations

import importlib
import re
import shutil
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pandas as pd
import pytest
import torch

from fedjob.results.complete_run import CompleteRun
from harness.sources import ROOT

pytestmark = pytest.mark.nightly

MODULES = ("compare", "data", "prepare", "train")
COMPANIES = ("company-a", "company-b", "company-c")
ROUNDS = 3


@pytest.fixture
def example(tmp_path, monkeypatch):
    """The modules of a copy of the example, which is the working directory. assays: the companies' files."""
    source = ROOT / "examples" / "molecules"
    folder = shutil.copytree(source, tmp_path / "example", ignore=shutil.ignore_patterns("runs"))
    monkeypatch.chdir(folder)
    monkeypatch.syspath_prepend(folder)
    for name in MODULES:  # other examples have modules of these names
        monkeypatch.delitem(sys.modules, name, raising=False)
    example = SimpleNamespace(assays=tmp_path / "assays", **{name: importlib.import_module(name) for name in MODULES})
    example.prepare.write(example.assays)
    yield example
    for name in MODULES:
        sys.modules.pop(name, None)


def run(example, *options: str) -> Path:
    """Run the job without a warning, and return the directory of the run or series."""
    before = set(Path("runs").glob("*"))
    command = [sys.executable, "-m", "fedjob.cli.main", "run", "--data", f"assays={example.assays}", *options]
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    assert done.returncode == 0, done.stdout
    assert "warning" not in done.stdout.lower()
    [folder] = {path for path in Path("runs").glob("molecules-*") if path.is_dir()} - before
    return folder


def saved_model(folder: Path, company: str) -> dict[str, torch.Tensor]:
    return torch.load(folder / "sites" / company / "fedjob-outputs" / "script" / "company.pt")


def average_by_hand(example, rows) -> dict[str, torch.nn.Module]:
    """Return each company's model after FedAvg of the trunks. rows: its training fingerprints and values."""
    models = {company: example.train.new_model(y, 0) for company, (_, y) in rows.items()}
    total = sum(len(x) for x, _ in rows.values())
    for t in range(ROUNDS):
        mean = dict.fromkeys(models["company-a"].trunk.state_dict(), 0)
        for company, (x, y) in rows.items():
            example.train.train(models[company], x, y, seed=(0, company, t))
            for name, tensor in models[company].trunk.state_dict().items():
                mean[name] += tensor.double() * len(x) / total
        for model in models.values():
            model.trunk.load_state_dict(mean)
    return models


@pytest.mark.timeout(600)
def test_the_trunk_is_that_of_fedavg_by_hand_and_a_restart_changes_no_byte(example):
    # A second assay with gaps gives one company a head of another shape.
    table = pd.read_csv(path := example.assays / "company-b.csv")
    table.assign(length=table.smiles.str.len()[::3]).to_csv(path, index=False)

    whole = run(example, "--set", f"workflow.rounds={ROUNDS}")
    trunk = CompleteRun(whole).model
    assert set(trunk) == {"trunk.0.weight", "trunk.0.bias", "trunk.3.weight", "trunk.3.bias"}
    rows = {company: example.data.load(example.assays, company, 0)[0] for company in COMPANIES}
    for company, model in average_by_hand(example, rows).items():
        saved = saved_model(whole, company)
        initial = example.train.new_model(rows[company][1], 0).state_dict()
        for name, expected in model.state_dict().items():  # masks round by 1e-8, which a ReLU near 0 can amplify
            assert (saved[name] - expected).norm() <= 0.01 * (expected - initial[name]).norm(), (company, name)
        assert all(torch.equal(saved[name], trunk[name]) for name in trunk)

    # As the README says, the trunk reveals the fingerprints' bits, and the server has no names of assays.
    changed = (trunk["trunk.0.weight"] != initial["trunk.0.weight"]).any(0)
    assert torch.equal(changed, torch.cat([x for x, _ in rows.values()]).any(0))
    for name in ("history.jsonl", "status.json", "report.html", "logs/server.log"):
        assert not re.search("solubility|hydration|potency", (whole / name).read_text(encoding="utf-8"))

    restarted = run(example, "--set", f"workflow.rounds={ROUNDS}", "--per-task")
    assert (restarted / "model.safetensors").read_bytes() == (whole / "model.safetensors").read_bytes()
    for company in COMPANIES:
        torch.testing.assert_close(saved_model(restarted, company), saved_model(whole, company), atol=0, rtol=0)


def test_no_company_trains_on_a_test_scaffold_and_five_seeds_test_every_compound(example, monkeypatch):
    scaffolds = []

    def row_numbers(molecules):
        scaffolds[:] = map(example.data.scaffold, molecules)
        return torch.arange(len(molecules))

    monkeypatch.setattr(example.data, "fingerprints", row_numbers)
    tested = {company: [] for company in COMPANIES}
    for seed in range(5):
        in_training, in_test = set(), set()
        for company in COMPANIES:
            (train, _), (test, _) = example.data.load(example.assays, company, seed)
            in_training.update(scaffolds[row] for row in train)
            in_test.update(scaffolds[row] for row in test)
            tested[company] += test.tolist()
        assert not in_training & in_test
    assert [sorted(rows) for rows in tested.values()] == [list(range(count)) for count in (1282, 642, 1017)]


@pytest.mark.parametrize(
    ("row", "message"),
    [
        ("C1CC,1", "empty or invalid"),
        (",1", "empty or invalid"),
        ("CCO,<5", "expected numbers"),
        ("CCO,1", "two different"),
    ],
)
def test_an_unusable_file_is_rejected_without_its_contents(example, row, message):
    (example.assays / "company-a.csv").write_text(f"smiles,secret\n{row}\n")
    with pytest.raises(ValueError, match=message) as raised:
        example.data.load(example.assays, "company-a", 0)
    assert not re.search("secret|CC|<5", str(raised.value))


@pytest.mark.full
@pytest.mark.timeout(1500)
def test_the_figures_of_the_readme(example):
    series = run(example, "--seeds", "5", "--baseline")
    table = example.compare.main(series, example.assays)
    assert (series / "molecules.png").stat().st_size > 10_000
    readme = Path("README.md").read_text(encoding="utf-8").replace("−", "-")
    for company, row in table.iterrows():  # another processor rounds differently
        printed = re.search(rf"^\| {company} \| ([\d.]+) \| ([\d.]+) \| (\S+) ± (\S+) \|$", readme, re.M).groups()
        found = [row["alone", "mean"], row["shared trunk", "mean"], *row["gain"]]
        assert [*map(float, printed)] == pytest.approx(found, abs=0.04)
