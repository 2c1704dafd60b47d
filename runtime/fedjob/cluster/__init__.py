"""Jobs on a cluster, from Python: submit, follow, suspend, resume, cancel and download. Needs the extra `cluster`.

    import fedjob.cluster

    hub = fedjob.cluster.connect(namespace="team-a")
    run = hub.submit("job.yaml").wait().download()
    model.load_state_dict(run.model)

All calls block, and work in a notebook. Each can raise `Unreachable`, `AccessDenied` or another `ClusterError`.
"""

from .catalogs.records import Catalog, Dataset, SiteRule
from .errors import (
    AccessDenied,
    ClusterError,
    JobNotFound,
    JobRejected,
    JobStateError,
    TargetExists,
    Unreachable,
    WaitTimeout,
)
from .events import JobStatus, Notice, SiteStatus, Transfer
from .hub import Cluster, connect
from .job import Job, Series
from .kept.records import KeptResult

__all__ = [
    "AccessDenied",
    "Catalog",
    "Cluster",
    "ClusterError",
    "Dataset",
    "Job",
    "JobNotFound",
    "JobRejected",
    "JobStateError",
    "JobStatus",
    "KeptResult",
    "Notice",
    "Series",
    "SiteRule",
    "SiteStatus",
    "TargetExists",
    "Transfer",
    "Unreachable",
    "WaitTimeout",
    "connect",
]
