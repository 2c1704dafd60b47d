"""What the commands get from a job whose claim is going or gone."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

import numpy as np
import pytest

from fedjob.cli.cluster.claim import mountable
from fedjob.cli.cluster.errors import ClusterError
from fedjob.cli.cluster.latest_model import _fetch_model
from fedjob.cli.cluster.pod_files import NoSuchFile
from fedjob.objects.tensor_file import open_tensor_file, read_values, write_values
from fedjob.state import checkpoint

NEW = {"metadata": {"name": "digits"}}
TRAINED = {**NEW, "status": {"progress": {"completedRounds": 3}}}
CLAIM = {"metadata": {"name": "fj-digits"}, "spec": {"volumeName": "pv-1"}}


@pytest.mark.parametrize(
    ("job", "claims", "said"),
    [
        (NEW, [], "has not started"),
        (TRAINED, [], "the claim was deleted"),
        (TRAINED, [{**CLAIM, "status": {"phase": "Lost"}}], "has no PersistentVolume"),
        (TRAINED, [{**CLAIM, "metadata": {"name": "fj-digits", "deletionTimestamp": "x"}}], "being deleted.* pv-1"),
    ],
)
def test_no_pod_is_started_that_could_not_mount_the_claim(job, claims, said):
    with pytest.raises(ClusterError, match=said):
        mountable(job, claims)
    assert mountable(job, [CLAIM]) == CLAIM


@dataclass
class State:
    """The state of a workflow."""

    round: int
    model: object


class TrainingServer:
    """A volume on which a round completes right after the first file is read."""

    def __init__(self, folder, rounds):
        self.folder, self.later = folder, [rounds + 1]
        (folder / "run").mkdir()
        self.complete(rounds)

    def complete(self, rounds):
        """Write a checkpoint, and remove the one before."""
        made = write_values(self.folder / f"{rounds}", {"w": np.full(3, rounds, np.float32)})
        checkpoint.save(self.folder / "state/checkpoint", State(rounds, open_tensor_file(made.path, made.digest)), 0.0)
        checkpoint.make_durable(self.folder / "state/checkpoint")

    async def read(self, name, offset):
        """See `Volume.read`."""
        if not (path := self.folder / "run" / name).exists():
            raise NoSuchFile(name)
        data = path.read_bytes()
        if self.later:
            self.complete(self.later.pop())
        yield len(data).to_bytes(8, "big") + data[offset:]


def test_the_latest_model_is_fetched_again_if_a_round_replaces_it(tmp_path):
    rounds, _ = asyncio.run(_fetch_model(TrainingServer(tmp_path, 4), "digits", tmp_path / "part"))
    assert (rounds, list(read_values(tmp_path / "part")["w"])) == (5, [5.0] * 3)


def test_the_initial_model_is_not_passed_off_as_a_trained_one(tmp_path):
    with pytest.raises(ClusterError, match="no trained model"):
        asyncio.run(_fetch_model(TrainingServer(tmp_path, 0), "digits", tmp_path / "part"))
