"""A job in MLflow: a parent run with a nested run for each site, found again by their tags."""

from __future__ import annotations

import contextlib
import os
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from ..errors import ConfigError, TransportError
from ..text.sanitize import cut
from .description import Description
from .marks import STREAMS, Mark, Stream, read_mark
from .names import Names, for_mlflow
from .points import JOB, Point

_DEFAULTS = {
    "MLFLOW_DISABLE_TELEMETRY": "true",
    "MLFLOW_HTTP_REQUEST_MAX_RETRIES": "0",  # the follower retries, after it has asked what has arrived
    "MLFLOW_HTTP_REQUEST_TIMEOUT": "30",
    "MLFLOW_LOGGING_LEVEL": "ERROR",
    "MLFLOW_SUPPRESS_PRINTING_URL_TO_STDOUT": "true",
}
_KEY, _SITE, _PARENT = "fedjob.run", "fedjob.site", "mlflow.parentRunId"
_KIND = {"mlflow.experimentKind": "custom_model_development"}  # else its pages are those for generative AI
_STATES = {"Running": "RUNNING", "Complete": "FINISHED", "Failed": "FAILED"}
_TEXT_BYTES = 500  # of a parameter in every version of the server
_DENIED = ("UNAUTHENTICATED", "CUSTOMER_UNAUTHORIZED", "PERMISSION_DENIED")


class MlflowSink:
    """The `Sink` of MLflow. It ignores a point that it has, so two sinks may write at once."""

    spell = staticmethod(for_mlflow)

    def __init__(self, uri: str, experiment: str, description: Description, key: str) -> None:
        for name, value in _DEFAULTS.items():
            os.environ.setdefault(name, value)
        from mlflow import MlflowClient, entities  # the import reads these variables

        self._uri, self._name, self._key, self._entities = uri, description.name, key, entities
        self._started_ms = description.started_ms
        self._runs: dict[str, Any] = {}
        with self._explained():
            self._client = MlflowClient(uri)
            self._experiment = self._experiment_id(experiment)
            self._runs = self._found()
            if not any(self.mark(run, stream).points for run in self._runs for stream in STREAMS):
                for runs in ([JOB], description.parameters):  # now, so that twins are found while they are empty
                    self._create(runs)
            parent = self._run(JOB).info.run_id
        self.where = f"mlflow server --backend-store-uri {uri}"
        if uri.startswith("http"):
            self.where = f"{uri.rstrip('/')}/#/experiments/{self._experiment}/runs/{parent}"

    def mark(self, run: str, stream: Stream) -> Mark:
        """Return the mark in a run's tags."""
        return _mark(self._runs[run], stream) if run in self._runs else Mark()

    def write(self, run: str, stream: Stream, points: Sequence[Point], mark: Mark) -> None:
        """Add points and their mark in one request; MLflow stores the tag last."""
        metrics = [self._entities.Metric(each.name, each.value, each.time_ms, each.step) for each in points]
        tags = [self._entities.RunTag(f"fedjob.{stream}", mark.text)]
        with self._explained():
            self._client.log_batch(self._run(run).info.run_id, metrics, tags=tags, synchronous=True)

    def describe(self, description: Description) -> None:
        """Store what has changed. A parameter cannot change, so its new value becomes a tag."""
        state = _STATES.get(description.state, "KILLED")
        with self._explained():
            written = {run: found.info.run_id for run, found in self._runs.items()}
            self._create(description.parameters)
            if any(run not in self._runs or self._runs[run].info.run_id != own for run, own in written.items()):
                raise TransportError("a run was deleted in MLflow")
            for run in sorted(self._runs, reverse=True):  # the parent ends last
                found = self._runs[run]
                self._annotate(run, found, description)
                if state == "RUNNING" != found.info.status:
                    self._client.update_run(found.info.run_id, state)
                elif state != "RUNNING" and (found.info.status, found.info.end_time) != (state, description.ended_ms):
                    self._client.set_terminated(found.info.run_id, state, description.ended_ms or None)

    def close(self) -> None:
        """Do nothing: every request is complete."""

    def _annotate(self, run: str, found: Any, description: Description) -> None:
        names, had = Names(for_mlflow), found.data.params
        wanted = {names.of(k): cut(str(v), _TEXT_BYTES) for k, v in description.parameters.get(run, {}).items()}
        tags = {_PARENT: self._runs[JOB].info.run_id}
        if run == JOB:
            tags = {f"fedjob.{name}": cut(text, _TEXT_BYTES) for name, text in description.facts.items()}
        for name, value in wanted.items():
            if had.get(name, value) != value or f"changed.{name}" in found.data.tags:
                tags[f"changed.{name}"] = value
        new_tags = [self._entities.RunTag(*tag) for tag in tags.items() if found.data.tags.get(tag[0], "") != tag[1]]
        params = [self._entities.Param(name, value) for name, value in wanted.items() if name not in had]
        if params or new_tags:
            self._client.log_batch(found.info.run_id, params=params, tags=new_tags, synchronous=True)

    def _experiment_id(self, name: str) -> str:
        if (found := self._client.get_experiment_by_name(name)) is None:
            return str(self._client.create_experiment(name, tags=_KIND))
        if found.lifecycle_stage != "active":
            raise TransportError(f"the experiment {name} is deleted; restore it in MLflow, or choose another")
        return str(found.experiment_id)

    def _create(self, runs: Iterable[str]) -> None:
        """Create the runs that are missing, and read all as they are now."""
        for run in runs:
            self._run(run)
        self._runs = self._found()

    def _run(self, run: str) -> Any:
        """Return a run; create it if there is none."""
        if run not in self._runs:
            tags = {_KEY: self._key} | ({_SITE: run, _PARENT: self._run(JOB).info.run_id} if run != JOB else {})
            name = run or self._name
            self._runs[run] = self._client.create_run(self._experiment, self._started_ms or None, tags, name)
        return self._runs[run]

    def _found(self) -> dict[str, Any]:
        """Return the job's runs by site. Of twins, which two sinks create at the same moment, delete all but one."""
        found, token = defaultdict[str, list[Any]](list), None
        while True:
            page = self._client.search_runs([self._experiment], f"tags.`{_KEY}` = '{self._key}'", page_token=token)
            for run in page:
                found[run.data.tags.get(_SITE, JOB)].append(run)
            if not (token := page.token):
                break
        for site, own in self._runs.items():  # a hosted server's search may lag behind
            if site not in found and (run := self._client.get_run(own.info.run_id)).info.lifecycle_stage == "active":
                found[site].append(run)
        twins = [run for runs in found.values() for run in sorted(runs, key=_rank)[1:]]
        for run in twins:
            self._client.delete_run(run.info.run_id)
        return {site: min(runs, key=_rank) for site, runs in found.items()}

    @contextlib.contextmanager
    def _explained(self) -> Iterator[None]:
        """Shorten MLflow's errors to their cause and a remedy."""
        try:
            yield
        except Exception as e:
            code, causes = getattr(e, "error_code", ""), list(_causes(e))
            if code in _DENIED:
                remedy = "check MLFLOW_TRACKING_TOKEN, or MLFLOW_TRACKING_USERNAME and MLFLOW_TRACKING_PASSWORD"
                raise TransportError(f"access denied; {remedy}") from e
            if type(e).__name__ == "UnsupportedModelRegistryStoreURIException" or isinstance(e, ImportError):
                raise ConfigError(f"cannot open {self._uri}; for a database, pip install mlflow and its driver") from e
            if self._uri.startswith("http") and (lost := [each for each in causes if isinstance(each, OSError)]):
                raise TransportError(f"cannot reach {self._uri} ({lost[-1].strerror or lost[-1]})") from e
            if page := re.match(r"(.*) Response body: '\s*<", str(e)):  # of a proxy, or of another program
                raise TransportError(f"no MLflow answers at {self._uri}: {page[1]}") from e
            raise


def _mark(run: Any, stream: Stream) -> Mark:
    return read_mark(run.data.tags.get(f"fedjob.{stream}"))


def _rank(run: Any) -> tuple[int, str]:
    return -sum(_mark(run, stream).points for stream in STREAMS), run.info.run_id


def _causes(error: BaseException | None) -> Iterator[BaseException]:
    while error is not None:
        yield error
        error = error.__cause__ or error.__context__
