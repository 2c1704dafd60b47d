"""`fedjob bridge` in real pods, with the default image and restricted Pod Security."""

import pytest
from safetensors.numpy import load_file

from harness.kubernetes.cluster import job_fixture

pytestmark = [pytest.mark.nightly, pytest.mark.usefixtures("hub")]

TRAINER = """
import json, pathlib, struct, sys

folder, w = pathlib.Path(sys.argv[1]), 0
if (params := folder / "params.safetensors").exists():
    w = struct.unpack("<d", params.read_bytes()[-8:])[0] + 1
header = json.dumps({"w": {"dtype": "F64", "shape": [1], "data_offsets": [0, 8]}}).encode()
(folder / "result.safetensors").write_bytes(struct.pack("<Q", len(header)) + header + struct.pack("<d", w))
(folder / "result.json").write_text(json.dumps({"id": folder.name, "num_examples": 1}))
"""


def test_a_trainer_takes_part_through_files_alone(cluster):
    document = job_fixture.steady("bridged", 3, 0)
    command = ["fedjob", "bridge", "--init", "--", "python", "-S", "train.py"]
    document["spec"]["trainer"] = {"files": {"train.py": TRAINER}, "command": command}
    job = job_fixture.submit(cluster, document)
    job.complete()
    assert load_file(job.run / "model.safetensors")["w"].tolist() == [3]
    job.delete()
