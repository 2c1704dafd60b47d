"""The JobReport in which the hub stores the records that a job's server sends. The hub never unpacks them.  PURE"""

from __future__ import annotations

from fedjob.api.limits import STORED_REPORT
from fedjob.api.v1alpha1.job_report import JobReportSpec

from .. import names
from ..controllers.common.manifests.meta import Owner, owner_reference
from ..resources.observed import Raw
from ..resources.plan import Manifest

MOST_BYTES = STORED_REPORT.value + 1024  # of a request, with the other fields


def manifest(job: Raw, spec: JobReportSpec) -> Manifest:
    """Return the JobReport of a job, which is deleted with it."""
    namespace, name, uid = (job["metadata"][part] for part in ("namespace", "name", "uid"))
    owner = Owner(names.FEDERATED_JOB, namespace, name, uid)
    metadata = {
        "name": name,
        "namespace": namespace,
        "labels": {names.MANAGED_BY: names.MANAGER, names.JOB_LABEL: name},
        "ownerReferences": [owner_reference(owner)],
    }
    kind = names.JOB_REPORT
    return {"apiVersion": kind.api_version, "kind": kind.name, "metadata": metadata, "spec": spec.model_dump()}
