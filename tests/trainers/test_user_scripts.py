"""Correct scripts in the manner of well-known tutorials run without warnings, and report the final model's loss.

If a script has a function `score(run)`, its job evaluates the final model. That function computes the saved model's
loss on the test rows of both sites, in one batch and outside the job.
"""

from __future__ import annotations

import re
import runpy
import shutil
from pathlib import Path

import pytest

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(900)]

FOLDER = Path(__file__).with_name("user_scripts")
SHARED = ["site_data", "torch_parts"]
SCRIPTS = sorted(path.stem for path in FOLDER.glob("*.py") if path.stem not in SHARED)
MODEL_FIELDS = {
    "fedrep": {"exchange": {"include": ["!fc.*"]}},
    "nvflare_client": {"initial": {"object": "torch_parts:ConvNet"}},
}
COMPLAINT = re.compile(r"warning|error|traceback|\.py:\d+: ", re.IGNORECASE)
# Warnings of the frameworks, which the scripts also get without fedjob. They are listed by their text because a Python
# warning names the caller's file, whoever raised it.
FRAMEWORK_WARNINGS = [
    "warnings.warn(",
    # PyTorch
    "This DataLoader will create",
    "'pin_memory' argument is set",
    "torch.ao.quantization is deprecated",
    "Please use quant_min and quant_max",
    "must run observer before",
    "quantized tensor creation functions",
    # Lightning
    "The `srun` command is available",
    "`isinstance(treespec, LeafSpec)` is deprecated",
    "does not have many workers",
    "smaller than the logging interval",
    # transformers
    "`gradient_checkpointing` is deprecated",
]


@pytest.mark.parametrize("name", SCRIPTS)
def test_a_correct_script_gets_no_warning_and_the_right_score(name, new_job, monkeypatch):
    monkeypatch.setenv("KERAS_BACKEND", "jax")
    monkeypatch.setenv("HF_HUB_OFFLINE", "1")
    monkeypatch.syspath_prepend(FOLDER)
    score = runpy.run_path(str(FOLDER / f"{name}.py")).get("score")
    job = new_job(
        "",
        ["a", "b"],
        workflow={"rounds": 2, "options": {"evaluate": True} if score else {}},
        # Loader workers open a Unix socket there, for which the path of a test's own folder is too long.
        trainer={"command": ["python", f"{name}.py"], "env": [{"name": "TMPDIR", "value": "/tmp"}]},
        model=MODEL_FIELDS.get(name, {}),
    )
    for module in [name, *SHARED]:
        shutil.copy(FOLDER / f"{module}.py", job.folder)

    run = job.start()

    assert run.wait(300) == 0, run.story()
    assert [len(record.sites) for record in run.history] == [2] * (3 if score else 2), run.story()
    if score:
        assert get_loss(run.history[-1]) == pytest.approx(score(run.folder), rel=1e-5)
        assert get_loss(run.history[-1]) < get_loss(run.history[0])
    assert not run.status.get("warnings")
    assert not COMPLAINT.search(job.output), job.output
    assert [line for process in ("server", "a", "b") for line in find_complaints(run.log(process))] == []


def get_loss(record) -> float:
    [loss] = [value for name, value in record.metrics.items() if name.endswith("loss")]
    return loss


def find_complaints(log: str) -> list[str]:
    lines = filter(COMPLAINT.search, log.splitlines())
    return [line for line in lines if not any(text in line for text in FRAMEWORK_WARNINGS)]
