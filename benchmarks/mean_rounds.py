"""The server's work on the updates of a round. Usage: mean_rounds.py FOLDER SIZE SITES PARAMS ROUNDS

It prints a line of JSON for each round. Storing the updates is not timed, but the scan for NaN on their arrival is.
"""

from __future__ import annotations

import json
import sys
import time
from contextlib import closing
from pathlib import Path
from typing import Any

import ml_dtypes
import numpy as np

from fedjob.api import JobSpec, config
from fedjob.base import files
from fedjob.model.header import Header
from fedjob.model.task_kinds import TRAIN
from fedjob.server import master_file
from fedjob.server.rounds import task_files
from fedjob.server.state import checkpoint
from fedjob.telemetry.records import SiteRound
from fedjob.tensors import int8, precision
from fedjob.tensors.safetensors import Layout, TensorSpec
from fedjob.tensors.tree import LazyTree, Tree, to_encoder
from fedjob.transport.objects import chunks
from fedjob.workflows import aggregation, fedavg, finite
from fedjob.workflows.peers import Train

TENSORS, DISTINCT_NUMBERS = 16, 1 << 18


class TimedUpload(task_files.PartialUpload):
    """An upload that adds up the CPU time of its scan."""

    scan_seconds = 0.0

    def _scan(self, *chunk: Any) -> None:
        began = time.thread_time()
        super()._scan(*chunk)
        self.scan_seconds += time.thread_time() - began


class Server:
    """The files of a FedAvg job with a bfloat16 model of `size` bytes. params: as in spec.model.exchange."""

    def __init__(self, folder: Path, size: int, sites: int, params: str) -> None:
        self._folder = folder
        self._recycled = folder / "recycled"
        self._size = size
        self._params_type = "FULL" if params == "Full" else "DIFF"
        spec = {
            "workflow": {"rounds": 1},
            "trainer": {"command": ["train"]},
            "sites": [{"name": f"site-{number}"} for number in range(sites)],
            "model": {"exchange": {"params": params}},
        }
        self._spec = JobSpec.model_validate_json(json.dumps(spec))
        self._begin_round(fedavg.State(0, precision.master_form(draw_model(size, seed=0))))

    def run_round(self) -> dict[str, Any]:
        """Return the times from the stored updates to the next task's file, and the peak memory."""
        uploads = [self._store_update(number) for number in range(1, len(self._spec.sites) + 1)]
        used = list(self._folder.rglob("*.safetensors")) + [upload.partial.paths[0] for upload in uploads]

        cpu_began = time.process_time()
        began = time.monotonic()
        for upload in uploads:
            with closing(upload.partial):
                parts = upload.judge([upload.partial.tables[0].object_digest()])
            self._task.take(upload.site, upload.header, parts, {}, SiteRound())
        model = aggregation.mean(self._task.results.values(), "params")
        finite.watch(model, self._state.model)
        self._begin_round(fedavg.State(self._state.round + 1, model))
        seconds = time.monotonic() - began
        cpu_seconds = time.process_time() - cpu_began + sum(upload.partial.scan_seconds for upload in uploads)

        files.recycle(used, self._recycled)
        return {"cpuSeconds": cpu_seconds, "seconds": seconds, "peakBytes": read_peak_bytes()}

    def _begin_round(self, state: fedavg.State) -> None:
        master_file.skip(self._spec, state)
        checkpoint.save(self._folder / "checkpoint", state, 0.0, recycled=self._recycled)
        if state.round == 0:  # or each further state would be synced at once
            checkpoint.make_durable(self._folder / "checkpoint")
        key = task_files.TaskKey(TRAIN.name, state.round, state.round)
        task = Train(round=state.round, params=state.model)
        limits = task_files.Limits(0, 0, 0, 0, 0, self._params_type)
        parts = task_files.sent_parts(task, key, self._folder, limits, self._recycled)
        self._task = task_files.TaskFiles(key, TRAIN, parts, task.parts, 1)
        self._state = state

    def _store_update(self, number: int) -> Any:
        update = draw_model(self._size, seed=number)
        encoder = to_encoder(int8.packed(update) if self._spec.model.exchange.params == "Int8Diff" else update)
        size = encoder.layout.size
        site = f"site-{number}"
        partial = TimedUpload(self._folder, site, str(self._state.round), [("params", size)], self._recycled)
        partial.resume()
        for offset in range(0, size, chunks.CHUNK_BYTES):
            data = bytes(encoder.read(offset, min(offset + chunks.CHUNK_BYTES, size)))
            partial.write(chunks.Chunk(0, offset, chunks.digest(data), data))
        header = Header(num_examples=100 + 37 * number, params_type=self._params_type)
        return task_files.Upload(site, self._task, self._task.key, task_files.wire.Announce(), header, partial)


def draw_model(size: int, seed: int) -> Tree:
    """Return random bfloat16 tensors that take no memory. The time of a mean does not depend on finite values."""
    numbers = np.random.default_rng(seed).normal(0, 0.02, DISTINCT_NUMBERS).astype(ml_dtypes.bfloat16)
    each = size // TENSORS
    specs = tuple(TensorSpec(f"layer-{n}", "BF16", (each // 2,), n * each, (n + 1) * each) for n in range(TENSORS))
    return LazyTree(Layout(specs), lambda _, start, stop: np.resize(np.roll(numbers, -start), stop - start))


def read_peak_bytes() -> int:
    """Return the peak resident memory of this program."""
    status = Path("/proc/self/status").read_text(encoding="utf-8")
    return int(status.partition("VmHWM:")[2].split()[0]) << 10


if __name__ == "__main__":
    config.tune_malloc()
    server = Server(Path(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3]), sys.argv[4])
    for _ in range(int(sys.argv[5])):
        print(json.dumps(server.run_round()))
