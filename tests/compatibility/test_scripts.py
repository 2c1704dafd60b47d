"""Training scripts that were written for an earlier release."""

import datetime
import json
from pathlib import Path

import numpy as np
import pytest

import fedjob
from fedjob import api, testing
from fedjob.client.client import checked
from fedjob.model import values
from harness import releases

SCRIPT = """
import os
from pathlib import Path
import numpy as np
import fedjob

step = float(Path("../data/step").read_text()) + float((Path(__file__).resolve().parents[1] / "half").read_text())
best = {}

def one_round():
    model = fedjob.receive()
    best.setdefault("model", model)
    fedjob.send(fedjob.FLModel(params={"w": model.params["w"] + step}, meta={"num_examples": 2 * 10**9}))

fedjob.init()
while fedjob.is_running():
    one_round()
Path(f"best-{fedjob.get_site_name()}").write_text(str(best["model"].params["w"].max()))
"""
NET = "import numpy\ndef make(): return {'w': numpy.full(1000, float(open('../data/step').read()))}"


def project(folder, script=SCRIPT, **trainer):
    """Write a job's folder, with data beside it; return it."""
    spec = {
        "workflow": {"rounds": 3},
        "trainer": {"command": ["python", "train.py"], **trainer},
        "sites": [{"name": "a"}, {"name": "b"}],
        "failurePolicy": {"siteRestarts": 0},
    }
    if not trainer:
        spec["model"] = {"initial": {"object": "net:make"}}
    job = {"apiVersion": api.API_VERSION, "kind": api.KIND, "metadata": {"name": "old"}, "spec": spec}
    files = {"job/job.json": json.dumps(job), "job/train.py": script, "job/net.py": NET}
    for name, text in {**files, "data/step": "2", "half": "0.5", "a/mine": "named like a site"}.items():
        (folder / name).parent.mkdir(exist_ok=True, parents=True)
        (folder / name).write_text(text)
    return folder / "job"


@pytest.mark.sample(1)
@pytest.mark.integration
@pytest.mark.parametrize("in_place", [False, True], ids=["a folder for each site", "in place"])
def test_a_script_finds_what_is_beside_the_job_and_keeps_the_model_that_it_holds(in_place, tmp_path):
    folder = project(tmp_path)
    run = fedjob.run(folder / "job.json", runs=folder / "runs", in_place=in_place)
    assert run.model["w"].tolist() == [9.5] * 1000
    for site in "ab":
        assert ((folder if in_place else run.folder / "sites" / site) / f"best-{site}").read_text() == "2.0"
    assert (folder / "best-a").exists() == in_place
    assert [path for path in run.folder.rglob("*") if path.is_symlink()] == []
    assert [path.name for path in (tmp_path / "a").iterdir()] == ["mine"]


@pytest.mark.nightly
def test_a_file_further_up_or_named_like_a_site_names_the_option_that_finds_it(tmp_path):
    (tmp_path / "far").write_text("0")
    folder = project(tmp_path / "project", "open('../../far')\n" + SCRIPT)
    said = releases.fedjob(releases.ROOT, folder, "run", "job.json", code=1)
    assert "run the job with --in-place" in " ".join(said.split())
    assert "scripts do not see ../a beside the job file's folder" in " ".join(said.split())
    releases.fedjob(releases.ROOT, folder, "run", "job.json", "--in-place")


@pytest.mark.filterwarnings("error")
def test_numbers_may_be_text_and_the_names_of_metrics_numbers():
    def site(model):
        meta = {"num_examples": "3", "at": datetime.date(2030, 1, 1), "rows": np.ones(9), 1: Path("x"), "lr": 0.1}
        return fedjob.FLModel(params={"w": np.ones(1)}, metrics={7: "0.25", np.int64(8): 1}, meta=meta)

    [record] = testing.run(api.FedAvg(rounds=1), {"w": np.zeros(1)}, {"a": site}).history
    assert (record.metrics, record.sites["a"].examples) == ({"7": 0.25, "8": 1.0}, 3.0)


def test_what_json_cannot_hold_stays_at_the_site():
    assert values.sendable_notes({"rows": np.ones(9), "lr": 0.1}) == {"lr": 0.1}


@pytest.mark.parametrize("count", [lambda rows: {7: rows}, lambda rows: np.array([rows])], ids=["by class", "array"])
def test_counts_that_json_cannot_hold_still_weight_the_metrics(count):
    def site(score, rows):
        meta = {"num_evaluated": count(rows)}
        return lambda _: fedjob.FLModel(params={"w": np.ones(1)}, metrics={7: score}, meta=meta)

    [record] = testing.run(api.FedAvg(rounds=1), {"w": np.zeros(1)}, {"a": site(1, 30), "b": site(0, 10)}).history
    assert record.metrics == {"7": 0.75}


def test_a_logged_value_may_be_text_and_its_step_negative():
    assert checked("loss", "0.5", -1) == ("loss", 0.5, None)
