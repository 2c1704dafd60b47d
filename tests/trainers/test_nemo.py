"""`fedjob.patch` with a model of NeMo, which needs older versions of Lightning and protobuf than the other tests."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import torch
from safetensors.torch import load_file

from harness import environments

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(1200)]

SCRIPT = str(Path(__file__).with_name("nemo_job.py"))
OFFLINE = {"HF_HUB_OFFLINE": "1", "WANDB_MODE": "disabled"}


@pytest.fixture(scope="module")
def python(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The Python of an environment with NeMo and fedjob's requirements; it takes 2 GB."""
    folder = tmp_path_factory.mktemp("nemo")
    (folder / "excluded.txt").write_text("cuda-bindings")
    wanted = ["nemo-toolkit[asr]==2.7.3", *environments.requirements(), environments.require_torch()]
    tools = [f"{name}=={environments.locked()[name]}" for name in ("pytest", "pytest-timeout", "hypothesis")]
    yield str(environments.create(folder / "venv", "--excludes", folder / "excluded.txt", *wanted, *tools))
    shutil.rmtree(folder)


def site(name: str, folder: Path, **variables: str) -> dict[str, Any]:
    (folder / name).mkdir()
    variables |= {**OFFLINE, "FOLDER": str(folder / name)}
    return {"name": name, "env": [{"name": key, "value": value} for key, value in variables.items()]}


def test_two_sites_train_a_speech_recognizer(python: str, new_job: Callable[..., Any], tmp_path: Path) -> None:
    sites = [site("a", tmp_path, RECORDINGS="16"), site("b", tmp_path, RECORDINGS="48")]
    run = new_job("", sites, workflow={"rounds": 4}, trainer={"command": [python, SCRIPT, "2"]}).start()
    assert run.wait(600) == 0, run.story()
    losses = [record.metrics["val_loss"] for record in run.history]
    assert losses[-1] < losses[0] / 2, losses
    final = load_file(run.folder / "model.safetensors")
    a, b = (torch.load(tmp_path / name / "trained.pt") for name in "ab")
    assert final.keys() == a.keys()
    assert not torch.allclose(a["decoder.decoder_layers.0.weight"], b["decoder.decoder_layers.0.weight"])
    for name in (name for name in final if final[name].is_floating_point()):
        torch.testing.assert_close(final[name], (16 * a[name] + 48 * b[name]) / 64, msg=name)
    assert run.status.get("warnings", []) == []


def test_rounds_train_like_one_fit(python: str, new_job: Callable[..., Any], tmp_path: Path) -> None:
    """With NeMo's schedule, which reads the length of the training, and a site that is killed in its second round."""
    variables = {**os.environ, **OFFLINE, "RECORDINGS": "16", "FOLDER": str(tmp_path)}
    subprocess.run([python, SCRIPT, "3"], env=variables, check=True)
    sites = [site("a", tmp_path, RECORDINGS="16", KILL="1")]
    run = new_job("", sites, workflow={"rounds": 3}, trainer={"command": [python, SCRIPT, "1"]}).start()
    assert run.wait(600) == 0, run.story()
    assert (tmp_path / "a" / "killed").exists()
    torch.testing.assert_close(
        load_file(run.folder / "model.safetensors"), dict(torch.load(tmp_path / "trained.pt")), rtol=0, atol=0
    )


def test_its_version_of_lightning_trains_in_rounds(python: str) -> None:
    tests = Path(__file__).with_name("test_lightning_rounds.py")
    chosen = ["-m", "trainers", "-k", "not EMA"]  # a callback of later versions
    subprocess.run([python, "-m", "pytest", *chosen, tests], env={**os.environ, "ONLY": ""}, check=True)
