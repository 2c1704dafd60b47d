"""`fedjob submit` and `fedjob upload` with spec.model.initial.path, for a user with the role `edit`."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import yaml
from safetensors.numpy import save_file

from e2e.control_plane.operator.cli.conftest import CLI_SECONDS, Fedjob
from e2e.control_plane.operator.cli.test_results import Hands
from e2e.control_plane.operator.conftest import TheJob
from fedjob.transport.objects.tensor_file import file_digest
from fedjob_operator import names
from harness.kubernetes.control_plane import SCIENTIST, ControlPlane
from harness.kubernetes.fake_kubelet import KubeletPort
from harness.kubernetes.uplink import uplink

pytestmark = pytest.mark.timeout(CLI_SECONDS)


def test_an_adapter_is_uploaded_once_despite_a_cut_and_never_replaced_after_the_start(
    admin: Any, shared_operator: Any, scientist: Any, fedjob: Fedjob, node: KubeletPort, job_file: Path, namespace: str,
    plane: ControlPlane, kubelet: Any, tmp_path: Path,
) -> None:  # fmt: skip
    node.folders[names.STATE_FOLDER] = tmp_path / "volume"
    adapter, there, job = tmp_path / "lora", tmp_path / "volume" / "initial", TheJob(admin, namespace, "digits")
    adapter.mkdir()
    weights, config = adapter / "adapter_model.safetensors", adapter / "adapter_config.json"
    save_file({"a": np.random.default_rng(0).random(2_000_000, np.float32)}, weights)
    config.write_text(json.dumps({"lora_alpha": 8}))
    document = yaml.safe_load(job_file.read_text())
    document["spec"]["model"] = {"initial": {"path": "lora"}}
    job_file.write_text(yaml.safe_dump(document))
    with Hands(admin, namespace, "writer") as hands, uplink(plane.kubeconfig(SCIENTIST), tmp_path) as link:
        link.cut_at = 5_000_000
        done = fedjob("submit", "job.yaml", "--kubeconfig", str(link.kubeconfig), "-n", namespace, where=False)
    assert done.stdout.splitlines()[1] == f"uploaded adapter_model.safetensors with digest {file_digest(weights)}"
    assert "patients.csv" in done.stderr.splitlines()[0]
    assert "lora/" not in done.stderr.splitlines()[0]
    assert (link.cut_at, len(node.commands), len(hands.pods)) == (None, 2, 1)
    assert {file.name: file.read_bytes() for file in there.iterdir()} == {
        "model.safetensors": weights.read_bytes(),
        config.name: config.read_bytes(),
    }
    kubelet.run(names.SERVER, 1)
    assert job.raw["status"]["initialModel"]["digest"] == job.raw["spec"]["model"]["initial"]["digest"]

    config.write_text(json.dumps({"lora_alpha": 16}))
    assert "has another adapter_config.json, but digits has started" in fedjob("submit", "job.yaml", code=2).stderr
    adapter.rename(tmp_path / "gone")
    again = fedjob("submit", "job.yaml")
    assert ("unchanged" in again.stdout, "has this model already" in again.stderr, len(node.commands)) == (
        True,
        True,
        2,
    )
