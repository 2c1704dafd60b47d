"""The server's disk in real jobs: its peak, the estimate of it, and a volume that is too small."""

from __future__ import annotations

import importlib
import os
import re
import subprocess
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

import ml_dtypes
import numpy as np
import pytest

from fedjob import jobfile
from fedjob.algorithms import WORKFLOWS
from fedjob.local import supervisor
from fedjob.server.disk_estimate import needed_bytes, sites_bytes
from fedjob.server.master_file import convert_initial
from fedjob.server.state import checkpoint
from fedjob.server.state.checkpoint import size_of
from fedjob.tensors.precision import master_form
from fedjob.tensors.tree import Tree, in_memory
from fedjob.transport.objects.tensor_file import read_values, write_values

if TYPE_CHECKING:
    from conftest import Job

MODEL_BYTES = 4 << 20
SCRIPT = f"""
import json, time
from pathlib import Path
import ml_dtypes, numpy as np, fedjob

def synced():
    found = [Path("runs/job-01/state/checkpoint", name) for name in ("checkpoint.json", "durable.json")]
    return all(map(Path.exists, found)) and found[0].read_bytes() == found[1].read_bytes()

fedjob.init({{"w": np.zeros({MODEL_BYTES} // np.dtype(DTYPE).itemsize, DTYPE)}})
while fedjob.is_running():
    w = (fedjob.receive().params or {{"w": w}})["w"]
    while SLOW and not synced():  # as real training, which takes longer than the sync
        time.sleep(0.01)
    time.sleep(SLOW)
    params = None if fedjob.is_evaluate() else {{"w": (w + 1).astype(DTYPE)}}
    fedjob.send(fedjob.FLModel(params=params, metrics={{"loss": abs(float(w[0]) - 1)}}))
"""
TORCH = f"""
import torch, fedjob

model = torch.nn.Linear({MODEL_BYTES} // 2, 1, bias=False, dtype=torch.bfloat16)
fedjob.init(model.state_dict())
while fedjob.is_running():
    optimizer = torch.optim.SGD(model.parameters(), lr=0.01)
    fedjob.receive(into=model).correction.attach(model, optimizer)
    model.weight.sum().backward()
    optimizer.step()
    fedjob.send(fedjob.FLModel(params=model.state_dict()))
"""
BF16, F32 = np.dtype(ml_dtypes.bfloat16).name, "float32"
NO_MASTER = {"model": {"masterWeights": False}}
DIFF = {"model": {"exchange": {"params": "Diff"}}}
INITIAL = "../initial.safetensors"  # each site gets a copy of the job's folder
IN_CI = "no master weights"
CASES: dict[str, tuple[str, str, dict[str, Any], float]] = {  # dtype, sites, spec, and the estimate in models
    "master file": (BF16, "ab", DIFF, 7),
    "no master file": (BF16, "ab", {}, 4),
    IN_CI: (BF16, "a", NO_MASTER, 3),
    "evaluated": (BF16, "a", {**NO_MASTER, "workflow": {"options": {"evaluate": True}}}, 3),
    "float32": (F32, "abc", {}, 5),
    "best": (BF16, "a", {"model": {"best": {"metric": "loss", "goal": "Minimize"}}}, 4),
    "Int8Diff": (F32, "ab", {"model": {"exchange": {"params": "Int8Diff", "dtype": "BF16"}}}, 3),
    "FedOpt": (F32, "ab", {"workflow": {"type": "FedOpt"}}, 8),
    "Cyclic": (F32, "abc", {"workflow": {"type": "Cyclic"}}, 7),
    "FedBuff": (F32, "abc", {"workflow": {"type": "FedBuff", "quorum": 2}}, 6),
    "cross-site": (F32, "ab", {"workflow": {"type": "CrossSiteEvaluation"}}, 6),
    "Alone": (F32, "ab", {"workflow": {"type": "Alone"}}, 8),
    "masks": (F32, "abc", {"privacy": {"secureAggregation": "Masks"}}, 6),
    "masks and FedOpt": (F32, "abc", {"privacy": {"secureAggregation": "Masks"}, "workflow": {"type": "FedOpt"}}, 11),
    "aggregators": (BF16, "ab", {**NO_MASTER, "server": {"aggregators": 2}}, 10),
}


@pytest.mark.rotate(5)
@pytest.mark.parametrize(
    "case", [pytest.param(name, marks=() if name == IN_CI else pytest.mark.nightly) for name in CASES]
)
def test_the_estimate_is_the_measured_peak(
    case: str, new_job: Callable[..., Job], monkeypatch: pytest.MonkeyPatch
) -> None:
    dtype, sites, fields, models = CASES[case]
    fields = fields | {"workflow": {"rounds": 5, **fields.get("workflow", {})}}
    given = fields.get("model", {})
    fields["model"] = given | {"exchange": {**given.get("exchange", {}), "losslessDeltas": "Never"}}  # only a cache
    job = new_job(f"DTYPE, SLOW = {dtype!r}, {0.01 if case == IN_CI else 0.3}{SCRIPT}", sites, **fields)
    spec = jobfile.load(job / "job.yaml").spec
    model = in_memory({"w": np.zeros(MODEL_BYTES, np.uint8).view(dtype)})
    master = convert_initial(spec, model)
    estimate = needed_bytes(spec, master, size_of(WORKFLOWS[spec.workflow.type].start(master)))
    monkeypatch.syspath_prepend(Path(__file__).parents[2] / "benchmarks")
    with importlib.import_module("footprint").disk_peak(job / "runs/job-01", 0.005) as peak:
        job.run()
    assert estimate / MODEL_BYTES == pytest.approx(models, abs=0.02)
    assert peak.total() < 1.02 * estimate, peak
    assert peak.total() > 0.8 * estimate or case == IN_CI, peak  # the samples of a short job may miss its peak
    assert "VolumeTooSmall" not in job.output


@pytest.mark.rotate(3)
@pytest.mark.nightly
@pytest.mark.parametrize(
    "fields",
    [
        DIFF,
        {"model": {"exchange": {"params": "Int8Diff"}}},
        {"workflow": {"type": "SCAFFOLD"}},
        {"workflow": {"type": "FedDyn"}},
        {"privacy": {"secureAggregation": "Masks"}},
        {
            "privacy": {"differential": {"unit": "Site", "epsilon": 8, "clip": 1}},
            "model": {"initial": {"path": INITIAL}},
        },
        {"server": {"aggregators": 2}},
    ],
    ids=str,
)
def test_a_local_run_fits_into_the_estimate_with_the_files_of_its_sites(fields, new_job, volume):
    fields = fields | {"workflow": {"rounds": 5, **fields.get("workflow", {})}}
    job = new_job(TORCH if "type" in fields["workflow"] else f"DTYPE, SLOW = {BF16!r}, 0{SCRIPT}", "abc", **fields)
    master = master_form(write_values(job / INITIAL, {"w": np.zeros(MODEL_BYTES, np.uint8).view(BF16)}))
    spec = jobfile.load(job / "job.yaml").spec
    estimate = needed_bytes(spec, master, size_of(WORKFLOWS[spec.workflow.type].start(master)))
    volume(job / "runs", (estimate + sites_bytes(spec, master)) / MODEL_BYTES + bool(spec.model.initial) + 0.2)
    job.run()
    assert not re.search("VolumeTooSmall|DiskFull|restart", job.output), job.output


@pytest.mark.nightly
def test_a_script_that_fills_the_disk_waits_for_space_without_using_its_restarts(new_job, volume, until):
    policy = {"siteRestarts": 0}
    job = new_job(f"DTYPE, SLOW = {BF16!r}, 0{SCRIPT}", "ab", workflow={"rounds": 3}, failurePolicy=policy, **DIFF)
    volume(job / "runs", 4.5)
    run = job.start()
    until(lambda: "once there is space" in " ".join(job.output.split()))
    volume(job / "runs", 9.2)
    assert run.wait() == 0, run.story()
    assert "need about 36.0 MiB" in " ".join(job.output.split())
    assert set(read_values(run.folder / "model.safetensors")["w"].tolist()) == {3}


def fill(folder):
    """Fill the folder's file system, and return the file that takes the space."""
    ballast = folder / "ballast"
    with ballast.open("wb", buffering=0) as file, suppress(OSError):
        while file.write(bytes(4096)):
            pass
    return ballast


def test_a_script_that_exits_just_after_space_is_freed_keeps_its_restarts(host, volume):
    hosted = host("ab", workflow={"rounds": 1}, failurePolicy={"siteRestarts": 0})
    hosted.popen.kill()
    hosted.wait()
    run = hosted.run
    volume(run.folder / "state", 0.1)
    ballast = fill(run.folder / "state")
    supervisor._again(run, run.processes["a"], 1)
    ballast.unlink()
    supervisor._again(run, run.processes["b"], 1)
    assert [run.processes[site].restarts for site in "ab"] == [1, 1]


@dataclass(frozen=True)
class State:
    """The least that a checkpoint has."""

    round: int
    model: Tree


def test_a_checkpoint_that_a_full_disk_kept_from_syncing_frees_the_older_one_later(tmp_path, volume, until, caplog):
    """The next round needs that space, so the sync cannot wait for it."""
    folder = tmp_path / "checkpoint"
    volume(folder, 0.1)
    for number in (1, 2):
        checkpoint.save(folder, State(number, in_memory({"w": np.zeros(4)})), 0.0)
    ballast = fill(folder)
    background = checkpoint.BackgroundSync(folder)
    background.saved()
    background.wait()
    assert (folder / "model-000001.safetensors").exists()

    ballast.unlink()
    until(lambda: not (folder / "model-000001.safetensors").exists())
    background.close(60)
    assert caplog.text.count("cannot sync the checkpoint to disk: ") == 1


@pytest.fixture
def volume() -> Iterator[Callable[[Path, float], None]]:
    """Mount or resize a file system with room for so many models."""
    if os.geteuid():
        pytest.skip("needs root")
    mounted: set[Path] = set()

    def resize(folder: Path, models: float) -> None:
        folder.mkdir(exist_ok=True)
        options = f"{'remount,' * (folder in mounted)}size={int(models * MODEL_BYTES)}"
        subprocess.run(["mount", "-t", "tmpfs", "-o", options, "tmpfs", folder], check=True)
        mounted.add(folder)

    yield resize
    for folder in mounted:
        subprocess.run(["umount", "--lazy", folder], check=True)


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("fields", "small", "said", "enough"),
    [
        (DIFF, 1.5, "need about 16.0 MiB for a float32 model or 28.0 MiB for a 16-bit one", 7.2),
        ({}, 2.5, "need about 12.0 MiB, but", 3.2),
        (NO_MASTER, 2.5, "need about 12.0 MiB, but", 3.2),
    ],
)
def test_a_job_says_how_much_space_it_needs_and_completes_with_that(
    fields: dict[str, Any],
    small: float,
    said: str,
    enough: float,
    new_job: Callable[..., Job],
    volume: Callable[[Path, float], None],
    until: Callable[..., Any],
) -> None:
    job = new_job(f"DTYPE, SLOW = {BF16!r}, 0{SCRIPT}", "a", workflow={"rounds": 40}, **fields)
    volume(job / "runs", small)
    run = job.start()
    until(lambda: said in " ".join(job.output.split()))
    assert run.history == []
    volume(job / "runs", enough)
    until(lambda: len(run.history) >= 3)
    run.kill("server")
    assert run.wait() == 0, run.story()
    assert set(read_values(run.folder / "model.safetensors")["w"].tolist()) == {40}
