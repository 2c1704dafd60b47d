"""The example in which three companies tune a frozen language model. FULL=1 adds seeds and a large model."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

EXAMPLE = Path(__file__).parents[2] / "examples" / "sentiment"
CASES = [
    ("job.yaml", 0, 1),
    pytest.param("job.yaml", 1, 1, marks=pytest.mark.full),
    pytest.param("job.yaml", 2, 1, marks=pytest.mark.full),
    pytest.param("llm-lora.yaml", 0, 1, marks=pytest.mark.full),
    # Rounding decides who is ahead in earlier rounds; see the README.
    pytest.param("llm-p-tuning.yaml", 0, 4, marks=pytest.mark.full),
]


@pytest.mark.timeout(3600)
@pytest.mark.nightly
@pytest.mark.parametrize(("job", "seed", "first"), CASES)
def test_what_all_learn_is_better_than_what_each_learns_alone(job: str, seed: int, first: int, tmp_path: Path) -> None:
    """The common model must be better after this many rounds, and after each later one."""
    command = [sys.executable, "-m", "fedjob.cli.main", "run", str(EXAMPLE / job), "--set", f"workflow.seed={seed}"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-3000:]
    [run] = (tmp_path / "runs").iterdir()
    common = [json.loads(line)["metrics"]["eval_loss"] for line in (run / "history.jsonl").read_text().splitlines()]
    alone: dict[int, list[float]] = {}
    for line in (run / "metrics.jsonl").read_text().splitlines():
        logged = json.loads(line)
        if logged["key"] == "own_loss":
            alone.setdefault(logged["round"], []).append(logged["value"])
    assert [len(found) for found in alone.values()] == [3] * len(common)
    assert all(common[t] < min(alone[t]) for t in range(first, len(common))), (common, alone)
