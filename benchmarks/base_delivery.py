"""A site's download of a base model, in turns with that of a global model with the same weights."""

from __future__ import annotations

import os
import shutil
import statistics
import subprocess
import sys
from pathlib import Path

import numpy as np
import ours
from figure import MIB, Figure, Settings, mib, size_text, spread
from folders import emptied
from processes import MeasureError, contained, start
from safetensors.numpy import save_file
from usage import watched

from fedjob import api, jobfile
from fedjob.api import config
from fedjob.local.processes import prepared
from fedjob.local.run import Run
from fedjob.local.scripts import Scripts
from fedjob.pretrained.pinning import pin_base

GOAL_RATIO, GOAL_PEAK_BYTES = 1.2, 300 * MIB
_SITE = "site"
_TENSORS = 64
_SPEC = {
    "workflow": {"rounds": 1},
    "model": {"base": {"path": "base"}, "initial": {"path": "base/model.safetensors"}},
    "trainer": {"command": ["python", "arrival.py"]},
    "sites": [{"name": _SITE}],
}


def measure(settings: Settings) -> Figure:
    """Return the ratio of the median times, and the peak memory of both ends."""
    size = settings.large or settings.model
    if why := ours.lacking(settings.folder, size, 1):
        raise MeasureError(why)
    folder = emptied(settings.folder / "base-model")
    with (
        prepared(_create_run(folder, size), Scripts(in_place=True), resume=False) as run,
        contained(),
        watched(ours.role) as usage,
    ):
        _start_server(run)
        _download(run, "model")  # returns once the server has opened its round
        turns = [(_download(run, "model"), _download(run, "base")) for _ in range(settings.transfers)]
    shutil.rmtree(folder)

    seconds = {"model": [model[0] for model, _ in turns], "base": [base[0] for _, base in turns]}
    peaks = {"site": max(base[1] for _, base in turns), "server": usage.peak("server")}
    ratio = statistics.median(seconds["base"]) / statistics.median(seconds["model"])
    return Figure(
        title=f"download of a base model of {size_text(size)}, against a global model of that size",
        value=round(ratio, 2),
        unit="×",
        goal=f"≤ {GOAL_RATIO:g} ×, and each end under {mib(GOAL_PEAK_BYTES):g} MiB",
        met=ratio <= GOAL_RATIO and max(peaks.values()) < GOAL_PEAK_BYTES,
        remarks=[f"peak memory of the {end}: {mib(peak):g} MiB" for end, peak in peaks.items()],
        detail={
            "size": size_text(size),
            "seconds": {what: spread(each) for what, each in seconds.items()},
            "peak_mib": {end: mib(peak) for end, peak in peaks.items()},
        },
    )


def _create_run(folder: Path, size: int) -> Run:
    base = emptied(folder / "base")
    (base / "config.json").write_text("{}", encoding="utf-8")
    values = np.random.default_rng(1).random(size // 4 // _TENSORS, np.float32)
    save_file({f"layer{i}": values + i for i in range(_TENSORS)}, base / "model.safetensors")
    document = {"apiVersion": api.API_VERSION, "kind": api.KIND, "metadata": {"name": ours.NAME}, "spec": _SPEC}
    return Run(pin_base(jobfile.validate(document), folder, print), folder / "run", folder, {})


def _start_server(run: Run) -> None:
    """Start the server as on a cluster, with the bundle that an upload leaves on its volume."""
    assert run.base is not None
    bundle, path = run.base.bundle, run.folder / "bundle"
    with path.open("wb") as file:
        file.writelines(bundle.read(offset, MIB) for offset in range(0, bundle.size, MIB))
    settings = run.keys / "server.json"
    config.write(settings, config.read_server(settings).model_copy(update={"base": path}))
    server = run.processes["server"]
    start(server.command, run.source / "server.log", cwd=run.folder, env=server.environment)


def _download(run: Run, what: str) -> tuple[float, int]:
    """Return the seconds and the peak memory of one download by a new process, with nothing cached."""
    assert run.base is not None
    target = emptied(run.folder / "state" / "sites")
    os.sync()
    arguments = [what, run.base.digests.base, str(run.base.bundle.size), str(target)]
    command = [sys.executable, str(ours.SCRIPTS / "arrival.py"), *arguments]
    seconds, peak = subprocess.check_output(command, env=run.processes[_SITE].environment, timeout=1800).split()
    return float(seconds), int(peak)
