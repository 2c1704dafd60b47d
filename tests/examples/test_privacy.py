"""The example of secure aggregation and differential privacy, with real processes."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

FOLDER = Path(__file__).parents[2] / "examples" / "privacy"
pytestmark = [pytest.mark.nightly, pytest.mark.timeout(900)]


def printed(picture: Path, *command: str) -> str:
    """Run a program of the example, which must draw this picture, and return its output."""
    arguments = [sys.executable, *command, "--out", str(picture.parent)]
    ran = subprocess.run(arguments, cwd=FOLDER, capture_output=True, text=True, check=False)
    assert ran.returncode == 0, ran.stdout + ran.stderr
    assert picture.read_bytes().startswith(b"\x89PNG")
    return ran.stdout


@pytest.mark.full
def test_masks_cost_no_accuracy_and_noise_costs_some(tmp_path: Path) -> None:
    output = printed(tmp_path / "accuracy.png", "accuracy.py", "--epsilons", "0.25")
    found = {job: float(value) for job, value in re.findall(r"^accuracy: (\w+) \S+ (\S+)$", output, re.M)}
    assert found["plain"] > 0.83
    assert found["masks"] == pytest.approx(found["plain"], abs=0.03)  # the batches differ
    assert found["both"] > 0.72
    assert found["dp"] < found["both"] - 0.05


def test_a_planted_layer_reveals_images_through_a_secure_sum_but_not_through_noise(tmp_path: Path) -> None:
    output = printed(tmp_path / "reconstruction.png", "reconstruct.py")
    plain, masked, secure_sum, noised = map(int, re.findall(r"^recovered: .*: (\d+) of", output, re.M))
    assert plain >= 26
    assert secure_sum >= 60
    assert masked == noised == 0
