"""A restarted server that finds less state than its job has had."""

from __future__ import annotations

import shutil

import numpy as np
import pytest

from fedjob import FLModel
from fedjob.api.config import COMPLETED_ROUNDS_VARIABLE
from fedjob.errors import FedJobError

MODEL = FLModel(params={"w": np.ones(4, np.float32)})


@pytest.fixture
def in_round_2(host, tmp_path):
    """A killed server, its site with the task of round 2, and a copy of the server's folder from round 0."""
    run = host("a", workflow={"rounds": 3})
    site = run.puppet("a")
    site.offer(MODEL.params)
    first = site.task(number=0)
    shutil.copytree(run.folder / "state" / "checkpoint", tmp_path / "snapshot", ignore=shutil.ignore_patterns(".*"))
    site.answer(first, MODEL)
    site.answer(site.task(number=1), MODEL)
    task = site.task(number=2)
    run.popen.kill()
    run.popen.wait()
    return run, site, task


def test_a_server_without_its_state_fails_the_job_and_tells_the_site(in_round_2):
    run, site, _ = in_round_2
    shutil.rmtree(run.folder / "state")
    run.serve_again(**{COMPLETED_ROUNDS_VARIABLE: "2"})
    with pytest.raises(FedJobError, match="the state of 2 completed rounds is missing"):
        site.connection.wait_for(lambda _: None, 60)
    assert (run.wait(), run.status["reason"]) == (1, "StateLost")


@pytest.mark.nightly
def test_a_server_with_an_older_state_warns_and_its_site_goes_back_with_it(in_round_2, tmp_path):
    run, site, task = in_round_2
    shutil.rmtree(run.folder / "state")
    shutil.copytree(tmp_path / "snapshot", run.folder / "state" / "checkpoint")
    run.serve_again(**{COMPLETED_ROUNDS_VARIABLE: "2"})
    assert site.answer(task, MODEL).reason == "PastRound"
    for number in range(3):
        assert site.answer(site.task(number=number), MODEL).accepted
    assert "the server's volume has only 0 of 2 completed rounds; the others run again" in run.log("server")
