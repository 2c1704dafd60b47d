"""The examples of workflows. `make nightly` runs all of them, and measures the table of "Choose a workflow"."""

import runpy
from pathlib import Path

import numpy as np
import pytest
import yaml

import fedjob
from fedjob.algorithms import WORKFLOWS

FOLDER = Path(__file__).parents[2] / "examples" / "workflows"
JOBS = {path.stem: yaml.safe_load(path.read_text("utf-8"))["spec"] for path in sorted(FOLDER.glob("*.yaml"))}
WITHOUT_FINAL_ACCURACY = {"cross-site", "peer-cross-site", "regression", "statistics"}


def test_every_workflow_has_an_example():
    assert set(WORKFLOWS) <= {spec["workflow"]["type"] for spec in JOBS.values()}


@pytest.mark.rotate(8)
@pytest.mark.nightly
@pytest.mark.timeout(900)
@pytest.mark.parametrize("name", JOBS)
def test_the_example_completes_and_learns(name, tmp_path):
    run = fedjob.run(FOLDER / f"{name}.yaml", runs=tmp_path)
    assert (run.folder / "report.html").is_file()
    if name not in WITHOUT_FINAL_ACCURACY:
        assert run.metrics["accuracy"] > 0.6


@pytest.mark.nightly
@pytest.mark.timeout(600)
def test_a_second_rank_gets_the_correction_too(tmp_path):
    """The ranks of train.py train alike, so they end with equal weights only if their corrections are equal."""
    script = (FOLDER / "train.py").read_text("utf-8") + (
        "    first = model.head.weight.detach().clone()\n"
        "    torch.distributed.broadcast(first, 0)\n"
        "    assert torch.equal(first, model.head.weight)\n"
    )
    (tmp_path / "train.py").write_text(script, "utf-8")
    for name in ("digits.py", "scaffold.yaml"):
        (tmp_path / name).write_bytes((FOLDER / name).read_bytes())
    changed = {"sites": JOBS["scaffold"]["sites"][:2], "trainer.processesPerNode": 2}
    run = fedjob.run(tmp_path / "scaffold.yaml", rounds=3, set=changed, runs=tmp_path / "runs")
    logs = [path.read_text("utf-8") for path in run.folder.rglob("*.log")]
    assert logs
    assert not any("AssertionError" in text for text in logs)


@pytest.mark.full
@pytest.mark.timeout(3600)
def test_the_orderings_of_the_page_hold(monkeypatch):
    monkeypatch.syspath_prepend(FOLDER)
    assert_orderings(runpy.run_path(str(FOLDER / "compare.py"))["table"]())


def assert_orderings(table):
    mean = {key: np.nan_to_num(values).mean() for key, values in table.items()}  # a failed job scores 0
    fedavg = {setting: value for (name, setting), value in mean.items() if name == "FedAvg"}
    clipping, others = ["NormClipping", "CenteredClipping"], ["Median", "TrimmedMean", "Krum", "Krum, select 7", "RFA"]

    def scores(setting, *names):
        return [mean[name, setting] for name in names]

    assert fedavg["IID"] > fedavg["α 0.5"] > fedavg["α 0.1"] > fedavg["2 digits"]
    assert all(mean["Swarm", setting] == value for setting, value in fedavg.items())
    for setting in ("α 0.1", "2 digits"):
        assert min(scores(setting, "FedAvgM", "FedDyn", "SCAFFOLD")) > fedavg[setting]
    assert min(scores("Unequal steps", "FedNova", "SCAFFOLD")) > fedavg["Unequal steps"]
    for clipped in scores("2 digits", *clipping):
        assert max(scores("2 digits", "FedBuff", "Gossip", *others)) < clipped < fedavg["2 digits"]
    assert fedavg["Attacker"] < 20
    assert min(scores("Attacker", *clipping, *others)) > 65
    assert mean["Cyclic", "IID"] == max(mean.values())
