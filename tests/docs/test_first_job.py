"""The commands with which the page begins train a model. That `track` writes what TensorBoard reads: tests/trainers."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from harness.templates import assert_learned

PAGE = Path(__file__).parents[2] / "docs" / "getting-started" / "first-job.md"


@pytest.mark.parametrize(
    "sites", [pytest.param(2, marks=pytest.mark.integration), pytest.param(20, marks=pytest.mark.nightly)]
)
def test_the_commands_of_the_page_learn(tmp_path: Path, sites: int) -> None:
    commands, track, *_ = re.findall(r"^```sh\n(.*?)^```$", PAGE.read_text("utf-8"), re.M | re.S)
    script = commands.replace("--sites 20", f"--sites {sites}")
    variables = {**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "OMP_NUM_THREADS": "1"}
    done = subprocess.run(["sh", "-ec", script], cwd=tmp_path, env=variables, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    assert_learned(tmp_path / "my-project" / track.split()[2], sites)
