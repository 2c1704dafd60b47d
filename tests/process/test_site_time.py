"""The server's account of each site's time, against the clocks of scripts that sleep instead of training."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from fedjob.results.report.summary import read_outcome

if TYPE_CHECKING:
    from conftest import Job, Started

SCRIPT = """
import json, time
from pathlib import Path
import numpy as np
import fedjob

fedjob.init({{"w": np.zeros({size}, np.float32)}})
site = fedjob.get_site_name()
sent_at = time.monotonic()
while fedjob.is_running():
    model = fedjob.receive()
    if not fedjob.is_train():
        time.sleep(1)
        fedjob.send(fedjob.FLModel(metrics=dict(loss=float(model.params["w"][0]))))
        continue
    received_at = time.monotonic()
    time.sleep(dict(a=0.2, b=0.6, c=1.2)[site])
    if site == "b" and model.current_round == 2:
        {incident}
    train = time.monotonic() - received_at
    fedjob.send(fedjob.FLModel(params=dict(w=model.params["w"] + 1)))
    with open("laps-" + site, "a") as file:
        print(json.dumps([model.current_round, train, time.monotonic() - sent_at]), file=file)
    sent_at = time.monotonic()
"""
HOLD = 'Path("trains").touch()\n        while Path("hold").exists(): time.sleep(0.01)'
INLINE, CHUNKED = 10, 100_000
TOLERANCE_SECONDS = 0.15 * float(os.environ.get("TIMEOUT_SCALE", "1")) + 0.1


def write_script(size: int = CHUNKED, incident: str = "pass") -> str:
    return SCRIPT.format(size=size, incident=incident)


def check_times(run: Started, site: str) -> list[int]:
    """Compare each timed update of a site with its script's clock; return the rounds of these updates."""
    laps = {number: (train, total) for number, train, total in run.job.seen(f"laps-{site}")}
    timed = [record for record in run.history if site in record.sites and record.sites[site].activities]
    for record in timed:
        seconds = record.sites[site].activities
        train, total = laps[record.round - record.details.staleness.get(site, 0)]
        assert seconds["train"] == pytest.approx(train, abs=TOLERANCE_SECONDS)
        if "privacy" in run.job.document()["spec"]:  # `send` returns before the masked upload
            total = record.time - run.history[record.round - 1].time
        assert sum(seconds.values()) == pytest.approx(total, abs=TOLERANCE_SECONDS)
    return [record.round for record in timed]


JOBS = {
    "evaluation": (CHUNKED, {"options": {"evaluate": True}}, {}),
    "inline": (INLINE, {}, {}),
    "sampling": (CHUNKED, {"clientsPerRound": 2, "rounds": 6}, {}),
    "cyclic": (CHUNKED, {"type": "Cyclic"}, {}),
    "fedbuff": (CHUNKED, {"type": "FedBuff", "rounds": 8, "quorum": 2}, {}),
    "masks": (CHUNKED, {}, {"privacy": {"secureAggregation": "Masks"}}),
    "aggregators": (CHUNKED, {}, {"server": {"aggregators": 2}}),
    "diff": (CHUNKED, {}, {"model": {"exchange": {"params": "Int8Diff", "dtype": "BF16"}}}),
}

pytestmark = pytest.mark.nightly


@pytest.mark.parametrize("name", JOBS)
def test_every_update_but_the_first_is_timed(new_job: Callable[..., Job], name: str) -> None:
    size, workflow, spec = JOBS[name]
    run = new_job(write_script(size), "abc", workflow={"rounds": 3, **workflow}, **spec).run()
    outcome = read_outcome(run.folder)
    for site in outcome.sites:
        rounds = [record.round for record in outcome.rounds if site.name in record.sites]
        assert check_times(run, site.name) == rounds[1:] != []
        assert f"{site.name}, waits {100 * site.time.waiting_share:.0f} %" in (run.folder / "report.html").read_text()


@pytest.mark.parametrize("size", [INLINE, CHUNKED])
def test_training_for_a_missed_round_is_not_counted(new_job: Callable[..., Job], size: int) -> None:
    workflow = {"rounds": 5, "quorum": 1, "roundTimeoutSeconds": 4}
    run = new_job(write_script(size, "time.sleep(4.5)"), "ab", workflow=workflow).run()
    assert run.missing(2) == {"b": "DeadlineExceeded"}
    assert check_times(run, "a") == [1, 2, 3, 4]
    assert check_times(run, "b") == [1, 4]


def test_training_before_a_second_download_is_not_counted(new_job: Callable[..., Job]) -> None:
    script = write_script(incident='fedjob.receive(into=dict(w=np.zeros_like(model.params["w"])))')
    run = new_job(script, "ab", workflow={"rounds": 4}).run()
    assert check_times(run, "b") == [1, 3]


@pytest.mark.parametrize("victim", ["server", "b"])
def test_an_update_that_spans_a_restart_is_not_timed(new_job: Callable[..., Job], until: Any, victim: str) -> None:
    job = new_job(write_script(incident=HOLD), "ab", workflow={"rounds": 5})
    (job / "hold").touch()
    run = job.start()
    until(lambda: (job / "trains").exists() and run.is_held(2, "b", "a"))
    run.kill(victim)
    (job / "hold").unlink()
    assert run.wait() == 0, run.story()
    assert check_times(run, "b") in ([1, 3, 4], [1, 4])  # its upload may precede its reconnection
    assert check_times(run, "a") == ([1, 4] if victim == "server" else [1, 2, 3, 4])


def test_the_pause_before_a_resume_is_not_counted(new_job: Callable[..., Job]) -> None:
    job = new_job(write_script(), "ab", workflow={"rounds": 2})
    job.run()
    assert check_times(job.run("--resume", "--set", "workflow.rounds=4"), "a") == [1, 3]


def test_sites_that_exchange_models_directly_are_not_timed(new_job: Callable[..., Job]) -> None:
    run = new_job(write_script(), "ab", workflow={"type": "Swarm", "rounds": 2}).run()
    assert check_times(run, "a") == []


def test_sites_that_queue_for_a_core_are_not_timed(new_job: Callable[..., Job]) -> None:
    script = write_script().replace("dict(a=0.2, b=0.6, c=1.2)[site]", "0.1")
    trainer = {"command": ["python", "train.py"], "env": [{"name": "OMP_NUM_THREADS", "value": "1024"}]}
    run = new_job(script, "a", workflow={"rounds": 2}, trainer=trainer).run("--sites", "2")
    assert [part.activities for part in run.history[1].sites.values()] == [{}, {}]


def test_chunks_in_the_buffers_of_a_slow_link_do_not_count_as_training(new_job: Callable[..., Job]) -> None:
    imports = f"import sys\nsys.path.append({str(Path(__file__).parents[1])!r})\nfrom harness import distant\n"
    script = write_script(500_000).replace("np.float32)})", "np.float32)}, config_file=distant.write_config(0, 1e6))")
    plain = {"exchange": {"losslessDeltas": "Never"}}
    run = new_job(imports + script, "a", workflow={"rounds": 2}, model=plain).run()
    assert check_times(run, "a") == [1]
    assert run.history[1].sites["a"].activities["download"] > 1
