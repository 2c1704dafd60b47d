"""`fedjob download --checkpoint` against the state of a real server, with the real remote programs."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path

import numpy as np
import pytest
import yaml
from safetensors.numpy import load_file, save_file

from fedjob.api.v1alpha1.names import INITIAL_FILE, STATE_FOLDER
from fedjob.cluster.downloads.checkpoint import save
from fedjob.cluster.downloads.hold_checkpoint import hold
from fedjob.cluster.errors import ClusterError, StreamCut, TargetExists
from fedjob.cluster.volumes.pod_files import NoSuchFile
from fedjob.server.state import checkpoint
from fedjob.transport.objects import disk_space
from fedjob.transport.objects.tensor_file import in_memory

NUMBERS = 300_000  # enough for a server to reuse the file
JOB = {"metadata": {"name": "digits"}, "spec": {"workflow": {"rounds": 20}, "sites": [{"name": "a"}]}}
SCRIPT = """
import fedjob, numpy as np
with fedjob.init():
    while fedjob.is_running():
        head = fedjob.receive().params["head"]
        fedjob.send(fedjob.FLModel(params={"head": head + np.float16(0.3)}, meta={"num_examples": 1}))
"""


@dataclass
class State:
    """The state of a workflow."""

    round: int
    model: object


@dataclass
class Volume:
    """A server's volume. trains: each read of a model breaks off after a while, and two more rounds complete."""

    folder: Path
    job: dict = field(default_factory=lambda: JOB)
    trains: bool = False
    rounds: int = 0

    def complete(self, rounds, *, synced=True):
        """Write a checkpoint as a server does."""
        self.rounds, place, recycled = rounds, self.folder / "state/checkpoint", self.folder / "state/recycled"
        model = in_memory({"w": np.full(NUMBERS, rounds, np.float32)})
        checkpoint.save(place, State(rounds, model), 0.0, recycled=recycled)
        if synced:
            checkpoint.make_durable(place, recycled=recycled)
        return self

    async def output(self, command):
        """See `pod_files.Volume`."""
        words = [word.replace(STATE_FOLDER, str(self.folder)) for word in command[1:]]
        return subprocess.run([sys.executable, *words], capture_output=True, check=True).stdout

    async def read(self, name, offset):
        """See `pod_files.Volume`."""
        if not (path := self.folder / name.removeprefix("../")).exists():
            raise NoSuchFile(name)
        data = path.read_bytes()
        yield len(data).to_bytes(8, "big") + data[offset : offset + NUMBERS if self.trains else None]
        self.complete(self.rounds + 1).complete(self.rounds + 1)
        raise StreamCut("the link is down")


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch):
    (tmp_path / "home").mkdir()
    monkeypatch.chdir(tmp_path / "home")


def saved(volume, output=None):
    rounds, file = asyncio.run(save(volume, output))
    assert [path.name for path in Path().iterdir()] == [file.name]
    assert not list(volume.folder.rglob(".download-*"))
    return rounds, file


def test_a_download_that_takes_many_rounds_gets_the_model_that_it_began_with(tmp_path):
    volume = Volume(tmp_path, trains=True).complete(4)
    Path(".digits.safetensors.round-0123456789.part").write_bytes(b"of an earlier checkpoint")
    rounds, file = saved(volume)
    assert (rounds, file.name, set(load_file(file)["w"])) == (4, "digits-round-4.safetensors", {4})
    assert volume.rounds > 10


@pytest.mark.parametrize("damaged", ["checkpoint.json", "model-000005.safetensors"])
@pytest.mark.usefixtures("printed_events")
def test_after_a_power_cut_the_last_synced_checkpoint_is_taken(tmp_path, capsys, damaged):
    volume = Volume(tmp_path).complete(4).complete(5, synced=False)
    with (tmp_path / "state/checkpoint" / damaged).open("r+b") as file:
        file.seek(-100, 2)
        file.write(bytes(100))
    rounds, file = saved(volume)
    assert (rounds, set(load_file(file)["w"])) == (4, {4})
    assert "taking the last one synced" in capsys.readouterr().err


@pytest.mark.parametrize("synced", [True, False])
@pytest.mark.usefixtures("printed_events")
def test_a_full_volume_gives_its_newest_checkpoint_without_a_word_of_damage(tmp_path, capsys, synced):
    class Full(Volume):
        async def output(self, command):
            printed = await super().output(command)
            disk_space.drop_downloads(self.folder / "state")  # as a server does each second while it waits for space
            return printed

    rounds, file = saved(Full(tmp_path).complete(4).complete(5, synced=synced))
    assert (rounds, set(load_file(file)["w"])) == (5, {5})
    assert "damaged" not in capsys.readouterr().err


def test_a_damaged_model_is_not_saved(tmp_path):
    volume = Volume(tmp_path).complete(4)
    (tmp_path / "state/checkpoint/model-000004.safetensors").write_bytes(b"short")
    with pytest.raises(ClusterError, match="round 4 is damaged"):
        saved(volume)
    assert not list(Path().iterdir())


def test_the_initial_model_is_not_passed_off_as_a_trained_one(tmp_path):
    with pytest.raises(ClusterError, match="no trained model yet"):
        saved(Volume(tmp_path).complete(0))


def test_another_file_of_the_default_name_is_kept(tmp_path):
    Path("digits-round-4.safetensors").write_bytes(b"mine")
    with pytest.raises(TargetExists, match="--force"):
        saved(Volume(tmp_path).complete(4))
    assert Path("digits-round-4.safetensors").read_bytes() == b"mine"


def test_a_server_without_room_takes_back_what_a_killed_download_holds(tmp_path):
    Volume(tmp_path).complete(4)
    link = tmp_path / "state/checkpoint" / hold(tmp_path / "state/checkpoint/checkpoint.json")["held"]
    disk_space.claim(tmp_path / "state", tmp_path / "state/recycled", {"a": 1}, 0)
    assert link.stat().st_nlink == 2
    with pytest.raises(OSError, match="needed for updates"):
        disk_space.claim(tmp_path / "state", tmp_path / "state/recycled", {"a": 2**60}, 0)
    assert not link.exists()


@pytest.mark.integration
def test_a_checkpoint_has_the_bytes_of_a_final_model_with_the_tensors_that_no_site_trains(tmp_path):
    start = tmp_path / "volume" / Path(INITIAL_FILE).relative_to(STATE_FOLDER)
    start.parent.mkdir(parents=True)
    save_file({"body": np.arange(5, dtype=np.int64), "head": np.ones(3, np.float16)}, start)
    model = {"initial": {"path": str(start)}, "exchange": {"include": ["head"]}}
    spec = {
        "workflow": {"rounds": 2},
        "trainer": {"files": {"train.py": SCRIPT}},
        "sites": [{"name": "a"}],
        "model": model,
    }
    job = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": JOB["metadata"], "spec": spec}
    (tmp_path / "job.yaml").write_text(yaml.safe_dump(job))
    subprocess.run([sys.executable, "-m", "fedjob.cli.main", "run", "job.yaml"], cwd=tmp_path, check=True)
    [final] = {path.resolve() for path in tmp_path.glob("runs/*/model.safetensors")}
    (final.parent / "state").rename(tmp_path / "volume/state")
    rounds, file = saved(Volume(tmp_path / "volume", job), Path("got.safetensors"))
    assert (rounds, file.read_bytes()) == (2, final.read_bytes())
    assert list(load_file(file)["body"]) == [0, 1, 2, 3, 4]
