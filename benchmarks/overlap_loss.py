"""Time to the same held-out loss with and without overlap, fine-tuning distilgpt2 over a hospital's link.

Needs root and the extra `trainers`. The global models are scored afterwards, so that scoring takes no time from a job.
"""

from __future__ import annotations

import argparse
import contextlib
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

import ours
import torch
from far_loopback import far_loopback
from folders import BUILD, emptied
from job import fine_tune
from peers import Work
from replayed import HOSPITAL
from safetensors.torch import load_file
from transformers import AutoModelForCausalLM

SITES = 3
_STEPS = 4  # in a round
_FURTHER_ROUNDS = 3  # that the job with overlap may take to reach the loss
_POLL_SECONDS = 0.5


@dataclass(frozen=True)
class Run:
    """A job. seconds: from the start of its first round to the end of each. models: the global model after each round.

    utilization: the share of the time until the last round's end in which the sites have trained.
    """

    seconds: list[float]
    models: list[Path]
    utilization: float


def run_job(seed: int, rounds: int, training_seconds: float, *, overlap: bool) -> Run:
    """Run a job over the link. Raises NoLinkError or MeasureError."""
    folder = BUILD / "overlap-loss" / ("overlap" if overlap else "synchronous")
    models = emptied(folder.with_suffix(".models"))
    work = Work(clients=SITES, rounds=rounds, seconds=600 * rounds)
    settings = {"options": {"overlap": overlap}, "exchange": {"losslessDeltas": "Auto"}, "sample_seconds": 5.0}
    arguments = (str(seed), str(_STEPS), str(training_seconds))
    job = ours.Job(work, "fine_tune.py", arguments, variables={"HF_HUB_OFFLINE": "1"}, **settings)
    checkpoint = folder / "runs" / f"{ours.NAME}-01" / "state" / "checkpoint"
    with far_loopback(HOSPITAL, seed), ours.running(folder, job) as started:
        while started.process.poll() is None:
            with contextlib.suppress(subprocess.TimeoutExpired):
                started.process.wait(_POLL_SECONDS)
            _copy_new_models(checkpoint, models)
        started.until("sent", rounds - 1)
        run = ours.finished(started)

    began = run.train[0]["time"] - run.train[0]["seconds"]
    seconds = [record["time"] - began for record in run.train]
    received = run.marks.at("received")
    trained = sum(mark.seconds - received[mark.site, mark.round].seconds for mark in run.marks.of("sending"))
    files = [models / f"model-{number + 1:06d}.safetensors" for number in range(rounds)]
    return Run(seconds, files, trained / SITES / seconds[-1])


def _copy_new_models(checkpoint: Path, target: Path) -> None:
    for path in checkpoint.glob("model-*.safetensors"):
        if not (target / path.name).exists():
            with contextlib.suppress(FileNotFoundError):  # the initial model, which the first round has replaced
                shutil.copyfile(path, target / path.name)


class Scorer:
    """Computes the mean loss on the held-out sequences of all sites."""

    def __init__(self) -> None:
        self._model = AutoModelForCausalLM.from_pretrained(fine_tune.MODEL).eval()
        self._batches = [fine_tune.split_text(text)[1] for text in fine_tune.read_texts().values()]

    @torch.no_grad()
    def score(self, weights: Path | None) -> float:
        """Return the loss of a global model; None for the weights that the scorer has."""
        if weights is not None:
            self._model.load_state_dict(load_file(weights), strict=False)
        return sum(self._model(batch, labels=batch).loss.item() for batch in self._batches) / len(self._batches)


def compare(scorer: Scorer, seed: int, rounds: int, training_seconds: float) -> str:
    """Return a row of the table."""
    plain = run_job(seed, rounds, training_seconds, overlap=False)
    ahead = run_job(seed, rounds + _FURTHER_ROUNDS, training_seconds, overlap=True)
    goal = scorer.score(plain.models[-1])
    losses = {number: scorer.score(ahead.models[number]) for number in range(rounds - 2, len(ahead.models))}
    reached = next((number for number, loss in losses.items() if loss <= goal), None)
    time = "not reached"
    if reached is not None:
        ratio = ahead.seconds[reached] / plain.seconds[-1]
        time = f"{ahead.seconds[reached]:.0f} s, in round {reached + 1} ({ratio:.2f} ×)"
    cells = (
        f"{goal:.3f}, {losses[rounds - 1]:.3f}",
        f"{plain.utilization:.0%}, {ahead.utilization:.0%}",
        f"{plain.seconds[-1]:.0f} s",
        time,
    )
    return f"| {seed} | {' | '.join(cells)} |"


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, nargs="+", default=[1, 2, 3])
    parser.add_argument("--rounds", type=int, default=15)
    parser.add_argument("--seconds", type=float, default=9, help="of training in a round, to just outlast the exchange")
    given = parser.parse_args()
    scorer = Scorer()
    print(f"The loss starts at {scorer.score(None):.3f}. Pairs are without and with overlap.")
    print(f"| Seed | Loss after {given.rounds} rounds | Utilization | Without overlap | With overlap, to that loss |")
    for seed in given.seeds:
        print(compare(scorer, seed, given.rounds, given.seconds), flush=True)


if __name__ == "__main__":
    main()
