"""A job's JobReport: its records as the hub stores them, for users who may not reach the server's volume."""

from __future__ import annotations

from pydantic import ValidationError

from ...api.v1alpha1.job_report import JobReportSpec
from ...api.v1alpha1.names import JOB_REPORT
from ..client import Connection
from ..errors import ApiFailure, ClusterError
from ..jobs import Raw


async def read_stored_report(cluster: Connection, job: Raw) -> JobReportSpec | None:
    """Return the records of a job; None if the hub has stored none. Raises ClusterError and ApiFailure."""
    namespace, name, uid = (job["metadata"][part] for part in ("namespace", "name", "uid"))
    what = f"get the report of {name} in namespace {namespace} (jobreports.fedjob.dev)"
    try:
        raw = await cluster.get(JOB_REPORT.path(namespace, name), what)
    except ApiFailure as e:
        if e.status != 404:
            raise
        return None
    if all(owner["uid"] != uid for owner in raw["metadata"].get("ownerReferences") or ()):
        return None  # of an earlier job with this name
    try:
        return JobReportSpec.model_validate(raw["spec"])
    except ValidationError:
        raise ClusterError(f"cannot read the report of {name}; use the fedjob version of the hub") from None
