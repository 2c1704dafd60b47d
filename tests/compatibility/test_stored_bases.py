"""Base models between the last release and today's code."""

import json
import os
import subprocess
import sys

import pytest
import yaml

from fedjob import jobfile
from fedjob.pretrained.pinning import pin_base
from fedjob.results.export.local_base import find_base
from fedjob.trust.policy.assignment import assign_locally
from harness import releases
from harness.base_folders import write_base

pytestmark = pytest.mark.integration
RECEIVES = """
import json, sys
from fedjob.api import SiteJobSpec
SiteJobSpec.model_validate(json.load(sys.stdin), by_name=False)
"""


@pytest.fixture(scope="module")
def release(tmp_path_factory):
    return releases.unpack(releases.V0_5, tmp_path_factory.mktemp("release"))


@pytest.fixture
def folder(tmp_path):
    """A job whose base model has a subdirectory that the release leaves out."""
    job = yaml.safe_load((releases.JOBS / "fedavg.yaml").read_text())
    job["spec"].setdefault("model", {})["base"] = {"path": "base"}
    for name in ("train.py", "initial.safetensors"):
        (tmp_path / name).write_bytes((releases.JOBS / name).read_bytes())
    (tmp_path / "job.json").write_text(json.dumps(job))
    (write_base(tmp_path / "base") / "qformer_tokenizer").mkdir()
    (tmp_path / "base/qformer_tokenizer/tokenizer.json").write_text("{}")
    return tmp_path


@pytest.mark.nightly
def test_a_started_run_resumes_and_exports_with_the_files_that_it_began_with(release, folder):
    releases.begin(release, folder, "job.json")
    began_with = jobfile.load(folder / releases.RUN / "job.yaml").spec.model.base
    releases.fedjob(releases.ROOT, folder, "run", "job.json", "--resume")
    assert jobfile.load(folder / releases.RUN / "job.yaml").spec.model.base == began_with
    assert find_base(began_with, folder / releases.RUN).spec == began_with


def test_a_site_of_the_release_rejects_only_a_model_of_format_2_and_names_the_field(release, folder):
    def assign():
        job = pin_base(jobfile.load(folder / "job.json"), folder, print)
        spec = assign_locally(job, "a", uid="uid", attempt=1, trust_domain="example.org")
        environment = {**os.environ, "PYTHONPATH": str(release / "runtime")}
        sent = spec.model_dump_json(exclude_defaults=True)
        command = [sys.executable, "-c", RECEIVES]
        return subprocess.run(command, input=sent, env=environment, capture_output=True, text=True, check=False).stderr

    assert "base.format" in assign()
    (folder / "base/qformer_tokenizer/tokenizer.json").unlink()
    assert "base." not in assign()
