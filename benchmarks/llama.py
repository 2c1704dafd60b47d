"""Memory with a real network: rounds of full fine-tuning of a Llama 2 7B in bf16, at one site. Needs the extra `trainers`."""

from __future__ import annotations

import argparse
import json
from typing import Any

import ours
from figure import mib
from folders import BUILD
from footprint import disk_peak
from memory import GOAL_CLIENT_BYTES, GOAL_CLIENT_FACTORS, GOAL_SERVER_BYTES
from peers import Work


def measure(layers: int, rounds: int, *, master_weights: bool) -> dict[str, Any]:
    """Return the peaks of memory and disk, and the duration of each phase of the first round. Raises MeasureError."""
    work, folder = Work(clients=1, rounds=rounds, seconds=3600 * rounds), BUILD / "llama"
    job = ours.Job(work, "llama_step.py", (str(layers),), model={"masterWeights": master_weights})
    with ours.running(folder, job) as started, disk_peak(folder / "runs" / f"{ours.NAME}-01", 0.2) as files:
        started.until("sent", rounds - 1)
        run = ours.finished(started)
    size, interpreter = (run.marks.of(event)[0].value for event in ("model", "interpreter"))
    server, client = run.usage.peak("server"), run.usage.peak("client") - interpreter
    phases = {"receive": ("ready", "received"), "train": ("received", "trained"), "send": ("trained", "sent")}
    seconds = {name: round(run.since_began(end) - run.since_began(begin)) for name, (begin, end) in phases.items()}
    at = {event: run.marks.of(event)[0].seconds for pair in phases.values() for event in pair}
    peaks = {name: run.usage.peak("client", at[begin], at[end]) for name, (begin, end) in phases.items()}
    return {
        "model_gb": round(size / 1e9, 2),
        "server_peak_mib": mib(server),
        "server_disk_gb": round(files.total() / 1e9, 2),
        "server_disk_models": round(files.total() / size, 2),
        "server_files_models": {name: round(each / size, 2) for name, each in files.items() if each > size / 100},
        "client_beyond_model_mib": {name: mib(peak - interpreter - size) for name, peak in peaks.items()},
        "seconds": {**seconds, "round": round(run.train[0]["seconds"])},
        "round_seconds": [round(line["seconds"]) for line in run.train],
        "met": server <= GOAL_SERVER_BYTES and client <= GOAL_CLIENT_FACTORS["into"] * size + GOAL_CLIENT_BYTES,
    }


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--layers", type=int, default=32, help="fewer than 32 for a smaller machine")
    parser.add_argument("--rounds", type=int, default=2)
    parser.add_argument("--master-weights", action="store_true", help="as a job's default: twice the disk space")
    given = parser.parse_args()
    print(json.dumps(measure(given.layers, given.rounds, master_weights=given.master_weights), indent=1))
