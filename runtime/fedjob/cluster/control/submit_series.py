"""`fedjob submit` with `--vary`, `--seeds` or `--baseline`: all jobs of a series at once.

The cluster holds the whole state. So the same command continues an interrupted series, on any machine.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from ...base.screen import console
from ...base.terminal import say
from ...base.text.formatting import names_text
from ...cli.cluster.runner import program
from ...cli.cluster.status import until_the_end
from ...jobfile import validate
from ...results.report.differences import differences
from ..client import Connection
from ..errors import ApiFailure, ClusterError, Unreachable
from ..jobs import Raw, verdict
from .check import ask_sites
from .initial_model import prepared, upload, upload_checked
from .lifecycle import apply, existing, tell_first_look
from .manifest import Source, addressed, check_tokens, stored
from .resume import resubmitted

_SET_BY_COMMANDS = ("suspend", "resumeAfterAttempt")


@dataclass(frozen=True)
class Submission:
    """A job of a series. document: what is to be applied. before: the job of its name on the cluster, if any."""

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
        jobs = [stored(self.before), validate(self.document)]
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
    return found


async def check_all(cluster: Connection, submissions: Sequence[Submission]) -> int:
    """Ask the sites about each job, as `submit --check` does; return the first exit code that is not 0."""
    _check_names(submissions)
    codes = []
    for each in submissions:
        model = await prepared(cluster, each.source, each.document)
        codes.append(await ask_sites(cluster, each.document, console()))
        if model is not None:
            await upload_checked(cluster, each.document, model)
    return next(filter(None, codes), 0)


async def submit_all(cluster: Connection, submissions: Sequence[Submission], *, resume: bool, watch: bool) -> int:
    """Create the jobs that the cluster lacks; return 1 if a job has failed, else 0.

    resume: also continue failed and suspended jobs. watch: follow each job to its end.
    """
    if not resume:
        _check_names(submissions)
    jobs = [await _submit(cluster, each, resume=resume) for each in submissions]
    if verdict(jobs[-1]) is None:
        await tell_first_look(cluster, jobs[-1])

    failed = []
    for job in jobs:
        if watch and verdict(job) is None:
            has_failed = await until_the_end(cluster, job, console(), watch=True, seconds=None) != 0
        else:
            has_failed = _has_failed(job)
        if has_failed:
            failed.append(job["metadata"]["name"])

    namespace = jobs[0]["metadata"]["namespace"]
    say(f"watch  {program()} get -n {namespace}")
    say(f"report {program()} report {' '.join(each.name for each in submissions)} -n {namespace}")
    if failed:
        say(f"failed: {names_text(failed)}; to continue these, repeat the command with --resume", err=True)
    return 1 if failed else 0


def _check_names(submissions: Sequence[Submission]) -> None:
    """Raise ClusterError if a job of another series has one of the names: its results would pass for this one's."""
    for each in submissions:
        if changes := each.list_changes():
            raise ClusterError(
                f"{each.name} already exists and differs in {names_text(changes)}; nothing was submitted. For a new "
                "series, change metadata.name; to continue this one with the change, add --resume"
            )


async def _submit(cluster: Connection, submission: Submission, *, resume: bool) -> Raw:
    """Create, resume or keep one job, and return it."""
    before = submission.before
    if before is None:
        return await _apply(cluster, submission)
    if resume and _is_stopped(before):
        return await _resume(cluster, submission, before)

    changes = submission.list_changes()
    if verdict(before) is None and not changes:
        return await _apply(cluster, submission)  # the upload of its initial model may have been interrupted
    kept = f", and keeps its earlier {names_text(changes)}" if changes else ""
    say(f"{submission.name} {_describe_state(before)}{kept}")
    return before


async def _apply(cluster: Connection, submission: Submission) -> Raw:
    model = await prepared(cluster, submission.source, submission.document)
    job, done = await apply(cluster, submission.document)
    say(f"federatedjob.fedjob.dev/{submission.name} {done} in namespace {job['metadata']['namespace']}")
    return job if model is None else await upload(cluster, job, model)


async def _resume(cluster: Connection, submission: Submission, before: Raw) -> Raw:
    model = await prepared(cluster, submission.source, submission.document)
    try:
        job = await resubmitted(cluster, submission.document)
    except (ApiFailure, Unreachable):
        raise
    except ClusterError as e:
        if not _has_failed(before):
            raise
        say(str(e), err=True)  # a job that stays failed must not hold up the others
        return before
    return job if model is None else await upload(cluster, job, model)


def _has_failed(job: Raw) -> bool:
    end = verdict(job)
    return end is not None and not end[0]


def _is_stopped(job: Raw) -> bool:
    is_suspended = verdict(job) is None and bool(job["spec"].get("suspend"))
    return is_suspended or _has_failed(job)


def _describe_state(job: Raw) -> str:
    if verdict(job) is None:
        return "is running"
    return "has failed" if _has_failed(job) else "is complete"
