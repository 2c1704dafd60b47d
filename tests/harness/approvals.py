"""Stored SiteJobs and policies for tests of what an approver sees."""

from __future__ import annotations

from typing import Any

from fedjob.trust.approvals import answers
from fedjob.trust.approvals.review import Review, review
from fedjob.trust.approvals.stored import StoredJob, StoredPolicy, read_policy
from harness.policies import NOW, RULE, SPEC

MANUAL = {**RULE, "approval": "Manual"}


def stored_job(
    *, name: str = "fj-digits-a", status: Any = None, annotations: Any = None, **spec: Any
) -> StoredJob:  # fmt: skip
    """Return a SiteJob of generation 1 with `SPEC` and other fields."""
    metadata = {
        "name": name,
        "uid": name,
        "generation": 1,
        "resourceVersion": "7",
        "creationTimestamp": "2030-01-01T00:00:00Z",
        "annotations": annotations,
    }
    return StoredJob({"metadata": metadata, "spec": SPEC | spec, "status": status})


def judged(reason: str, generation: int = 1, **fields: Any) -> dict[str, Any]:
    """Return a status with the condition Accepted."""
    return {"observedGeneration": generation, "conditions": [{"type": "Accepted", "reason": reason}], **fields}


def stored_policy(status: Any = None, **spec: Any) -> StoredPolicy:
    """Return a policy of generation 1, by default with a Manual rule."""
    return read_policy({"metadata": {"generation": 1}, "spec": {"rules": [MANUAL], **spec}, "status": status})


def reviewed(job: StoredJob, policy: StoredPolicy | None = None) -> Review:
    """Return the description of a job."""
    return review(job, policy or stored_policy(), NOW)


def changed_after_approval(
    before: dict[str, Any], after: dict[str, Any], policy: StoredPolicy | None = None
) -> StoredJob:
    """Return a SiteJob that was approved with some fields of its spec, and now has others."""
    job = stored_job(**before)
    patch = answers.approve(job, reviewed(job, policy).state, job.digest, "alice", lifts_denial=False)
    assert patch is not None
    return stored_job(annotations=patch["metadata"]["annotations"], **after, **patch["spec"])
