"""Checks after a job under faults: it has the same bytes as without faults, and leaves nothing behind."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from blake3 import blake3

from fedjob.api.limits import SITE_CONNECTIONS
from harness.chaos.job_fixture import Federation
from harness.chaos.processes import Usage

_RUN_FOLDER = {
    "formats.json", "history.jsonl", "job.yaml", "logs", "metrics.jsonl", "model.safetensors", "report.html", "sites",
    "tables.csv",
    "state", "status.json", "audit",
}  # fmt: skip
# The files in sites are checked one by one.
_STATE = {"attempt.json", "checkpoint", "job.json", "lock", "run.json", "sites"}
_SITE_STATE = {"formats.json", "results.json", "residual", "overlap"}
_CHECKPOINT = {"checkpoint.json", "durable.json"}
_SETTLED_SECONDS = 30.0  # by then, the server has closed a broken connection
_SPARE_FILES = 12  # updates of a round, and history and status while being written
_SPARE_BYTES = 256 << 20  # buffers of broken connections; malloc returns memory only above 128 MiB


@dataclass(frozen=True)
class Sample:
    """Resources of the server at a point in time. made: connections opened by the sites until then."""

    at: float
    made: int
    usage: Usage


@dataclass(frozen=True)
class Reference:
    """The result of a run without faults, and the peak resources of its server.

    digests: digest of the model after each round, from the history. model: digest of the final file.
    """

    digests: tuple[str, ...]
    model: str
    files: int
    sockets: int
    anonymous: int


def reference(job: Federation, samples: Sequence[Sample]) -> Reference:
    """Return the reference from a finished run without faults."""
    used = [s.usage for s in samples]
    return Reference(
        tuple(r.model_digest for r in job.history),
        _model(job),
        max(u.files for u in used),
        max(u.sockets for u in used),
        max(u.anonymous for u in used),
    )


def _model(job: Federation) -> str:
    return str(blake3((job.run / "model.safetensors").read_bytes()).hexdigest())


def violations(job: Federation, expected: Reference, samples: Sequence[Sample]) -> list[str]:
    """Return all violations of a finished run."""
    return [*_wrong_result(job, expected), *_left_behind(job), *_grown(job, expected, samples)]


def _wrong_result(job: Federation, expected: Reference) -> Iterable[str]:
    if job.exit_code != 0:
        yield f"exit code {job.exit_code}"
        return
    history = job.history
    told = [r.round for r in history]
    if told != list(range(job.shape.rounds)):
        yield f"rounds in the history: {told}"
    if wrong := [r.round for r, digest in zip(history, expected.digests, strict=False) if r.model_digest != digest]:
        yield f"models differ from those without faults after rounds {wrong}"
    if _model(job) != expected.model:
        yield "the final model has other bytes than without faults"


def _left_behind(job: Federation) -> Iterable[str]:
    if left := job.pids():
        yield f"processes left: {left}"
    if scratch := sorted(p.name for p in job.scratch.iterdir()):
        yield f"left in TMPDIR: {scratch}"
    if more := {p.name for p in job.run.iterdir()} - _RUN_FOLDER:
        yield f"left in the run folder: {sorted(more)}"
    status = job.run / "status.json"
    warned = {"warnings.json"} if status.exists() and json.loads(status.read_bytes()).get("warnings") else set()
    if state := {p.name for p in job.state.iterdir()} - _STATE - warned:
        yield f"left in state/: {sorted(state)}"
    bases = int(job.shape.params != "Full" or job.shape.overlap)  # the base of a site's next difference
    for site in job.state.glob("sites/*"):
        kept = sorted(p.name for p in site.iterdir() if p.name not in _SITE_STATE)
        for folder in (site / "residual", *site.glob("overlap/*/")):  # a local run may get more rounds
            states = sorted(p.name for p in folder.glob("*"))
            if len(states) > 3 or not all(name.startswith("keep-") for name in states):
                yield f"left in {folder.relative_to(job.run)}: {states}"
        if len(kept) > bases or not all(name.startswith("base-") for name in kept):
            yield f"left in state/sites/{site.name}: {kept}"
    checkpoint = {p.name for p in (job.state / "checkpoint").iterdir()} - _CHECKPOINT
    if len(checkpoint) != 1:  # the model
        yield f"left in state/checkpoint/: {sorted(checkpoint)}"


def _grown(job: Federation, expected: Reference, samples: Sequence[Sample]) -> Iterable[str]:
    parallel = len(job.lines) * SITE_CONNECTIONS.value if job.shape.latency else 0  # the reference has no latency
    for sample in samples:
        used = sample.usage
        recent = sample.made - max((s.made for s in samples if s.at < sample.at - _SETTLED_SECONDS), default=0)
        if used.files > expected.files + _SPARE_FILES:
            yield f"the server had {used.files} files open, {expected.files} without faults"
            return
        if used.sockets > expected.sockets + parallel + recent:
            yield f"the server had {used.sockets} sockets open, {expected.sockets} without faults, {recent} opened recently"
            return
        if used.anonymous > expected.anonymous + _SPARE_BYTES:
            yield f"the server used {used.anonymous >> 20} MiB, {expected.anonymous >> 20} MiB without faults"
            return
