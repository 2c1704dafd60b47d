"""fedjob works with the lowest versions that it permits, and so installs beside packages that need old ones."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from safetensors.numpy import load_file

from fedjob.telemetry.records import read_history
from harness import environments, sampling
from harness.sources import ROOT
from process.conftest import make_job

pytestmark = pytest.mark.integration

SCRIPT = """
import google.protobuf, numpy as np
import fedjob

fedjob.init({"w": np.zeros((40, 40), np.float32)})
while fedjob.is_running():
    w = fedjob.receive().params["w"]
    versions = {"numpy": float(np.__version__[:3]), "protobuf": int(google.protobuf.__version__[0])}
    fedjob.send(fedjob.FLModel(params={"w": w + np.float32(0.25)}, metrics=versions))
"""
# The tests of code that calls the dependencies.
TESTS = (
    *(f"tests/unit/{name}" for name in (
        "api", "cli", "client", "differential_privacy", "export", "filters", "jobfile", "model", "objects", "policy",
        "report", "secure_aggregation", "security", "tables", "telemetry", "test_partition.py", "tensors", "wire",
        "workflows",
    )),
    *(f"tests/process/test_{name}.py" for name in ("certificates", "hostile", "metrics", "renewal", "revocation")),
)  # fmt: skip


@pytest.fixture(scope="module")
def lowest(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The Python of a plain installation with the lowest versions."""
    return environments.lowest(tmp_path_factory.mktemp("lowest"))


@pytest.mark.nightly
def test_a_job_runs_with_sites_of_the_lowest_and_the_locked_versions(lowest: Path, tmp_path: Path) -> None:
    """The masks of the sites cancel only if they are the same in both versions."""
    pythons = {"a": lowest, "b": sys.executable, "c": lowest}
    sites = [{"name": name, "env": [{"name": "PYTHON", "value": str(python)}]} for name, python in pythons.items()]
    spec = {"workflow": {"rounds": 2}, "privacy": {"secureAggregation": "Masks"}}
    job = make_job(tmp_path, SCRIPT, sites, trainer={"command": ["sh", "-c", 'exec "$PYTHON" train.py']}, **spec)
    for number, runner in enumerate((lowest, sys.executable), 1):  # it also runs the server
        done = subprocess.run(
            [runner, "-m", "fedjob.cli.main", "run", "job.yaml"], cwd=job.folder, capture_output=True, text=True
        )
        assert done.returncode == 0, done.stdout + done.stderr
        folder = job / "runs" / f"job-{number:02d}"
        assert load_file(folder / "model.safetensors")["w"] == pytest.approx(0.5)
        told = read_history(folder / "history.jsonl")[-1].sites
        assert told["a"].metrics == {"numpy": 2.3, "protobuf": 5} != told["b"].metrics
        assert (folder / "report.html").is_file()


def test_the_listed_tests_exist() -> None:
    assert [path for path in TESTS if not (ROOT / path).exists()] == []


@pytest.mark.nightly
def test_arithmetic_gives_the_same_bytes(lowest: Path) -> None:
    script = Path(__file__).with_name("arithmetic.py")
    old, new = (json.loads(subprocess.check_output([python, script])) for python in (lowest, sys.executable))
    assert old == new


@pytest.mark.nightly
@pytest.mark.timeout(3600)
def test_the_tests_pass_with_the_lowest_versions(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv(sampling.SEED_VARIABLE, raising=False)  # CI's examples suffice to reach each dependency
    python = environments.lowest(tmp_path, *environments.EXTRAS, "tables")
    tools = ["pytest", "pytest-timeout", "hypothesis", "safetensors", "openpyxl", "opacus", "scikit-learn", "kopf"]
    tools += ["frictionless", "chardet<6"]  # the lowest requests warns of a later chardet
    kept = ["--constraints", tmp_path / "pins.txt"]
    environments.uv("pip", "install", "--python", python, *kept, *tools, environments.require_torch())
    command = [python, "-m", "pytest", "-p", "no:cacheprovider", "--tb=short", *TESTS]
    subprocess.run(command, cwd=ROOT, env={**os.environ, "ONLY": ""}, check=True)


@pytest.mark.nightly
@pytest.mark.parametrize(
    "other",
    ["flwr==1.42.*", "flwr[simulation]==1.42.*", "nemo-toolkit[asr]==3.0.*", "tensorflow==2.22.*", "wandb==0.25.*"],
)
def test_it_resolves_beside(other: str, tmp_path: Path) -> None:
    (tmp_path / "wanted.txt").write_text(
        "\n".join([other, *environments.requirements(*environments.EXTRAS, "tensorboard")])
    )
    resolved = environments.uv("pip", "compile", "--python", sys.executable, tmp_path / "wanted.txt")
    assert f"\n{Requirement(other).name}==" in resolved
