"""Run folders written by a test, and what each tracker holds, as its own reader finds it."""

from __future__ import annotations

import json
import os
import re
import signal
import struct
import sys
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from fedjob import api
from fedjob.telemetry.records import (
    JobRef,
    LoggedValue,
    RoundRecord,
    SiteRound,
    SiteStatus,
    Status,
    append,
    write_status,
)
from harness.kubernetes.kube import until
from harness.kubernetes.processes import Processes

OFFLINE = {"WANDB_MODE": "offline", "WANDB_ERROR_REPORTING": "false", "MLFLOW_DISABLE_TELEMETRY": "true"}
NOW = 1_800_000_000.0


def scored(
    number: int, loss: float, *, kind: Any = "Train", at: float = NOW, sites: Iterable[str] = "ab"
) -> RoundRecord:
    """Return a round in which every site has this loss."""
    parts = {site: SiteRound(1, {"loss": loss}) for site in sites}
    return RoundRecord(
        number, kind, 1.0, contributors=tuple(parts), sites=parts, metrics={"loss": loss}, time=at + number
    )


def write_run(
    folder: Path,
    *records: RoundRecord | LoggedValue,
    uid: str = "uid",
    state: Any = "Complete",
    status: Mapping[str, Any] | None = None,
    **spec: Any,
) -> Path:
    """Create a run folder, or add to it. status: further fields of its status."""
    folder.mkdir(parents=True, exist_ok=True)
    spec = {"trainer": {"command": ["python", "train.py"]}, "sites": [{"name": "a"}, {"name": "b"}], **spec}
    spec.setdefault("workflow", {"rounds": 3})
    job = {"apiVersion": api.API_VERSION, "kind": api.KIND, "metadata": {"name": "job"}, "spec": spec}
    (folder / "job.yaml").write_text(json.dumps(job))
    append(folder / "history.jsonl", *(each for each in records if isinstance(each, RoundRecord)))
    append(folder / "metrics.jsonl", *(each for each in records if isinstance(each, LoggedValue)))
    sites = tuple(SiteStatus(site["name"]) for site in spec["sites"])
    written = Status(JobRef("job", uid), state, sites=sites, updated_at=NOW + 100)
    write_status(folder / "status.json", replace(written, **status or {}))
    return folder


@dataclass
class Tracked:
    """A run in a tracker. curves: step and value of each point, by name. text: all else that it holds."""

    curves: dict[str, list[tuple[int, float]]] = field(default_factory=lambda: defaultdict(list))
    state: str = ""
    text: str = ""


Runs = dict[str, Tracked]  # of one job, by site; the job's own is ""


def counted(points: Iterable[tuple[int, float]]) -> Counter[tuple[int, str]]:
    """Return points in a form that compares NaN, and single with double precision."""
    return Counter((step, f"{value:.5g}" if not abs(value) > 1e38 else "large") for step, value in points)


@contextmanager
def mlflow_server(folder: Path) -> Iterator[str]:
    """Yield the address of an MLflow server that also serves artifacts."""
    processes, program = Processes(folder), str(Path(sys.executable).with_name("mlflow"))
    stores = ["--backend-store-uri", f"sqlite:///{folder}/db", "--artifacts-destination", str(folder / "artifacts")]
    without_workers = {"MLFLOW_SERVER_ENABLE_JOB_EXECUTION": "false", **OFFLINE}
    server = processes.start(program, "server", "--port", "0", "--workers", "1", *stores, environment=without_workers)

    def listening() -> re.Match[str] | None:
        processes.check()
        return re.search(r"running on (http://[\d.:]+) ", (folder / "mlflow.log").read_text())

    try:
        yield until("MLflow to listen", listening, 240)[1]
    finally:
        os.killpg(server.pid, signal.SIGKILL)  # with the child that serves
        server.wait()


def in_mlflow(uri: str, experiment: str) -> list[Runs]:
    """Return the jobs of an experiment."""
    from mlflow import MlflowClient

    client, jobs = MlflowClient(uri), defaultdict[str, Runs](dict)
    found = client.get_experiment_by_name(experiment)
    for run in client.search_runs([found.experiment_id]) if found else ():
        parent = run.data.tags.get("mlflow.parentRunId")
        runs, name = jobs[parent or run.info.run_id], run.info.run_name if parent else ""
        assert name not in runs, f"two runs of {name}"
        runs[name] = Tracked(state=run.info.status, text=json.dumps([run.data.params, run.data.tags]))
        for key in run.data.metrics:
            runs[name].curves[key] = [(m.step, m.value) for m in client.get_metric_history(run.info.run_id, key)]
    return list(jobs.values())


def in_tensorboard(folder: Path) -> list[Runs]:
    """Return the jobs of a log folder."""
    from tensorboard.backend.event_processing.event_accumulator import STORE_EVERYTHING_SIZE_GUIDANCE, EventAccumulator

    jobs = defaultdict[str, Runs](dict)
    for run in sorted({path.parent for path in folder.rglob("*tfevents*")}):
        events = EventAccumulator(str(run), STORE_EVERYTHING_SIZE_GUIDANCE).Reload()
        job, *site = run.relative_to(folder).parts
        found = jobs[job]["".join(site)] = Tracked()
        for tag in events.Tags()["scalars"]:
            found.curves[tag] = [(each.step, each.value) for each in events.Scalars(tag)]
        if "fedjob/job" in events.Tags()["tensors"]:
            found.text = events.Tensors("fedjob/job")[-1].tensor_proto.string_val[0].decode()
            found.state = "".join(re.findall(r"\| state \| (\w+)", found.text))
    return list(jobs.values())


def in_wandb(folder: Path) -> list[Runs]:
    """Return the jobs of the offline runs in a folder."""
    jobs = defaultdict[str, Runs](dict)
    for path in sorted(folder.glob("wandb/offline-run-*/*.wandb")):
        found, axes = Tracked(), {}
        for record in _wandb_records(path.read_bytes()):
            if record.HasField("run"):
                runs, name = jobs[record.run.run_group], record.run.display_name * (record.run.job_type == "site")
            elif record.HasField("metric"):
                axes[record.metric.name] = record.metric.step_metric
            elif record.HasField("history"):
                row = {
                    each.key or ".".join(each.nested_key): json.loads(each.value_json) for each in record.history.item
                }
                for key in (key for key in row if axes.get(key)):
                    found.curves[key].append((row[axes[key]], float(row[key])))
                continue
            elif record.HasField("exit"):
                found.state = f"exit {record.exit.exit_code}"
            found.text += str(record)
        assert name not in runs, f"two runs of {name}"
        runs[name] = found
    return list(jobs.values())


def _wandb_records(data: bytes) -> Iterator[Any]:
    """Read the format of LevelDB's log, for which W&B has no public reader."""
    from wandb.proto.wandb_internal_pb2 import Record

    at, pending = 7, b""
    while at + 7 <= len(data):
        if (left := -at % 32768) and left < 7:
            at += left
            continue
        _, length, kind = struct.unpack_from("<IHB", data, at)
        pending, at = pending + data[at + 7 : at + 7 + length], at + 7 + length
        if kind in (1, 4):
            yield Record.FromString(pending)
            pending = b""
