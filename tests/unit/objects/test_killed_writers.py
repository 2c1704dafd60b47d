"""A model file that is written again after a kill leaves no partial copy, for which the disk may have no room."""

import subprocess
import sys

import numpy as np
import pytest

from fedjob.api.config import SiteConfig
from fedjob.client import messages
from fedjob.client.ranks.task_folder import TaskFolder
from fedjob.server import model_from_code
from fedjob.tensors.safetensors import flatten
from fedjob.transport.objects.tensor_file import read_values, write_values
from fedjob.transport.wire import wire_pb2 as wire

KILLED_WRITER = """
import os, signal, sys
from pathlib import Path
from fedjob.base.files import atomic_writer

with atomic_writer(Path(sys.argv[1])):
    os.kill(os.getpid(), signal.SIGKILL)
"""


def copy_initial_model(model, target):
    model_from_code.copy(model.path, target)


def store_task(model, target):
    part = wire.Part(name="control", size=model.size, digest=model.digest, data=model.path.read_bytes())
    config = SiteConfig.model_construct(work=target.parent)
    messages.store(None, wire.Task(parts=[part]), {}, config, [target])


def write_answer(model, target):
    encoder = flatten(read_values(model.path))
    announce = wire.Announce(parts=[wire.Part(name="params", size=encoder.layout.size)])
    TaskFolder(target.parent).write_answer(announce, [encoder])


@pytest.mark.parametrize("write", [copy_initial_model, store_task, write_answer])
def test_the_next_write_deletes_the_partial_file(tmp_path, write):
    model = write_values(tmp_path / "model", {"w": np.arange(3.0)})
    target = tmp_path / "answer-params"
    subprocess.run([sys.executable, "-c", KILLED_WRITER, target], check=False)
    [partial] = tmp_path.glob(".*")

    write(model, target)
    assert not partial.exists()
    assert read_values(target)["w"].tolist() == [0, 1, 2]
