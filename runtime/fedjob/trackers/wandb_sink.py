"""A job in Weights & Biases: a group with a run for the job and one for each site."""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import shlex
import shutil
import threading
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from ..errors import ConfigError
from .description import Description
from .marks import Mark, Stream, read_mark
from .names import OWN, for_wandb
from .points import JOB, Point
from .sink import Emptied, locked

_DEFAULTS = {"WANDB_ERROR_REPORTING": "false", "WANDB_SILENT": "true"}
# The machine, the code and the output of this process say nothing about the job. W&B would also ask the cloud's
# metadata service about the machine.
_SETTINGS = {
    "console": "off",
    "disable_code": True,
    "disable_git": True,
    "save_code": False,
    "symlink": False,
    "x_disable_machine_info": True,
    "x_disable_meta": True,
    "x_disable_stats": True,
    "x_save_requirements": False,
}
_AXES = {"rounds": f"{OWN}round", "logged": f"{OWN}step"}  # W&B's own step must rise with every row
_RECORD = "fedjob.json"
_UPLOADS = 16


class WandbSink:
    """The `Sink` of W&B. Online, a run's summary has its marks.

    An offline run cannot be continued. Its marks are stored once it is finished; to add to it, it is written again.
    """

    spell = staticmethod(for_wandb)

    def __init__(self, project: str, description: Description, key: str) -> None:
        for name, value in _DEFAULTS.items():
            os.environ.setdefault(name, value)
        import wandb  # the import reads these variables

        self._wandb, self._project, self._name, self._key = wandb, project, description.name, key
        settings = wandb.setup(wandb.Settings(**_SETTINGS)).settings
        if settings.mode == "disabled":
            raise ConfigError("W&B is disabled; set WANDB_MODE to online or offline")
        self._offline, self._folder = settings.mode in ("offline", "dryrun"), Path(settings.wandb_dir)
        if not self._offline and not wandb.login(prompt=False, verify=False):  # its prompt would wait in this thread
            raise ConfigError("not logged in; run `wandb login`, or set WANDB_API_KEY or WANDB_MODE=offline")
        self._runs: dict[str, Any] = {}
        self._defined: set[tuple[str, str]] = set()
        self._folder.mkdir(parents=True, exist_ok=True)
        self._lock = locked(self._folder / f".fedjob-{self._id(JOB)}.lock")
        try:
            self._finished = self._recall() if self._offline else {}
            self._marks: dict[str, str] = dict(self._finished.get("marks", {}))
            pattern = f"{shlex.quote(os.path.relpath(self._folder))}/offline-run-*-{self._id(JOB)}*"
            self.where = f"wandb sync {pattern}" if self._offline else str(self._run(JOB).url)
        except BaseException:
            self.close()
            raise

    def mark(self, run: str, stream: Stream) -> Mark:
        """Return the mark in a run's summary or, offline, that of a finished run."""
        if self._offline:
            return read_mark(self._finished.get("marks", {}).get(f"{run} {stream}"))
        return read_mark(self._run(run).summary.get(f"{OWN}mark_{stream}"))

    def write(self, run: str, stream: Stream, points: Sequence[Point], mark: Mark) -> None:
        """Add rows, with the round or the script's step as their axis."""
        found, axis = self._run(run), _AXES[stream]
        for name in dict.fromkeys([axis, *(point.name for point in points)]):
            if (run, name) not in self._defined:
                self._defined.add((run, name))
                found.define_metric(name, **({"hidden": True} if name == axis else {"step_metric": axis}))
        for row in _rows(points, axis):
            found.log(row)
        found.summary[f"{OWN}mark_{stream}"] = self._marks[f"{run} {stream}"] = mark.text

    def describe(self, description: Description) -> None:
        """Store the parameters as each run's config, and finish the runs if the job has ended."""
        digest = hashlib.sha256(repr((description.parameters, description.facts)).encode()).hexdigest()
        if self._finished.get("description") == digest:
            return
        for run, parameters in description.parameters.items():
            self._run(run).config.update(parameters, allow_val_change=True)
        self._run(JOB).summary.update({f"{OWN}{name}": text for name, text in description.facts.items()})
        if description.state == "Running":
            return
        runs, self._runs = list(self._runs.values()), {}
        _finish(runs, 0 if description.state == "Complete" else 1)
        if self._offline:
            record = {"marks": self._marks, "description": digest, "runs": len(runs)}
            (self._folder_of_job() / _RECORD).write_text(json.dumps(record), encoding="utf-8")

    def close(self) -> None:
        """Finish the runs that an error has left open."""
        with contextlib.suppress(Exception):  # the first error is the one to report
            _finish(list(self._runs.values()), 1)
        self._lock.close()

    def _id(self, run: str) -> str:
        """Return a run's ID, which starts with that of the job's run."""
        job, site = (hashlib.sha256(text.encode()).hexdigest() for text in (f"{self._project} {self._key}", run))
        return job[:12] if run == JOB else f"{job[:12]}-{site[:12]}"

    def _run(self, run: str) -> Any:
        if self._finished:
            self._remove()
            raise Emptied
        if run not in self._runs:
            self._runs[run] = self._wandb.init(
                project=self._project,
                id=self._id(run),
                name=run or self._name,
                group=f"{self._name[:100]}-{self._key}",
                job_type="job" if run == JOB else "site",
                resume=None if self._offline else "allow",
                reinit="create_new",
                settings=self._wandb.Settings(**_SETTINGS),
            )
        return self._runs[run]

    def _folders(self) -> list[Path]:
        return list(self._folder.glob(f"offline-run-*-{self._id(JOB)}*"))

    def _folder_of_job(self) -> Path:
        return next(self._folder.glob(f"offline-run-*-{self._id(JOB)}"))

    def _recall(self) -> dict[str, Any]:
        """Return the record of the finished offline runs. If they are not all there, remove the rest."""
        with contextlib.suppress(StopIteration, OSError, ValueError, KeyError, TypeError):
            record = json.loads((self._folder_of_job() / _RECORD).read_text(encoding="utf-8"))
            if record["runs"] == len(self._folders()) and isinstance(record["marks"], dict):
                return dict(record)
        self._remove()
        return {}

    def _remove(self) -> None:
        for folder in self._folders():
            (folder / _RECORD).unlink(missing_ok=True)
        for folder in self._folders():
            shutil.rmtree(folder)


def _finish(runs: list[Any], exit_code: int) -> None:
    """Finish runs, several at once, as each waits for its last upload. An executor's threads would delay the exit."""
    errors: list[Exception] = []

    def finish(own: list[Any]) -> None:
        for run in own:
            try:
                run.finish(exit_code=exit_code)
            except Exception as e:  # noqa: BLE001 - raised below
                errors.append(e)

    threads = [threading.Thread(target=finish, args=(runs[n::_UPLOADS],), daemon=True) for n in range(_UPLOADS)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if errors:
        raise errors[0]


def _rows(points: Sequence[Point], axis: str) -> Iterator[dict[str, float]]:
    """Yield a row for each sequence of points with the same step and distinct names."""
    row: dict[str, float] = {}
    for point in points:
        if row and (row[axis] != point.step or point.name in row):
            yield row
            row = {}
        row |= {point.name: point.value, axis: point.step, "_timestamp": point.time_ms / 1000}
    yield row
