"""With rounding to nearest, models of random tensors have the bytes of a release, with and without a master file."""

import json
import os
import shutil
import subprocess
import sys
import zlib
from pathlib import Path

import pytest

from fedjob import api
from fedjob.transport.objects.tensor_file import read_layout
from harness import releases

PROGRAM = Path(__file__).with_name("seeded_models.py")
# FedDyn is left out, because the release loses the small steps of its 16-bit tensors.
WORKFLOWS = (
    "FedAvgM", "FedOpt", "FedProx", "Ditto", "SCAFFOLD", "FedNova", "FedBuff", "Median", "TrimmedMean", "Krum",
    "RFA", "NormClipping", "CenteredClipping", "Cyclic", "Alone", "CrossSiteEvaluation", "Swarm", "Gossip",
)  # fmt: skip
SITES = {"Krum": 5, "TrimmedMean": 6, "Median": 4, "RFA": 3, "CenteredClipping": 3}
CASES = [  # workflow, number of sites, settings
    *(f"{kind}-{SITES.get(kind, 2)} {kind}-{SITES.get(kind, 3)}-Diff" for kind in WORKFLOWS),
    "FedAvg-1-Diff FedAvg-1-Full-F16 FedAvg-2-Full-BF16 FedAvg-3-Diff-F16 FedAvg-2-Int8Diff",
    "FedAvg-5 FedAvg-10 FedAvg-6-Int8Diff-BF16",
    "FedAvg-3-Masks FedOpt-3-Masks",
]
SCRIPT = """
import fedjob, seeded_models

fedjob.init(seeded_models.draw_tensors(1))
site = ord(fedjob.get_site_name())
while fedjob.is_running():
    received = fedjob.receive()
    assert received.params  # the drawn tensors stand for its training
    number = received.current_round
    is_alike = chr(site) in "xyz" and number < 2
    params = seeded_models.draw_tensors(1, 0 if is_alike else site, number)
    meta = {"num_examples": seeded_models.count_examples(site)}
    fedjob.send(fedjob.FLModel(params=params, metrics={"loss": -number}, meta=meta))
"""
MASKS = {"privacy": {"secureAggregation": "Masks"}}
AGGREGATORS = {"sites": "abcd", "server": {"aggregators": 2}}
IN_ORDER = {"sites": "abcd", "params": "Diff", "server": {"aggregators": 2, "summation": "InOrder"}}
# A job's first two rounds, the third with which it is resumed, and the dtype of bfloat16 tensors in each checkpoint.
RESUMED = {
    "one site": ({"sites": "a"}, {"sites": "a"}, ["BF16", "BF16"]),
    "a second site joins": ({"sites": "a"}, {"sites": "ab"}, ["BF16", "BF16"]),
    "a third site joins": ({"sites": "ab"}, {"sites": "abc"}, ["BF16", "BF16"]),
    "a site leaves": ({"sites": "ab"}, {"sites": "a"}, ["BF16", "BF16"]),
    "sites join under masks": ({"sites": "a"}, MASKS, ["BF16", "F32"]),
    # These sites send the same tensors until the resume, so the release's master weights equal the rounded model.
    "masks are turned on": ({"sites": "xyz"}, {"sites": "xyz", **MASKS}, ["BF16", "F32"]),
    "masks": (MASKS, MASKS, ["F32", "F32"]),
    "Cyclic": ({"kind": "Cyclic"}, {"kind": "Cyclic"}, ["BF16", "BF16"]),
    "aggregators": (AGGREGATORS, AGGREGATORS, ["BF16", "BF16"]),
    "aggregators in order": (IN_ORDER, IN_ORDER, ["F32", "F32"]),
}


@pytest.fixture(scope="module")
def release(tmp_path_factory):
    return releases.unpack(releases.LATEST, tmp_path_factory.mktemp("release"))


@pytest.fixture(scope="module")
def release_0_4(tmp_path_factory):
    """The last release whose checkpoints hold every 16-bit tensor as float32."""
    return releases.unpack(releases.V0_4, tmp_path_factory.mktemp("release"))


def digest_cases(source, cases):
    command = [sys.executable, PROGRAM, str(zlib.crc32(cases.encode())), *cases.split()]
    found = json.loads(subprocess.check_output(command, env=os.environ | {"PYTHONPATH": str(source / "runtime")}))
    assert Path(found["source"]).is_relative_to(source)
    assert all(len(digests) >= 4 for digests in found["digests"].values())
    return found["digests"]


@pytest.mark.nightly
def test_fedavg_sends_and_publishes_the_models_of_the_release(release):
    cases = "FedAvg-1 FedAvg-2 FedAvg-3-Diff"
    assert digest_cases(releases.ROOT, cases) == digest_cases(release, cases)


@pytest.mark.nightly
@pytest.mark.rotate(8)
@pytest.mark.parametrize("cases", CASES)
def test_a_workflow_sends_and_publishes_the_models_of_the_release(cases, release):
    assert digest_cases(releases.ROOT, cases) == digest_cases(release, cases)


def run_job(source, folder, rounds, kind="FedAvg", sites="abc", params="Full", **spec):
    """Run or resume a job; return the dtype in which its checkpoint holds a bfloat16 tensor."""
    options = ["--resume"] if folder.exists() else []
    folder.mkdir(exist_ok=True)
    shutil.copy(PROGRAM, folder)
    (folder / "train.py").write_text(SCRIPT)
    spec |= {
        "workflow": {"type": kind, "rounds": rounds, "quorum": len(sites)},
        "model": {"exchange": {"params": params}, "best": {"metric": "loss", "goal": "Minimize"}},
        "trainer": {"command": ["python", "train.py"]},
        "sites": [{"name": site} for site in sites],
    }
    if "privacy" in spec:  # with other weights, only today's sites dither 16 bits
        spec["workflow"]["options"] = {"weighting": "Uniform"}
    if "privacy" in spec and source == releases.ROOT:  # the script changes integers, and plain rounds had other weights
        spec["accept"] = [
            {"reason": each} for each in ("TensorsNotExchanged", "WeightingChanged", "ParticipantsChanged")
        ]
    if folder.name == "current":  # a job that a release has begun needs no setting
        spec["model"]["rounding"] = "Nearest"
        spec["workflow"].setdefault("options", {})["evaluate"] = False
    job = {"apiVersion": api.API_VERSION, "kind": api.KIND, "metadata": {"name": "stored"}, "spec": spec}
    (folder / "job.json").write_text(json.dumps(job))
    releases.fedjob(source, folder, "run", "job.json", *options)
    checkpoint = folder / releases.RUN / f"state/checkpoint/model-{rounds:06d}.safetensors"
    return read_layout(checkpoint).by_name["chunks"].dtype


@pytest.mark.nightly
@pytest.mark.rotate(3)
@pytest.mark.parametrize("name", RESUMED)
def test_a_resumed_job_has_the_models_of_the_release_whichever_version_began_it(name, release_0_4, tmp_path):
    begun, resumed, dtypes = RESUMED[name]
    run_job(release_0_4, tmp_path / "release", 2, **begun)
    assert run_job(releases.ROOT, tmp_path / "current", 2, **begun) == dtypes[0]
    assert releases.digest_models(tmp_path / "current") == releases.digest_models(tmp_path / "release")

    shutil.copytree(tmp_path / "release", tmp_path / "upgraded", symlinks=True)
    run_job(release_0_4, tmp_path / "release", 3, **resumed)
    expected = releases.digest_models(tmp_path / "release")
    assert {Path(path).name for path in expected} == {"model.safetensors", "best.safetensors"}
    for folder in (tmp_path / "current", tmp_path / "upgraded"):
        assert run_job(releases.ROOT, folder, 3, **resumed) == dtypes[1]
        assert releases.digest_models(folder) == expected


@pytest.mark.nightly
def test_masks_that_are_turned_on_after_an_upgrade_use_the_master_weights_of_the_release(release_0_4, tmp_path):
    run_job(release_0_4, tmp_path / "release", 2)
    shutil.copytree(tmp_path / "release", tmp_path / "upgraded", symlinks=True)
    run_job(release_0_4, tmp_path / "release", 3, **MASKS)
    assert run_job(releases.ROOT, tmp_path / "upgraded", 3, **MASKS) == "F32"
    assert releases.digest_models(tmp_path / "upgraded") == releases.digest_models(tmp_path / "release")
