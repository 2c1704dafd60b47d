"""Secure aggregation with real processes: kills at each task, and what the server's files hold."""

import os
import threading

import numpy as np
import pytest
from safetensors.numpy import load, save_file

pytestmark = pytest.mark.security

# The script counts its rounds. Site b stops before an answer while the file KIND-ROUND exists.
SCRIPT = """
import time
from pathlib import Path
import numpy as np
import fedjob
from fedjob.client.connection import ServerConnection

def submit(self, announce, parts, real=ServerConnection.submit):
    if Path(os.environ["FEDJOB_CONFIG"]).stem == "b" and Path(name := f"{announce.key.kind}-{announce.key.round}").exists():
        Path(f"reached-{name}").touch()
        while Path(name).exists():
            time.sleep(0.002)
    return real(self, announce, parts)

ServerConnection.submit = submit
fedjob.init({"w": np.zeros(600_000, np.float32)})
site = fedjob.get_site_name()
while (model := fedjob.receive()) is not None:
    change = np.random.default_rng([model.current_round, ord(site)]).standard_normal(model.params["w"].shape, np.float32)
    fedjob.send(fedjob.FLModel(params={"w": change}, params_type="DIFF", meta={"num_examples": ord(site)}))
    if model.current_round == model.total_rounds - 1:
        break
"""
SITES, ROUNDS = "abc", 3
UPDATES = np.array(
    [[np.random.default_rng([r, ord(s)]).standard_normal(600_000, np.float32) for s in SITES] for r in range(ROUNDS)]
)
MARKS = [update[at : at + 4].tobytes() for update in UPDATES.reshape(-1, 600_000) for at in (0, 400_000)]


def updates_in(folder):
    """Return the server's files that hold a piece of any update."""
    found = set()
    for place, folders, names in os.walk(folder):
        folders[:] = [name for name in folders if name != "sites"]
        for name in names:
            try:
                with open(os.path.join(place, name), "rb") as file:  # noqa: PTH118, PTH123
                    data = file.read()
            except FileNotFoundError:
                continue
            found |= {name for mark in MARKS if mark in data}
    return found


def test_kills_in_each_task_change_nothing_and_no_update_reaches_the_servers_files(new_job, until):
    job = new_job(SCRIPT, SITES, workflow={"rounds": ROUNDS}, privacy={"secureAggregation": "Masks"})
    stops = {"Mask-0": ("server",), "Open-0": ("b",), "Mask-1": ("b", "server"), "Open-2": ("server",)}
    for name in stops:
        (job / name).touch()
    run, found, over = job.start(), set(), threading.Event()

    def watch():
        while not over.wait(0.05):
            found.update(updates_in(run.folder))

    watcher = threading.Thread(target=watch)
    watcher.start()
    try:
        for name, victims in stops.items():
            until((job / f"reached-{name}").exists)
            found.update(updates_in(run.folder))
            run.kill(*victims)
            (job / name).unlink()
        assert run.wait() == 0, run.story()
    finally:
        over.set()
        watcher.join()
    assert found | updates_in(run.folder) == set()
    assert updates_in(run.folder / "state" / "sites")  # the search finds what is there
    expected = np.average(UPDATES.astype(float), 1, [ord(site) for site in SITES]).sum(0)
    assert np.linalg.norm(load(run.model)["w"] - expected) <= 1e-7 * np.linalg.norm(expected)
    assert [record.contributors for record in run.history] == [tuple(SITES)] * ROUNDS


# While the file `broken` exists, every site declines to mask.
FAILING = """
from pathlib import Path
import fedjob
from fedjob.privacy.secure_aggregation.site.masking import Masker

if Path("broken").exists():
    Masker._mask = None
fedjob.init()
while (model := fedjob.receive()) is not None:
    fedjob.send(fedjob.FLModel(params={"w": model.params["w"] + 1}, metrics={"loss": 0.25}))
"""


def test_a_failed_round_resumes_with_other_weights_and_the_log_has_what_stays_at_the_site(new_job):
    privacy = {"secureAggregation": "Masks", "differential": {"unit": "Site", "epsilon": 8, "clip": 3}}
    sites = [{"name": name, "examples": 10 + at} for at, name in enumerate(SITES)]
    model = {"initial": {"path": "initial.safetensors"}}
    job = new_job(FAILING, sites, workflow={"rounds": 1}, privacy=privacy, model=model)
    save_file({"w": np.zeros(4, np.float32)}, job / "initial.safetensors")
    (job / "broken").touch()
    job.run(code=1)
    assert "QuorumNotMet" in job.output
    (job / "broken").unlink()
    run = job.run("--resume", "--set", "workflow.options.weighting=Uniform")
    assert run.history[0].details.weights == dict.fromkeys(SITES, 1 / 3)
    assert "norm 2, factor 1" in run.log("a")
    assert "{'loss': 0.25}" in run.log("a")
