"""The first job that a newcomer writes down from the page trains a model."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
from safetensors.numpy import load_file

pytestmark = pytest.mark.integration

PAGE = Path(__file__).parents[2] / "docs" / "getting-started" / "first-job.md"


def test_the_script_and_the_job_of_the_page_learn(tmp_path: Path) -> None:
    for language, name in (("python", "train.py"), ("yaml", "job.yaml")):
        [text] = re.findall(rf"^```{language}\n(.*?)^```$", PAGE.read_text("utf-8"), re.M | re.S)
        (tmp_path / name).write_text(text)
    command = [sys.executable, "-m", "fedjob.cli.main", "run", "job.yaml"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    folder = tmp_path / "runs" / "linear-01"
    errors = [json.loads(line)["metrics"]["error"] for line in (folder / "history.jsonl").read_text().splitlines()]
    assert errors == sorted(errors, reverse=True)
    assert np.allclose(load_file(folder / "model.safetensors")["weights"], [1.0, -2.0, 0.5], atol=0.05)
