"""`Job` and `Series`: submitted jobs in the Python API.

Every command imports this package, so operations and the Kubernetes client are imported on first use.
"""

from __future__ import annotations

import os
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Self

from ..api.v1alpha1.adoption import job_uid
from ..base.text.sanitize import one_line
from ..errors import JobFailed
from .access import needs
from .access.rights import Right
from .errors import JobNotFound
from .events import JobStatus, announce

if TYPE_CHECKING:
    from ..results.complete_run import CompleteRun
    from .client import Connection
    from .jobs import Raw
    from .session import Session


class Job:
    """A job on a cluster, which continues when your program ends.

    Once it is deleted, its methods raise JobNotFound, even if a new job has the same name. Only the downloads still
    work, for as long as the hub keeps its results.
    """

    def __init__(self, _session: Session, _resource: Raw, _earlier_steps: Sequence[Raw] = ()) -> None:
        self._resource = _resource
        self._earlier_steps = [Job(_session, each) for each in _earlier_steps]
        self._session = _session.within(self.namespace)

    def __repr__(self) -> str:
        return f"<Job {self.namespace}/{self.name}>"

    @property
    def name(self) -> str:
        """The job's name."""
        return str(self._resource["metadata"]["name"])

    @property
    def namespace(self) -> str:
        """The job's namespace."""
        return str(self._resource["metadata"]["namespace"])

    def status(self) -> JobStatus:
        """Return the current status."""
        from .status.waiting import fetch_status

        return self._run(fetch_status, needs.job(self.name))

    def follow(self, timeout: float | None = None) -> Iterator[JobStatus]:
        """Yield the status now and after each change, until the job is complete or has failed.

        Fast rounds can pass between two statuses; the download has them all.
        timeout: in seconds; None for no limit.
        Raises WaitTimeout.
        """
        from .status.waiting import await_end

        listener = self._session.create_listener()
        work = partial(self._apply, partial(await_end, seconds=timeout))
        previous = None
        with self._session.start(work, needs.job(self.name, watch=True)) as call:
            for event in call.events():
                if not isinstance(event, JobStatus):
                    listener(event)
                elif event != previous:
                    previous = event
                    yield event

    def wait(self, timeout: float | None = None) -> Self:
        """Wait until the job is complete, and return it. Waiting continues while the job is suspended.

        timeout: in seconds; None for no limit.
        Raises JobFailed, as `fedjob.run` does, also for a step that was submitted before this job, and WaitTimeout.
        """
        from .jobs import condition, has_failed
        from .status.waiting import await_end

        began = time.monotonic()
        for step in self._earlier_steps:
            with suppress(JobNotFound):  # its ttlSecondsAfterFinished may have passed
                step.wait(_subtract_elapsed(timeout, began))

        async def work(cluster: Connection, job: Raw) -> Raw:
            announce(f"waiting for {self.name}")
            return await await_end(cluster, job, _subtract_elapsed(timeout, began))

        ended = self._run(work, needs.job(self.name, watch=True))
        if has_failed(ended):
            failed = condition(ended, "Failed")
            error = JobFailed(failed["reason"], one_line(failed.get("message", "")))
            error.add_note(f"logs: fedjob logs {self.name} -n {self.namespace}")
            raise error
        return self

    def suspend(self) -> Self:
        """Ask the job to stop after its current round, and return it. Raises JobStateError if it has ended."""
        from .control.lifecycle import pause

        self._run(pause, needs.job(self.name, "patch"))
        return self

    def resume(self) -> Self:
        """Continue a suspended or failed job, or retry the failed scripts of a running one at once. Return the job.

        Raises JobStateError if it cannot continue.
        """
        from .control.resume import resume

        self._run(resume, needs.job(self.name, "patch"))
        return self

    def cancel(self) -> None:
        """Delete the job and its pods, without asking. The hub keeps its results or last checkpoint for a time."""
        from .control.lifecycle import delete

        self._run(delete, needs.job(self.name, "delete"))

    def download(self, folder: str | os.PathLike[str] | None = None, *, image: str = "") -> CompleteRun:
        """Download all results of a complete job, and return them as `fedjob.run` does.

        folder: a new or empty directory, or that of an earlier download, which then resumes. Default: runs/JOB-ID.
        image: of the pod that reads the server's volume. Default: the server's image.
        Raises JobStateError if the job is not complete, TargetExists, and OSError.
        """
        from ..results.complete_run import CompleteRun
        from .downloads.results import download_results

        work = partial(download_results, output=_expand(folder), image=image)
        return CompleteRun(self._download(work, image))

    def download_checkpoint(
        self, path: str | os.PathLike[str] | None = None, *, force: bool = False, image: str = ""
    ) -> Path:
        """Download the model of the last completed round in any state of the job, and return its file for `fedjob.load`.

        path: default: JOB-round-N.safetensors. force: overwrite that file. image: as for `download`.
        Raises TargetExists, OSError, and ClusterError if there is no such model.
        """
        from .downloads.checkpoint import download_checkpoint

        work = partial(download_checkpoint, output=_expand(path), image=image, force=force)
        return self._download(work, image)

    def _download(self, operation: Callable[[Connection, Raw], Awaitable[Path]], image: str) -> Path:
        """Apply a download to the job, or after its deletion to the volume that it has left."""
        from .kept.claims import list_claims_of
        from .kept.deleted_job import open_deleted_job
        from .kept.records import read_result

        async def work(cluster: Connection) -> Path:
            try:
                return await self._apply(operation, cluster)
            except JobNotFound:
                claims = await list_claims_of(cluster, self.name)
                own = [claim for claim in claims if read_result(claim).job_uid == job_uid(self._resource)]
                if not own:
                    raise
            async with open_deleted_job(cluster, own[0], image) as job:
                return await operation(cluster, job)

        return self._session.run(work, needs.job_files(self.name)).resolve()

    def _run[Result](
        self, operation: Callable[[Connection, Raw], Awaitable[Result]], needed: Sequence[Right]
    ) -> Result:
        return self._session.run(partial(self._apply, operation), needed)

    async def _apply[Result](
        self, operation: Callable[[Connection, Raw], Awaitable[Result]], cluster: Connection
    ) -> Result:
        """Apply an operation to the job as it is now."""
        from .jobs import find

        job = await find(cluster, self.name)
        if job["metadata"]["uid"] != self._resource["metadata"]["uid"]:
            raise JobNotFound(f"{self.name} was deleted; get the new job of that name with get_job({self.name!r})")
        return await operation(cluster, job)


@dataclass(frozen=True)
class Series:
    """The jobs of `Cluster.submit_series`. jobs: in the order of their submission."""

    jobs: tuple[Job, ...]

    def __iter__(self) -> Iterator[Job]:
        return iter(self.jobs)

    def __len__(self) -> int:
        return len(self.jobs)

    def wait(self, timeout: float | None = None) -> Self:
        """Wait until all jobs have ended, and return the series.

        timeout: in seconds, for all jobs together; None for no limit.
        Raises WaitTimeout, and after the last job the JobFailed of the first one that has failed.
        """
        began = time.monotonic()
        failures = {}
        for job in self.jobs:
            try:
                job.wait(_subtract_elapsed(timeout, began))
            except JobFailed as e:
                failures[job.name] = e
        for error in failures.values():
            error.add_note(f"failed jobs: {', '.join(failures)}")
            raise error
        return self

    def download(self, runs: str | os.PathLike[str] = "runs", *, image: str = "") -> dict[str, CompleteRun]:
        """Download the results of all jobs, and return them by name, as `fedjob.compare` takes them.

        runs: the directory that gets a directory for each job. image: as for `Job.download`.
        Raises as `Job.download` does.
        """
        from .downloads.results import name_folder

        return {job.name: job.download(Path(runs, name_folder(job._resource)), image=image) for job in self.jobs}


def _subtract_elapsed(timeout: float | None, began: float) -> float | None:
    return None if timeout is None else max(timeout - round(time.monotonic() - began, 1), 0)


def _expand(path: str | os.PathLike[str] | None) -> Path | None:
    return None if path is None else Path(path).expanduser()
