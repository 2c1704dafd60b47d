"""Memory with a real network: a round of full fine-tuning of a Llama 2 7B in bf16, at one site. Needs the extra `trainers`."""

from __future__ import annotations

import argparse
import json
from typing import Any

import ours
from figure import mib
from folders import BUILD
from memory import GOAL_CLIENT_BYTES, GOAL_CLIENT_FACTORS, GOAL_SERVER_BYTES
from peers import Work


def measure(layers: int) -> dict[str, Any]:
    """Return the peaks of anonymous memory and the duration of each phase. Raises MeasureError."""
    job = ours.Job(Work(clients=1, rounds=1, seconds=3600), "llama_step.py", (str(layers),))
    run = ours.run(BUILD / "llama", job)
    size, interpreter = (run.marks.of(event)[0].value for event in ("model", "interpreter"))
    server, client = run.usage.peak("server"), run.usage.peak("client") - interpreter
    phases = {"receive": ("ready", "received"), "train": ("received", "trained"), "send": ("trained", "sent")}
    seconds = {name: round(run.since_began(end) - run.since_began(begin)) for name, (begin, end) in phases.items()}
    at = {event: run.marks.of(event)[0].seconds for pair in phases.values() for event in pair}
    peaks = {name: run.usage.peak("client", at[begin], at[end]) for name, (begin, end) in phases.items()}
    return {
        "model_gb": round(size / 1e9, 2),
        "server_peak_mib": mib(server),
        "client_beyond_model_mib": {name: mib(peak - interpreter - size) for name, peak in peaks.items()},
        "seconds": {**seconds, "round": round(run.train[0]["seconds"])},
        "met": server <= GOAL_SERVER_BYTES and client <= GOAL_CLIENT_FACTORS["into"] * size + GOAL_CLIENT_BYTES,
    }


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--layers", type=int, default=32, help="fewer than 32 for a smaller machine")
    print(json.dumps(measure(parser.parse_args().layers), indent=1))
