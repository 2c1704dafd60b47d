"""`connect` and `Cluster`: the entry to the Python API.

Every command imports this package, so operations and the Kubernetes client are imported on first use.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ..api import can_be_job
from ..api.v1alpha1.names import FEDERATED_JOB
from ..errors import ConfigError, require_posix
from .access import needs
from .catalogs.records import Catalog
from .errors import JobNotFound
from .events import JobStatus, Notice, Transfer, listening
from .job import Job, Series
from .kept.records import KeptResult, read_result

if TYPE_CHECKING:
    from ..jobfile import Override
    from ..jobfile.job_series import SeriesOptions
    from .client import Connection
    from .control.manifest import Source
    from .jobs import Raw
    from .session import Session


def connect(
    namespace: str | None = None,
    *,
    context: str | None = None,
    kubeconfig: str | os.PathLike[str] | None = None,
    progress: bool | Callable[[JobStatus | Notice | Transfer], None] = True,
) -> Cluster:
    """Return the cluster of a hub, chosen as kubectl does. In a pod without a kubeconfig, use its service account.

    namespace: of the jobs. Default: that of the context, or of the pod.
    context, kubeconfig: default: the current context of $KUBECONFIG or ~/.kube/config. A later switch has no effect.
    progress: True prints the progress of each call, and False nothing. A function gets each event instead, in the
    calling thread.
    Raises ClusterError if the kubeconfig cannot be used, and ConfigError without the extra `cluster`.
    """
    require_posix()
    try:
        from .client import Where
        from .session import Session
    except ModuleNotFoundError as e:
        raise ConfigError(f"fedjob.cluster needs the package {e.name}: pip install 'fedjob[cluster]'") from e

    named = os.fspath(kubeconfig or os.environ.get("KUBECONFIG", "")).split(os.pathsep)
    absolute = [str(Path(each).expanduser().absolute()) for each in named if each]
    path = Path(os.pathsep.join(absolute)) if absolute else None

    async def resolve(cluster: Connection) -> Where:
        return Where(path, cluster.context, cluster.namespace)

    where = Session(Where(path, context, namespace), progress).run(resolve)
    return Cluster(Session(where, progress), namespace)


class Cluster:
    """A namespace of a hub. `connect` returns it."""

    def __init__(self, _session: Session, _asked: str | None) -> None:
        self._session = _session
        self._asked = _asked  # unless the user has named a namespace, a job file may name its own

    def __repr__(self) -> str:
        return f"<Cluster namespace={self.namespace}>"

    @property
    def namespace(self) -> str:
        """The namespace of the jobs."""
        return str(self._session.where.namespace)

    def submit(
        self,
        job: str | os.PathLike[str] | Mapping[str, Any],
        *,
        name: str | None = None,
        rounds: int | None = None,
        set: Mapping[str, Any] | None = None,  # noqa: A002 - as the option --set
        files: Sequence[str] = (),
        include: Sequence[str] = (),
        resume: bool = False,
    ) -> Job:
        """Submit a job with its code and its initial model, as `fedjob submit` does.

        job: path of the job file, or its content as a dict; the code then comes from the current directory.
        name, rounds: if not the job's own. set: other fields to change, such as {"trainer.env.LR": 0.05}.
        files: patterns of the files to send instead of all Python files. include: patterns of further text files.
        resume: apply the job to the suspended or failed one of its name, and continue that.
        For a file with several jobs, this submits all steps of the study, and returns the last.
        Raises JobFileError for an invalid job, JobRejected if its files cannot be sent, and JobStateError if a job of
        this name has ended.
        """
        from ..jobfile.job_series import SeriesOptions
        from .control.submission import look_up, submit

        *earlier, source = self._read(job, _read_overrides(set, name, rounds), files, include, SeriesOptions())
        if earlier:
            *steps, last = self._submit_all([*earlier, source], resume=resume)
            return Job(self._session, last, steps)

        async def work(cluster: Connection) -> Raw:
            (submission,) = await look_up(cluster, [source], self._asked)
            return await submit(cluster, submission, resume=resume, looks=True)

        uploads = source.has_uploads
        needed = needs.submit(source.job.metadata.name, creates=not resume, watch=True, uploads=uploads)
        return Job(self._session, self._session.run(work, needed))

    def submit_series(
        self,
        job: str | os.PathLike[str] | Mapping[str, Any],
        *,
        vary: Mapping[str, Iterable[Any]] | None = None,
        seeds: int | None = None,
        baseline: bool = False,
        name: str | None = None,
        rounds: int | None = None,
        set: Mapping[str, Any] | None = None,  # noqa: A002 - as the option --set
        files: Sequence[str] = (),
        include: Sequence[str] = (),
        resume: bool = False,
    ) -> Series:
        """Submit a job for each combination of values and seeds. A repeated call creates only the missing jobs.

        vary: the values of each field, such as {"trainer.env.LR": [0.1, 0.01]}. seeds: the number of seeds.
        baseline: add jobs in which each site trains alone. resume: also continue failed and suspended jobs.
        job, name, rounds, set, files, include: as for `submit`.
        Raises as `submit` does, and JobStateError if a different job has one of the names.
        """
        from ..jobfile.job_series import SeriesOptions

        if isinstance(seeds, Iterable):
            raise TypeError(f"submit_series(): seeds is a number of seeds; use vary={{'workflow.seed': {seeds!r}}}")
        options = SeriesOptions([_write_axis(*each) for each in (vary or {}).items()], seeds, baseline)
        if not options:
            raise ValueError("submit_series(): expected vary, seeds or baseline; for one job, call submit()")
        sources = self._read(job, _read_overrides(set, name, rounds), files, include, options)
        jobs = self._submit_all(sources, resume=resume)
        study = sources[0].job.spec.study
        earlier = len(study.steps) - 1 if study and study.steps else 0
        return Series(tuple(Job(self._session, each, jobs[:earlier]) for each in jobs[earlier:]))

    def _submit_all(self, sources: Sequence[Source], *, resume: bool) -> list[Raw]:
        from .control.submission import look_up, submit_series

        async def work(cluster: Connection) -> list[Raw]:
            return await submit_series(cluster, await look_up(cluster, sources, self._asked), resume=resume)

        uploads = any(source.has_uploads for source in sources)
        return self._session.run(work, needs.submit("", creates=True, watch=True, uploads=uploads))

    def get_job(self, name: str) -> Job:
        """Return an existing job, however it was submitted. Raises JobNotFound.

        name: of the job.
        """
        from .jobs import find

        if not can_be_job(name):
            raise JobNotFound(f"{name!r} is not the name of a job; use the metadata.name of its file")
        return Job(self._session, self._session.run(lambda cluster: find(cluster, name), needs.job(name)))

    def list_jobs(self) -> list[Job]:
        """Return the jobs of the namespace, sorted by name."""
        from .objects import listed

        what = f"list jobs (federatedjobs.fedjob.dev) in namespace {self.namespace}"
        found = self._session.run(lambda cluster: listed(cluster, FEDERATED_JOB, self.namespace, what))
        return [Job(self._session, each) for each in found["items"]]

    def list_results(self) -> list[KeptResult]:
        """Return the results that the hub keeps of deleted jobs, sorted by name and then the newest first."""
        from .kept.claims import list_results

        return self._session.run(lambda cluster: list_results(cluster, self.namespace), needs.list_results())

    def get_deleted_job(self, name: str, *, claim: str = "") -> Job:
        """Return a deleted job whose results the hub keeps, to download them. Raises JobNotFound.

        name: of the job. claim: that of a `KeptResult`, if several jobs had this name. Default: the newest.
        """
        from .kept.claims import find_claims

        claims = self._session.run(lambda cluster: find_claims(cluster, name, claim), needs.job_files(name))
        result = read_result(claims[0])
        return Job(self._session, {"metadata": {"name": name, "namespace": result.namespace, "uid": result.job_uid}})

    def delete_results(self, name: str, *, claim: str = "") -> None:
        """Delete the kept results of a deleted job for good, without asking. Raises JobNotFound.

        name: of the job. claim: that of a `KeptResult`. Default: the results of all deleted jobs of this name.
        """
        from .kept.claims import delete_claim, find_claims

        async def work(cluster: Connection) -> None:
            for each in await find_claims(cluster, name, claim):
                await delete_claim(cluster, each)

        self._session.run(work, needs.delete_results(name))

    def list_catalogs(self) -> dict[str, Catalog]:
        """Return the sites that the namespace may use, by name, each with what it has published."""
        from .catalogs.reading import list_catalogs

        return self._session.run(list_catalogs)

    def _read(
        self,
        job: str | os.PathLike[str] | Mapping[str, Any],
        overrides: Sequence[Override],
        files: Sequence[str],
        include: Sequence[str],
        options: SeriesOptions,
    ) -> list[Source]:
        from ..jobfile import validate
        from ..jobfile.load import text_of
        from .control.sources import read_sources

        if isinstance(job, Mapping):
            path = Path("job.json")
            parsed = validate(dict(job), overrides=overrides, reads_queries=True)
            text = parsed.model_dump_json(by_alias=True, exclude_unset=True)
        else:
            path = Path(job).expanduser()
            text = text_of(path)
        with listening(self._session.create_listener()):
            return read_sources(text, path, overrides, _list_patterns(files), _list_patterns(include), options)


def _read_overrides(fields: Mapping[str, Any] | None, name: str | None, rounds: int | None) -> list[Override]:
    from ..jobfile.arguments import read_overrides

    named = {} if name is None else {"metadata.name": name}
    return [*read_overrides(fields, rounds), *read_overrides(named)]


def _list_patterns(patterns: Sequence[str]) -> Sequence[str]:
    """Return one pattern as a list. As a sequence of characters, its "*" would select every file, data included."""
    return [patterns] if isinstance(patterns, str) else patterns


def _write_axis(field: str, values: Iterable[Any]) -> str:
    """Return the values of a field as `--vary` takes them, so that the command gives the jobs the same names."""
    import yaml

    from ..jobfile.arguments import read_overrides

    if isinstance(values, str | Mapping) or not isinstance(values, Iterable):
        raise TypeError(f"submit_series(): vary[{field!r}] is {values!r}, expected a list of values")
    words = []
    for value in values:
        is_word = isinstance(value, str) and re.fullmatch(r"[A-Za-z][\w./-]*", value) and yaml.safe_load(value) == value
        words.append(value if is_word else read_overrides({field: value})[0].value)
    return f"{field}={','.join(words)}"
