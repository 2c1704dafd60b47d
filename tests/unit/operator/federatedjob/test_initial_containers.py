"""The init containers that create a job's initial model, run as processes."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from safetensors.numpy import load_file

from fedjob_operator import names


def init_containers(world: Any, folder: Path) -> list[list[str]]:
    """Return the commands of a server's init containers, with their volumes in `folder`."""
    world.submit(model={"initial": {"object": "net:weights"}})
    world.settle()
    pod = world.jobs(names.SERVER)[0]["spec"]["template"]["spec"]
    for volume in (names.FIRST_FOLDER, names.STATE_FOLDER):
        Path(f"{folder}{volume}").mkdir(parents=True)
    commands = (each["command"][1:] for each in pod["initContainers"])
    return [[sys.executable, *(f"{folder}{w}" if w.startswith("/") else w for w in words)] for words in commands]


@pytest.mark.integration
def test_the_initial_model_is_made_and_copied_once(world: Any, tmp_path: Path) -> None:
    make, copy = init_containers(world, tmp_path)
    (tmp_path / "net.py").write_text("import numpy\nweights = {'w': numpy.ones(3, 'float32')}")
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    environment["PATH"] = f"{Path(sys.executable).parent}:{os.defpath}"  # the image's `python`

    def run(command: list[str]) -> int:
        return subprocess.run(command, cwd=tmp_path, env=environment, check=False, timeout=60).returncode

    made, kept = (Path(word) for word in copy[-2:])
    made.symlink_to(tmp_path / "net.py")
    assert run(copy) != 0
    assert not kept.exists()
    made.unlink()
    assert (run(make), run(copy)) == (0, 0)
    first = made.read_bytes()
    assert load_file(made)["w"].tolist() == [1, 1, 1]
    made.write_bytes(b"another")
    assert run(copy) == 0
    assert kept.read_bytes() == first
