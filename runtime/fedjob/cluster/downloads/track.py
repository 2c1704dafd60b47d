"""`fedjob track JOB`: from a job on a cluster to trackers, through this machine."""

from __future__ import annotations

import asyncio
import tempfile
import threading
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

from ...api import FederatedJob
from ...jobfile import JobFileError, defaults, delta, validate
from ...results.trackers.source import RunFolder
from ...results.trackers.target import Target
from ...telemetry.records import STATUS_FILE
from ..client import Connection
from ..errors import ClusterError
from ..jobs import Raw, find
from ..status.views import line
from . import mirror

Show = Callable[[RunFolder, Sequence[Target], Callable[[], bool]], int]


async def track(cluster: Connection, name: str, targets: Sequence[Target], image: str, show: Show) -> int:
    """Copy a job to the trackers until it has ended or is suspended; return the exit code of `show`."""
    raw = await find(cluster, name)
    job, copied, abandoned = _as_its_server_has_it(raw), threading.Event(), threading.Event()
    projects: dict[str, str] = (
        {each.plugin or each.type: each.project or name for each in job.spec.trackers} if job else {}
    )
    targets = [replace(each, project=each.project or projects.get(each.type, "")) for each in targets]  # the sidecar's
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as temporary:
        folder = RunFolder(Path(temporary), lambda: not copied.is_set(), job, name)

        async def copy() -> None:
            await mirror.follow(cluster, raw, folder.path, image)
            if not (folder.path / STATUS_FILE).exists():
                raise ClusterError(f"{name} has nothing to track, as its server has not run: {line(raw)}")
            copied.set()

        copying = asyncio.create_task(copy())
        if mirror.is_at_rest(raw):
            await copying
        showing = asyncio.create_task(asyncio.to_thread(show, folder, targets, abandoned.is_set))
        try:
            await asyncio.wait((copying, showing), return_when=asyncio.FIRST_COMPLETED)
            if copying.done():
                copying.result()
            return await showing
        finally:
            abandoned.set()  # without `copied`, which would end the runs of a job that goes on
            copying.cancel()
            await asyncio.gather(copying, showing, return_exceptions=True)


def _as_its_server_has_it(raw: Raw) -> FederatedJob | None:
    """Return the job with the parameters that its sidecar sends; None if only a later version can read it."""
    metadata = {key: raw["metadata"][key] for key in ("name", "namespace")}
    document = {**{key: raw[key] for key in ("apiVersion", "kind", "spec")}, "metadata": metadata}
    document = delta.keep_reported(document, raw.get("status"))
    try:
        job = validate(document, defaults_version=defaults.version_of(raw.get("status")))
    except JobFileError:
        return None
    return job.with_quorum((raw.get("status") or {}).get("quorum") or job.spec.effective_quorum)
