"""Sites of the latest release and of today compare their frozen tensors, in a job that starts from 16-bit weights."""

import json

import numpy as np
import pytest
from safetensors.numpy import save_file

from harness import releases

SCRIPT = """
import fedjob, torch
def build(seed):
    torch.manual_seed(seed)
    return torch.nn.Sequential(torch.nn.Linear(16, 16).requires_grad_(False), torch.nn.PReLU().half())
fedjob.init()
while fedjob.is_running():
    model = build(0)
    received = fedjob.receive(into=model)
    if received.current_round:
        try:
            fedjob.receive(into=build(1))
        except ValueError as e:
            print(fedjob.__file__, e)
        fedjob.receive(into=model)
    fedjob.send(fedjob.FLModel(params={"1.weight": model[1].weight + 1}))
"""


@pytest.mark.nightly
@pytest.mark.parametrize("first", ["today", "release"])
def test_each_version_reads_the_digests_of_the_other(tmp_path_factory, tmp_path, first):
    sources = {"today": releases.ROOT, "release": releases.unpack(releases.LATEST, tmp_path_factory.mktemp("release"))}
    [second] = set(sources) - {first}
    save_file({"1.weight": np.ones(1, "f2")}, tmp_path / "start.safetensors")
    (tmp_path / "train.py").write_text(SCRIPT)
    for rounds, version in enumerate((first, second), start=1):
        spec = {
            "workflow": {"rounds": rounds},
            "trainer": {"command": ["python", "train.py"]},
            "sites": [{"name": "a", "env": [{"name": "PYTHONPATH", "value": str(sources[version] / "runtime")}]}],
            "model": {"initial": {"path": "start.safetensors"}},
        }
        job = {"apiVersion": "fedjob.dev/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "job"}, "spec": spec}
        (tmp_path / "job.json").write_text(json.dumps(job))
        if version == first:
            releases.begin(sources["release"], tmp_path, "job.json")
        releases.fedjob(releases.ROOT, tmp_path, "run", "job.json", "--resume")
    refusal = "frozen tensors differ from those of the job's model: 0.weight"
    assert (
        f"{sources[second]}/runtime/fedjob/__init__.py {refusal}" in (tmp_path / "runs/job-01/logs/a.log").read_text()
    )
