"""Small steps of a 16-bit model add up to the same bytes, however the job's processes divide the work."""

import json

import numpy as np
import pytest

from fedjob import api
from fedjob.transport.objects.tensor_file import read_values
from harness import releases

pytestmark = pytest.mark.integration

SCRIPT = """
import sys, fedjob, ml_dtypes, numpy as np
fedjob.init({"w": np.full(300_000, 1.25, sys.argv[1])})
site = "abcd".index(fedjob.get_site_name())
while fedjob.is_running():
    w = fedjob.receive().params["w"].astype(ml_dtypes.bfloat16)
    w[site::4] += ml_dtypes.bfloat16(2**-7)
    fedjob.send(fedjob.FLModel(params={"w": w}, metrics={"loss": 1}, meta={"num_examples": 1}))
"""


def run(folder, stored, *options, **spec):
    folder.mkdir()
    (folder / "train.py").write_text(SCRIPT)
    spec |= {
        "workflow": {"rounds": 3, "quorum": 4},
        "trainer": {"command": ["python", "train.py", stored]},
        "sites": [{"name": site} for site in "abcd"],
    }
    job = {"apiVersion": api.API_VERSION, "kind": api.KIND, "metadata": {"name": "job"}, "spec": spec}
    (folder / "job.json").write_text(json.dumps(job))
    releases.fedjob(releases.ROOT, folder, "run", "job.json", *options)
    return read_values(folder / "runs/job-01/model.safetensors")["w"]


@pytest.mark.nightly
@pytest.mark.parametrize("stored", ["bfloat16", "float32"])
def test_aggregators_and_a_process_per_task_change_no_byte(stored, tmp_path):
    plain = run(tmp_path / "plain", stored)
    divided = run(tmp_path / "divided", stored, "--per-task", server={"aggregators": 2})
    assert (plain.astype(np.float64).mean() - 1.25) * 2**7 == pytest.approx(3 / 4, abs=0.01)
    assert divided.tobytes() == plain.tobytes()
