"""The archive of a volume, made while a server saves checkpoints and reuses their files."""

from __future__ import annotations

import inspect
import subprocess
import sys
import threading
from dataclasses import dataclass

import numpy as np
import pytest

from fedjob.cluster.volumes import volume_archive
from fedjob.server.state import checkpoint
from fedjob.tensors.tree import Tree, in_memory

PROGRAM = [sys.executable, "-c", inspect.getsource(volume_archive)]


@dataclass(frozen=True)
class State:
    """A workflow's state."""

    round: int
    model: Tree


@pytest.mark.integration
def test_every_archive_of_a_training_server_has_a_whole_checkpoint(tmp_path):
    volume, stop, saved = tmp_path / "volume", threading.Event(), threading.Event()
    folder, recycled = volume / "state/checkpoint", volume / "state/recycled"

    def train():
        number = 0
        while not stop.wait(0.005):
            number += 1
            model = in_memory({"w": np.full(5 << 20, number, np.float32)})
            checkpoint.save(folder, State(number, model), 0.0, recycled=recycled)
            checkpoint.make_durable(folder, recycled=recycled)
            saved.set()

    server = threading.Thread(target=train)
    server.start()
    rounds = set()
    try:
        saved.wait()
        while len(rounds) < 5:
            (copy := tmp_path / "copy").mkdir(exist_ok=True)
            archive = subprocess.run([*PROGRAM, "pack", str(volume)], capture_output=True, check=True).stdout
            with subprocess.Popen(
                [*PROGRAM, "unpack", str(copy), str(len(archive))], stdin=subprocess.PIPE
            ) as unpacking:
                unpacking.stdin.write(archive)
                unpacking.stdin.flush()
                assert unpacking.wait() == 0, "it ends although its input stays open"
            (copy / "state/checkpoint/durable.json").unlink()  # so that nothing falls back to it
            state, _ = checkpoint.load(copy / "state/checkpoint", State)
            rounds.add(state.round)
    finally:
        stop.set()
        server.join()
    assert not list(folder.glob(".download-*"))
