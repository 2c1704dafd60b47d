"""A series of folds with baselines, as real processes: its interruption, its models and its comparison."""

import json
import signal
from statistics import fmean, stdev

import pytest

import fedjob

# A round moves the model halfway to the site's target, which depends on the fold. The score is the distance from it.
SCRIPT = """
import time
from pathlib import Path
import numpy as np
import fedjob

fedjob.init({"w": np.zeros(1)})
fold = int(os.environ.get("FOLD", 0))
target = {"a": 4.0, "b": -8.0}[fedjob.get_site_name()] * (fold + 1)
while fedjob.is_running():
    received = fedjob.receive()
    if fold == 1 and received.current_round == 1:
        Path(os.environ["HOME_OF_TEST"], "reached").touch()
        while Path(os.environ["HOME_OF_TEST"], "hold").exists():
            time.sleep(0.01)
    w = received.params["w"]
    params = None if fedjob.is_evaluate() else {"w": (w + target) / 2}
    fedjob.send(fedjob.FLModel(params=params, metrics={"error": abs(w[0] - target)}, meta={"num_examples": 5 + fold}))
"""
SERIES = ("--vary", "trainer.env.FOLD=0,1", "--baseline")


@pytest.mark.nightly
def test_an_interrupted_series_continues_and_reports_the_gain_of_each_site(new_job, until):
    job = new_job(SCRIPT, "ab", workflow={"rounds": 2, "options": {"evaluate": True}})
    home = ("--set", f"trainer.env.HOME_OF_TEST={job.folder}")
    (job / "hold").touch()
    started = job.start(*SERIES, *home)
    until((job / "reached").exists)
    started.popen.send_signal(signal.SIGINT)
    assert started.wait() == 130, job.output
    (job / "hold").unlink()
    series = job / "runs" / f"{job.name}-series-01"
    first = series / f"{job.name}-fold-0-01" / "history.jsonl"
    before = first.stat().st_mtime_ns

    job.run(*SERIES, *home, "--resume")
    assert first.stat().st_mtime_ns == before
    assert json.loads((series / f"{job.name}-fold-1-01" / "status.json").read_text())["job"]["attempt"] == 2
    assert len(list(series.glob("*/history.jsonl"))) == 4
    assert "Compare with care" not in (series / "comparison.html").read_text()
    assert "Gain of FedAvg over training alone" in job.output

    # Two rounds cover three quarters of the way: to the site's target alone, and to the mean target, -2, together.
    compared = fedjob.compare(series)
    errors = {"a": (5.5, 1.0), "b": (6.5, 2.0), "all sites": (6.0, 1.5)}
    assert {row["site"] for row in compared.gains} == errors.keys()
    for row in compared.gains:
        federated, alone = errors[row["site"]]
        gains = [(federated - alone) * scale for scale in (1, 2)]
        expected = (1.5 * federated, 1.5 * alone, fmean(gains), stdev(gains), 2)
        assert (row["federated"], row["alone"], row["gain"], row["std"], row["runs"]) == pytest.approx(expected)
    assert compared.means["Alone"]["error"] == pytest.approx(
        {"mean": 2.25, "std": stdev([1.5, 3]), "runs": 2, "note": ""}
    )
    assert "<svg" in compared._repr_svg_()

    job.run(*home, "--set", "sites=[{name: b}]", "--runs", "single")
    single = job / "single" / f"{job.name}-01" / "model.safetensors"
    assert (series / f"{job.name}-fold-0-alone-01/models/b/model.safetensors").read_bytes() == single.read_bytes()
