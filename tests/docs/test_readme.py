"""The loop and the job of the README make a model."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
import yaml
from safetensors.numpy import load_file

from fedjob.jobfile import validate

ROOT = Path(__file__).parents[2]
README = (ROOT / "README.md").read_text()
# What the loop takes for granted: a model, its training and its score.
GIVEN = """
import numpy as np

class MyNet:
    def __init__(self):
        self.weights = {"w": np.zeros(3, np.float32)}
    def state_dict(self):
        return dict(self.weights)
    def load_state_dict(self, state):
        self.weights = dict(state)

def train(model):
    model.weights["w"] = model.weights["w"] + 1

def evaluate(model):
    return float(model.weights["w"][0]) / 10

train_set = test_set = range(4)
"""


def block(language: str, begin: str) -> str:
    """The block of the page that begins so."""
    [found] = [b for b in re.findall(rf"^```{language}\n(.*?)^```$", README, re.M | re.S) if b.startswith(begin)]
    return str(found)


def test_the_loop_and_the_job_of_the_page_make_a_model(tmp_path: Path) -> None:
    job = block("yaml", "apiVersion: fedjob.dev")
    assert validate(yaml.safe_load(job)).spec.workflow.rounds == 10
    (tmp_path / "job.yaml").write_text(job.replace("rounds: 10", "rounds: 2"))
    (tmp_path / "train.py").write_text(GIVEN + block("python", "import fedjob"))
    command = [sys.executable, "-m", "fedjob.cli.main", "run", "job.yaml"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    [model] = (tmp_path / "runs").glob("my-model-*/model.safetensors")
    assert np.array_equal(load_file(model)["w"], np.full(3, 2, np.float32))
    rounds = [json.loads(line) for line in model.with_name("history.jsonl").read_text().splitlines()]
    assert [r["metrics"]["accuracy"] for r in rounds if r.get("kind", "Train") == "Train"] == [0.0, pytest.approx(0.1)]


@pytest.mark.integration
def test_the_demo_prints_the_lines_of_the_page(tmp_path: Path) -> None:
    [job] = re.findall(r"^demo:.*\n.* run (.*)", (ROOT / "Makefile").read_text(), re.M)
    command = [sys.executable, "-m", "fedjob.cli.main", "run", ROOT / job]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True)
    printed = done.stdout + done.stderr
    assert [line for line in block("text", "final evaluation").splitlines() if line not in printed] == []
    assert "warning" not in printed


def test_the_readme_starts_with_its_commands() -> None:
    first_screen = "\n".join(README.splitlines()[:35])
    positions = [first_screen.index(command) for command in ("make demo", "make test", "helm install", "kubectl apply")]
    assert positions == sorted(positions)


def test_the_demo_sites_allow_the_hubs_default_image() -> None:
    hub = yaml.safe_load((ROOT / "charts/fedjob/values.yaml").read_text())
    [rule] = yaml.safe_load((ROOT / "charts/fedjob-site/demo.yaml").read_text())["policy"]["rules"]
    assert {"repository": f"localhost/{hub['runtimeImage']['repository']}"} in rule["images"]


def test_the_readme_has_the_tested_commands_of_the_quickstart() -> None:
    quickstart = (ROOT / "docs/getting-started/first-job.md").read_text("utf-8")
    commands = re.sub(r"(pip install|python3 -m venv) .*\n", "", block("sh", "python3 -m venv "))
    assert commands == re.findall(r"^```sh\n(.*?)^```$", quickstart, re.M | re.S)[0]
