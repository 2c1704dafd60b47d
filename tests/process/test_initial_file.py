"""`spec.model.initial.path` in a local run: what is refused, what a mismatch says, and what the lineage records."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from fedjob import JobFailed
from fedjob.results.export.source import read_lineage
from fedjob.telemetry.records import InitialModel
from fedjob.transport.objects.tensor_file import write_values

SCRIPT = """
import numpy as np
import fedjob

own = {"w": np.zeros(4, np.float32)}
fedjob.init(own)
while fedjob.is_running():
    own |= {name: value for name, value in fedjob.receive().params.items() if name in own}
    own["w"] += 1
    fedjob.send(fedjob.FLModel(params=own, meta={"num_examples": 1}))
"""


def test_a_file_with_other_names_fails_the_job_with_file_and_tensor(
    new_job: Callable[..., Any], tmp_path: Path
) -> None:
    file = write_values(tmp_path / "ddp.safetensors", {"module.w": np.ones(4, np.float32)})
    job = new_job(SCRIPT, "a", workflow={"rounds": 1}, model={"initial": {"path": str(file.path)}})
    job.run(code=1)
    assert "first missing: 'module.w'" in job.output.splitlines()[-1]
    assert "the tensors of ddp.safetensors (spec.model.initial)" in job.output.splitlines()[-1]


@pytest.mark.nightly
def test_the_lineage_keeps_the_file_that_a_run_began_with(new_job: Callable[..., Any], tmp_path: Path) -> None:
    file = write_values(tmp_path / "start.safetensors", {"w": np.ones(4, np.float32)})
    job = new_job(SCRIPT, "a", workflow={"rounds": 1}, model={"initial": {"path": str(file.path)}})
    job.run()
    write_values(file.path, {"w": np.zeros(4, np.float32)})
    run = job.run("--resume")
    assert "start.safetensors has changed since the run began with it" in job.output
    assert read_lineage(run.folder, lambda *_: None).initial_model == InitialModel(file.digest, "start.safetensors")
    assert f"Initial model: start.safetensors (digest {file.digest[:16]}" in (run.folder / "report.html").read_text()


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("initial", "why"),
    [
        ({"path": "../start.safetensors", "digest": "a" * 64}, f"expected {'a' * 64} (spec.model.initial.digest)"),
        ({"fromJob": "first"}, "has no run of this job; run it first"),
    ],
    ids=["digest", "fromJob"],
)
def test_a_run_without_its_model_is_refused(
    initial: dict[str, str], why: str, new_job: Callable[..., Any], tmp_path: Path
) -> None:
    write_values(tmp_path / "start.safetensors", {"w": np.ones(4, np.float32)})
    job = new_job(SCRIPT, "a", workflow={"rounds": 1}, model={"initial": initial})
    job.run(code=2)
    assert why in job.output.splitlines()[-1]


def test_a_file_that_is_damaged_after_its_check_reaches_no_site(host: Callable[..., Any], tmp_path: Path) -> None:
    file = write_values(tmp_path / "start.safetensors", {"w": np.ones(4, np.float32)})
    model = {"initial": {"path": str(file.path), "digest": file.digest}}
    run = host(
        "a", lambda _: file.path.write_bytes(file.path.read_bytes()[:-1] + b"\0"), workflow={"rounds": 1}, model=model
    )
    with pytest.raises(JobFailed, match=r"InitialModelInvalid: spec.model.initial: start.safetensors: .* altered"):
        run.puppet("a").connection.next_task(30)
