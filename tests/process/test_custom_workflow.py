"""A user's own workflow in real processes: its part at the sites, and how it fails."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

import fedjob
from fedjob.errors import ConfigError, JobFailed

TRAIN = """
import fedjob, numpy
fedjob.init({"w": numpy.zeros(1)})
while fedjob.is_running():
    fedjob.send(fedjob.FLModel(params=fedjob.receive().params))
"""
WITH_CLIENT = """
from fedjob.model.task_kinds import TaskKind, table
from fedjob.workflows.aggregation import combine
from fedjob.workflows.fedavg import State, start
from fedjob.workflows.peers import Message

TASK_KINDS = table(TaskKind("Count"))

def client(peers, options):
    peers.serve("Count", lambda task, site: Message("Count", task.round, metrics={"n": len(site.me)}))

def server(peers, s, workflow, options):
    n = peers.ask("abc", Message("Count", 0)).metrics["n"]
    yield State(1, combine(lambda w: w + n, s.model))
"""
RAISES_WHEN_WRITTEN = """from fedjob.workflows.aggregation import combine
def aggregate(model, updates, options):
    return combine(lambda w: 1 / 0, model)
"""


def run(folder: Path, code: str, file: str = "mine.py") -> Any:
    spec = {
        "workflow": {"type": "Custom", "file": file, "rounds": 1},
        "trainer": {"files": {"train.py": TRAIN, "mine.py": code}},
        "sites": [{"name": "abc"}],
    }
    job = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "own"}, "spec": spec}
    return fedjob.run(job, runs=folder)


def test_the_client_part_runs_at_the_site(tmp_path: Path) -> None:
    assert run(tmp_path, WITH_CLIENT).model["w"].tolist() == [3]


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("code", "message"),
    [(RAISES_WHEN_WRITTEN, "3: ZeroDivisionError: division by zero"), ("import absent", "1: ModuleNotFoundError")],
    ids=["raises", "invalid"],
)
def test_a_mistake_fails_the_job_without_a_restart(tmp_path: Path, code: str, message: str) -> None:
    with pytest.raises(JobFailed, match=f"^WorkflowFailed: mine.py:{message}"):
        run(tmp_path, code)
    assert next(tmp_path.rglob("server.log")).read_text().count("listening on port") == 1


def test_a_missing_file_is_named(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"spec\.workflow\.file: other\.py is not in spec\.trainer\.files"):
        run(tmp_path, "", "other.py")
