"""The same script by itself and in a job with one site: the models must have the same bytes."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import torch

from harness.patience import scale
from process.conftest import jobs_in

HERE = Path(__file__).parent
ROUNDS = 3


@pytest.fixture
def new_job(tmp_path: Path) -> Iterator[Callable[..., Any]]:
    """Make jobs. Afterwards, none has left a process or a key."""
    yield from jobs_in(tmp_path)


@pytest.fixture
def same_in_rounds(new_job: Callable[..., Any], tmp_path: Path) -> Callable[..., Any]:
    """Run a script in one piece, and in a job whose site is killed in its second round. Compare the models."""

    def compare(script: str, processes: int = 1, epochs: int = 1, *, overlap: bool = False, **variables: str) -> Any:
        whole, parts, path = tmp_path / "whole.pt", tmp_path / "parts.pt", str(HERE / script)
        start = (
            ["-m", "torch.distributed.run", "--standalone", "--nproc-per-node", str(processes)] if processes > 1 else []
        )
        subprocess.run(
            [sys.executable, *start, path, str(epochs * ROUNDS), str(whole)],
            check=True, env={**os.environ, **variables}, timeout=scale(200),
        )  # fmt: skip
        environment = [{"name": name, "value": value} for name, value in {**variables, "KILL_IN_ROUND": "2"}.items()]
        trainer = {"command": ["python", path, str(epochs), str(parts)], "processesPerNode": processes}
        sites = [{"name": "a", "env": environment}]
        workflow = {"rounds": ROUNDS, "options": {"evaluate": True, "overlap": overlap}}
        run = new_job("", sites, workflow=workflow, trainer=trainer).start()
        assert run.wait(200) == 0, run.story()
        assert parts.with_suffix(".killed").exists()
        one, other = torch.load(whole), torch.load(parts)
        assert list(one) == list(other)
        assert [name for name in one if not torch.equal(one[name], other[name])] == []
        return run

    return compare
