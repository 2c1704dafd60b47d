"""Submitting one job, or all jobs of a series.

The cluster holds the whole state. So the same command continues an interrupted series, on any machine.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from ...base.text.formatting import names_text
from ...jobfile import defaults, validate
from ...pretrained.source import LocalBase
from ...results.report.differences import differences
from ..catalogs.check import check_catalogs
from ..client import Connection
from ..errors import ClusterError, JobRejected, JobStateError, Unreachable
from ..events import announce, notify
from ..jobs import Raw, condition, has_failed, verdict
from ..status import next_steps
from .base_model import prepare_base, upload_base
from .check import ask_sites
from .initial_model import prepared, upload
from .lifecycle import apply, existing, tell_first_look
from .local_model import LocalModel
from .manifest import Source, addressed, check_tokens, stored
from .resume import resubmitted
from .study import complete_studies, is_stopped

_SET_BY_COMMANDS = ("suspend", "resumeAfterAttempt")


@dataclass(frozen=True)
class Submission:
    """A job to submit. document: what is to be applied. before: the job of its name on the cluster, if any."""

    source: Source
    document: dict[str, Any]
    before: Raw | None

    @property
    def name(self) -> str:
        """Name of the job."""
        return self.source.job.metadata.name

    def list_changes(self) -> list[str]:
        """Return the fields in which the job on the cluster differs."""
        if self.before is None:
            return []
        version = defaults.version_of(self.before.get("status"))
        jobs = [stored(self.before), validate(self.document, defaults_version=version)]
        fields = [each.field for each in differences(jobs) if each.field not in _SET_BY_COMMANDS]
        has_other_code = jobs[0].spec.trainer.files != jobs[1].spec.trainer.files
        return [*fields, "trainer.files"] if has_other_code else fields


async def look_up(cluster: Connection, sources: Sequence[Source], namespace: str | None) -> list[Submission]:
    """Return each job with what the cluster has under its name."""
    found = []
    for source in sources:
        document = addressed(source, namespace, cluster.namespace)
        check_tokens(source, document)
        before = await existing(cluster, document["metadata"]["namespace"], source.job.metadata.name)
        found.append(Submission(source, document, before))
    await check_catalogs(cluster, found[0].document["metadata"]["namespace"], [each.job for each in sources])
    await complete_studies(
        cluster, [(each.document, each.before) for each in found], sources[0].series or found[0].name
    )
    return found


async def submit(cluster: Connection, submission: Submission, *, resume: bool = False, looks: bool = False) -> Raw:
    """Apply a job, upload its models, and return it.

    resume: continue the suspended or failed job of this name. looks: wait for the operator, and report what it rejects.
    """
    base = await prepare_base(cluster, submission.source, submission.before)
    model = await prepared(cluster, submission.source, submission.document)
    job = await (resubmitted if resume else _apply)(cluster, submission.document)
    if looks or base is not None or model is not None:
        await tell_first_look(cluster, job)
    return await _upload_models(cluster, job, base, model)


async def _upload_models(cluster: Connection, job: Raw, base: LocalBase | None, model: LocalModel | None) -> Raw:
    if base is not None:
        job = await upload_base(cluster, job, base)
    return job if model is None else await upload(cluster, job, model)


async def _apply(cluster: Connection, document: dict[str, Any]) -> Raw:
    job, done = await apply(cluster, document)
    name = job["metadata"]["name"]
    announce(f"federatedjob.fedjob.dev/{name} {done} in namespace {job['metadata']['namespace']}")
    if job["spec"].get("suspend") and not document["spec"].get("suspend"):
        notify(f"{name} stays suspended; resume it with: {next_steps.call('resume', job)}")
    if expiry := next_steps.expiry(job):
        notify(expiry)
    return job


async def check(cluster: Connection, submission: Submission) -> Raw:
    """Submit a job suspended, and return it with the answers of its sites."""
    base = await prepare_base(cluster, submission.source, submission.before)
    model = await prepared(cluster, submission.source, submission.document)
    job = await ask_sites(cluster, submission.document)
    if condition(job, "Accepted").get("status") == "True":
        await _upload_models(cluster, job, base, model)
    return job


async def submit_series(cluster: Connection, submissions: Sequence[Submission], *, resume: bool) -> list[Raw]:
    """Create the jobs that the cluster lacks, and return all. resume: also continue failed and suspended jobs."""
    if not resume:
        check_names(submissions)
    _check_order(submissions)
    jobs = [await _submit_member(cluster, each, resume=resume) for each in submissions]
    if verdict(jobs[-1]) is None:
        await tell_first_look(cluster, jobs[-1])
    return jobs


def check_names(submissions: Sequence[Submission]) -> None:
    """Raise ClusterError if a job of another series has one of the names: its results would pass for this one's."""
    for each in submissions:
        if changes := each.list_changes():
            raise JobStateError(
                f"{each.name} already exists and differs in {names_text(changes)}; nothing was submitted. For a new "
                "series, change metadata.name; to continue this one with the change, add --resume"
            )


def _check_order(submissions: Sequence[Submission]) -> None:
    """Raise JobStateError if a step would be created again after a later one has started with its former results."""
    study = submissions[0].source.job.spec.study
    for position, step in enumerate(study.steps[:-1] if study and study.steps else ()):
        later = submissions[position + 1 :]
        started = [each.name for each in later if each.before and each.before.get("status", {}).get("startTime")]
        if started and submissions[position].before is None:
            raise JobStateError(
                f"{names_text(started)} started after a job {step} that no longer exists; nothing was submitted. To "
                f"repeat the study from that step, delete {names_text(started)} too; to continue without it, use "
                "`fedjob resume`"
            )


async def _submit_member(cluster: Connection, submission: Submission, *, resume: bool) -> Raw:
    """Create, resume or keep one job, and return it."""
    before = submission.before
    if before is None:
        return await submit(cluster, submission)
    if resume and is_stopped(before):
        return await _resume(cluster, submission, before)

    changes = submission.list_changes()
    if verdict(before) is None and not changes:
        return await submit(cluster, submission)  # the upload of its initial model may have been interrupted
    kept = f", and keeps its earlier {names_text(changes)}" if changes else ""
    announce(f"{submission.name} {_describe_state(before)}{kept}")
    return before


async def _resume(cluster: Connection, submission: Submission, before: Raw) -> Raw:
    try:
        return await submit(cluster, submission, resume=True)
    except JobRejected, Unreachable:
        raise
    except ClusterError as e:
        if not has_failed(before):
            raise
        notify(str(e))  # a job that stays failed must not hold up the others
        return before


def _describe_state(job: Raw) -> str:
    if verdict(job) is None:
        return "is running"
    return "has failed" if has_failed(job) else "is complete"
