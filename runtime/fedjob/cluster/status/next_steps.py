"""What a user should know of a job's end: how a failed one continues, and when a TTL deletes it."""

from __future__ import annotations

from datetime import datetime, timedelta

from ...api.v1alpha1.workflows import traits_of
from ...base.program import program
from ...base.text.formatting import seconds_text
from ..jobs import Raw, condition, has_global_model, publishes, verdict


def call(command: str, job: Raw) -> str:
    """Return a command for a job, as it can be copied."""
    return f"{program()} {command} {job['metadata']['name']} -n {job['metadata']['namespace']}"


def has_checkpoint(job: Raw) -> bool:
    """Return whether the job's volume has the model of a completed round, as far as its status tells."""
    rounds = ((job.get("status") or {}).get("progress") or {}).get("completedRounds")
    kept = condition(job, "VolumeReady").get("status") != "False"
    traits = traits_of(job["spec"]["workflow"].get("type"))
    return bool(rounds) and kept and publishes(job) and traits.has_global_model


def lines(job: Raw) -> list[str]:
    """Return the commands for a failed job, and what its TTL will delete."""
    end, found = verdict(job), []
    if end is not None and not end[0] and condition(job, "VolumeReady").get("status") != "False":
        namespace = job["metadata"]["namespace"]
        found.append(f"to continue it: {call('resume', job)}")
        found.append(f"to continue it with a changed file: {program()} submit FILE --resume -n {namespace}")
        trainer = job["spec"].get("trainer") or {}
        if trainer.get("image") and trainer.get("files"):
            found[-1] += "  # and --files, if you used it"
        if has_checkpoint(job):
            found.append(f"to save the model of its last round: {call('download', job)} --checkpoint")
    return [*found, *filter(None, [expiry(job)])]


def expiry(job: Raw) -> str:
    """Return when a job's TTL deletes it, and what becomes of its results; "" if it has none."""
    ttl, end = job["spec"].get("ttlSecondsAfterFinished"), verdict(job)
    if ttl is None or condition(job, "Accepted").get("reason") == "NotResumable":
        return ""
    when = f"{seconds_text(ttl)} after it completes or fails" if ttl else "as soon as it completes or fails"
    if end is not None and (ended := job["status"].get("completionTime")):
        when = f"at {datetime.fromisoformat(ended) + timedelta(seconds=ttl):%Y-%m-%dT%H:%M:%SZ}"
    if end is not None and not end[0]:
        fate = "it cannot be resumed after that, and the hub keeps its last checkpoint for a time"
    elif has_global_model(job) and not publishes(job):
        fate = "its pods go too, and a site without a volume for the model loses it"
    else:
        fate = f"the hub then keeps its results for a time, for: {call('download', job)}"
    return f"spec.ttlSecondsAfterFinished deletes {job['metadata']['name']} {when}; {fate}"
