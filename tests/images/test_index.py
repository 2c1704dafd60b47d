"""The package index still has all files of the locks, for both architectures."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.integration

ROOT = Path(__file__).parents[2]
# Without images/runtime/torch-cpu.txt: PyTorch for CPU is not on PyPI.
LOCKS = ["build", "operator/requirements", "server/requirements", "runtime/requirements", "runtime/torch-cuda"]
HASH = re.compile(r"sha256:[0-9a-f]{64}")


def uv(*arguments: str) -> str:
    """Run uv and return its output. Skip the test if no index is reachable."""
    command = [str(Path(sys.executable).with_name("uv")), "pip", *arguments]
    # A local wheel of PyTorch for CPU would take precedence over the index.
    env = {name: value for name, value in os.environ.items() if name != "UV_FIND_LINKS"}
    done = subprocess.run(command, cwd=ROOT, env=env, capture_output=True, text=True, check=False, timeout=120)
    if "Failed to fetch" in done.stderr:
        pytest.skip(f"no package index is reachable: {done.stderr.strip().splitlines()[-1]}")
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.parametrize("name", LOCKS)
def test_the_index_has_all_files_of_a_lock(name: str) -> None:
    lock = f"images/{name}.txt"
    told = uv(
        "compile", "--universal", "--python-version=3.14", "--generate-hashes", "--no-annotate", "--no-header", lock
    )
    found = set(HASH.findall(told))
    assert found
    assert set(HASH.findall((ROOT / lock).read_text())) <= found


@pytest.mark.sample(3)
@pytest.mark.parametrize("machine", ["x86_64", "aarch64"])
@pytest.mark.parametrize("name", LOCKS)
def test_each_pin_has_a_wheel_and_pinned_dependencies(name: str, machine: str, tmp_path: Path) -> None:
    """A dry run, as PyTorch for CUDA alone takes gigabytes."""
    beside = ["--requirements=images/runtime/torch-cuda.txt"] if name == "runtime/requirements" else []  # for Opacus
    uv(
        "install", "--dry-run", "--require-hashes", "--only-binary=:all:", f"--python-platform={machine}-manylinux_2_28",
        "--python-version=3.14", f"--target={tmp_path}", f"--requirements=images/{name}.txt", *beside,
    )  # fmt: skip
