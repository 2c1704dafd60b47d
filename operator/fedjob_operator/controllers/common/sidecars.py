"""Jobs whose process has ended while an injected sidecar keeps the pod running.  PURE

Such a pod holds its GPUs, its quota and its volumes. The operator may not change pods, so it deletes the Job, and with
it the pod's log. The pod is the only record of the end until a status has it: delete only with or after that status.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime, timedelta
from typing import Final

from ... import names
from ...resources.observed import BatchJob
from ...resources.plan import Delete

_GRACE: Final = timedelta(seconds=30)  # for a sidecar to ship the last lines, or to end by itself and so keep the log


def after_the_end(jobs: Iterable[BatchJob], namespace: str, now: datetime) -> tuple[list[Delete], float | None]:
    """Return the Jobs to delete if no run follows, and the seconds until the next one is due."""
    held = [(job, ((job.finished_at or now - _GRACE) + _GRACE - now).total_seconds()) for job in jobs if job.lingers]
    due = [Delete(names.JOB.name, namespace, job.name, job.uid) for job, left in held if left <= 0 and not job.leaving]
    return due, min((left for _, left in held if left > 0), default=None)
