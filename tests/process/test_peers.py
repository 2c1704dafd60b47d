"""Workflows whose models stay at the sites, with real processes: the server's data path is idle, and kills do no harm."""

from __future__ import annotations

import os
import random
import signal
from collections import Counter
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import pytest

from fedjob.workflows.sampling import rank

if TYPE_CHECKING:
    from conftest import Job, Started

SITES, ROUNDS, SEED = ("a", "b", "c"), 5, 20261225

# A site works for as long as the file hold-SITE-ROUND exists.
SCRIPT = """
import time
from pathlib import Path
import numpy as np
import fedjob

SIZE = 1_200_000
fedjob.init({"w": np.zeros(SIZE, np.float32)})
site = fedjob.get_site_name()
while fedjob.is_running():
    model = fedjob.receive()
    number = model.current_round
    with open("tasks", "a") as f:
        f.write(f"{number} {site}\\n")
    while Path(f"hold-{site}-{number}").exists():
        time.sleep(0.002)
    noise = np.random.default_rng([number, ord(site)]).standard_normal(SIZE, np.float32)
    params = {"w": np.float32(0.9) * model.params["w"] + noise}
    fedjob.send(fedjob.FLModel(params=params, metrics={"round": number}, meta={"num_examples": ord(site)}))
"""


@pytest.fixture(scope="module")
def fedavg(shared_job: Callable[..., Job]) -> Started:
    return shared_job(SCRIPT, SITES, workflow={"rounds": ROUNDS, "quorum": 3}).run()


@pytest.mark.parametrize(
    ("kind", "peers"),
    [
        ("Swarm", "Auto"),
        pytest.param("Gossip", "Auto", marks=pytest.mark.nightly),
        pytest.param("PeerCyclic", "Auto", marks=pytest.mark.nightly),
        pytest.param("Swarm", "Relay", marks=pytest.mark.nightly),
    ],
)
def test_no_byte_of_a_model_passes_the_server_unless_it_relays(
    kind: str, peers: str, new_job: Callable[..., Job], until: Callable[..., Any]
) -> None:
    options = {"peers": peers, "publish": False, "evaluate": True}
    job = new_job(SCRIPT, SITES, workflow={"type": kind, "rounds": 2, "quorum": 3, "options": options})
    (gate := job / "hold-a-2").touch()
    run = job.start("--metrics")
    until(lambda: len(job.lines("tasks")) == 3 * len(SITES))  # every script has the final model
    found = run.server_metrics()
    gate.unlink()
    assert run.wait() == 0, run.story()
    assert (found["fedjob_server_completed_rounds"], found["fedjob_server_bytes"] > 0) == (2, peers == "Relay")
    assert all(record.transfers for record in run.history)
    assert not list(run.folder.rglob("*.safetensors"))


@pytest.mark.nightly
@pytest.mark.parametrize("peers", ["Auto", "Relay"])
def test_law_swarm_is_fedavg_with_leaders_and_the_server_killed(
    peers: str, new_job: Callable[..., Job], fedavg: Started, until: Callable[..., Any]
) -> None:
    print(f"seed {SEED}")  # noqa: T201 - shown when the test fails
    chance, policy = random.Random(SEED), {"serverRestarts": 50, "siteRestarts": 50, "siteLostSeconds": 100}
    workflow = {"type": "Swarm", "rounds": ROUNDS, "quorum": 3, "options": {"peers": peers}}
    job = new_job(SCRIPT, SITES, workflow=workflow, failurePolicy=policy)
    ranks = [rank(SITES, 0, t) for t in range(ROUNDS)]
    for t in range(ROUNDS):
        for site in SITES:
            (job / f"hold-{site}-{t}").touch()
    run = job.start()
    for t, (leader, *others) in enumerate(ranks):
        journal = run.folder / "state" / f"round-{t:06d}" / "journal.jsonl"
        until(lambda t=t: len(job.lines("tasks")) == (t + 1) * len(SITES))
        (job / f"hold-{leader}-{t}").unlink()
        until(lambda path=journal: '"ask":["Train",0],"site"' in path.read_text())
        # Stopped, it cannot finish the round before the kill.
        os.kill(run.pid(leader), signal.SIGSTOP)
        for site in others:
            (job / f"hold-{site}-{t}").unlink()
        until(lambda path=journal: '"ask":["Train",0],"sites"' in path.read_text())
        run.kill(*chance.choice([[leader], [leader, "server"], [leader, "server", chance.choice(others)]]))
    assert run.wait() == 0, run.story()
    assert run.model == fedavg.model
    assert [r.model_digest for r in run.history] == [r.model_digest for r in fedavg.history]
    assert Counter(job.lines("tasks")) == Counter(fedavg.job.lines("tasks"))


@pytest.mark.nightly
def test_scripts_that_count_their_rounds_end_after_the_mean_and_a_run_can_be_extended(
    new_job: Callable[..., Job], fedavg: Started
) -> None:
    script = SCRIPT + "    if number == model.total_rounds - 1:\n        break\n"
    job = new_job(script, SITES, workflow={"type": "Swarm", "rounds": 2, "quorum": 3})
    job.run()
    assert job.run("--resume", "--set", f"workflow.rounds={ROUNDS}").model == fedavg.model


LEADING = """
from dataclasses import replace
from fedjob.model.task_kinds import TRAIN, TaskKind, table
from fedjob.workflows.aggregation import mean
from fedjob.workflows.fedavg import State, start
from fedjob.workflows.peers import Message, Train

TASK_KINDS = table(replace(TRAIN, within=("Lead",)), TaskKind("Lead", returns=("params",)))

def server(peers, s, w, o):
    for t in range(s.round, w.rounds):
        yield (s := State(t + 1, peers.ask("a", Message("Lead", t, {"params": s.model})).parts["params"]))

def lead(task, peers):
    updates = peers.ask_all(peers.clients, Train(round=task.round, params=task.parts["params"]), quorum=3).all()
    return Message("Lead", task.round, {"params": mean(updates, "params")})

def client(peers, o):
    peers.serve("Lead", lead)
"""


@pytest.mark.nightly
def test_encrypted_messages_that_wait_at_the_server_open_after_a_resume_with_new_certificates(new_job, fedavg, until):
    job = new_job(SCRIPT, SITES, workflow={"type": "Custom", "file": "leading.py", "rounds": ROUNDS})
    (job / "leading.py").write_text(LEADING)
    (gate := job / "hold-c-1").touch()
    run = job.start()
    until(lambda: len(list(run.folder.glob("state/round-000001/*.fedjob_sealed_result"))) == 2)
    run.popen.send_signal(signal.SIGINT)
    run.wait()
    gate.unlink()
    assert job.run("--resume").model == fedavg.model
