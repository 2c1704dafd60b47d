"""Continuation of a job that has failed, or whose sites were changed while it was stopped.  PURE

Both pass through a suspension: `persisted.resumed` then begins the next attempt, once the job has its turn.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from typing import Any, Final

from fedjob.api import JobSpec
from fedjob.api.result import JobResult
from fedjob.api.v1alpha1.reasons import REMOVED
from fedjob.base.failure import RAN_SECONDS
from fedjob.base.text.formatting import plural

from ...resources.observed import Observed, Raw
from ..common.conditions import FALSE, State
from . import sites, volume
from .persisted import PersistedState, count_needed_sites
from .sites import SiteView

_UNKNOWN: Final = ("Unknown", "", "")


def is_requested(job: Raw, memory: PersistedState) -> bool:
    """Return whether the job has failed, and its spec asks to continue after this very attempt."""
    failed = memory.verdict is not None and not memory.verdict.complete
    return failed and job["spec"].get("resumeAfterAttempt") == memory.attempt


def is_pending(memory: PersistedState) -> bool:
    """Return whether the next attempt is a continuation."""
    return memory.continued_after == memory.attempt


def after_failure(memory: PersistedState, seen: Observed, now: datetime) -> PersistedState:
    """Return a failed job as one that has been suspended since its failure, with a full restart budget."""
    if memory.running_at is None:  # the start deadline begins again
        memory = replace(memory, ended_at=memory.started_at, suspended_seconds=0.0, waited_seconds=0.0)
    return replace(
        memory,
        verdict=None,
        ended_at=None,
        suspended_since=memory.ended_at or now,
        continued_after=memory.attempt,
        server=replace(memory.server, budget=replace(memory.server.budget, used=0), last=""),
        completed_rounds=volume.completed_rounds(seen.job) or 0,
    )


def noted(memory: PersistedState, spec: JobSpec, known: Mapping[str, Raw], server_image: str) -> PersistedState:
    """Record a change of a stopped job's sites, and the quorum and image of any continuation.

    known: status.sites by name.
    server_image: the hub's. The status of a job that has adopted a volume names none.
    """
    before = {name for name, entry in known.items() if entry.get("state", REMOVED) != REMOVED}
    stopped = memory.started_at is not None and (memory.suspended_since or memory.ended_at) is not None
    if stopped and before and before != {site.name for site in spec.sites}:
        memory = replace(memory, continued_after=memory.attempt)
    if not is_pending(memory):
        return memory
    quorum = memory.quorum if memory.compatibility_version else spec.effective_quorum
    return replace(memory, quorum=quorum, needed_sites=count_needed_sites(spec, quorum), server_image=server_image)


def in_attempt(seen: Observed, attempt: int) -> Observed:
    """Return the snapshot without what sites have said of earlier attempts: their scripts start again."""
    site_jobs = (
        replace(each, running=_UNKNOWN, finished=_UNKNOWN) if each.attempt < attempt else each
        for each in seen.site_jobs
    )
    return replace(seen, site_jobs=tuple(site_jobs))


def refilled(views: Sequence[SiteView]) -> tuple[SiteView, ...]:
    """Return the sites with full restart budgets."""
    return tuple(replace(view, forgiven=max(view.forgiven, view.restarts)) for view in views)


def objection(spec: JobSpec, failed: PersistedState, seen: Observed, hopeless: JobResult | None) -> str:
    """Return why a failed job would fail again at once, and the fix; "" if no reason is known."""
    if (lost := volume.trouble(seen)) is not None:
        return f"{lost.message}; restore the claim, or submit a new job, which starts from its initial model"
    if (used := _used_up(spec, failed)) is not None:
        limit = f"spec.activeDeadlineSeconds is {spec.active_deadline_seconds}"
        return f"{limit} and the job has run for {used} s; raise it by the time that the remaining rounds need"
    if hopeless is not None:
        return f"{hopeless.message}; have these sites admitted, remove them from spec.sites, or set a lower quorum"
    return ""


def _used_up(spec: JobSpec, failed: PersistedState) -> int | None:
    """Return the seconds that count towards spec.activeDeadlineSeconds if none are left, by either clock."""
    assert failed.verdict is not None
    if spec.active_deadline_seconds is None or failed.running_at is None or failed.ended_at is None:
        return None
    used = int(failed.active_seconds(failed.ended_at)) - spec.start_seconds
    if RAN_SECONDS in failed.verdict.values:
        used = max(used, failed.verdict.values[RAN_SECONDS])
    return used if used >= spec.active_deadline_seconds else None


def refusal(why: str) -> State:
    """Return the condition Accepted of a job that stays failed."""
    return State(FALSE, "NotResumable", why)


def resuming(memory: PersistedState, completed_rounds: int) -> State:
    """Return the condition Admitted until the next attempt begins."""
    rounds = plural(completed_rounds, "completed round")
    return State(FALSE, "Resuming", f"continuing after attempt {memory.attempt}, with {rounds}")


def unadmitted(spec: JobSpec, namespace: str, seen: Observed, known: Mapping[str, Raw]) -> State | None:
    """Return why the job may not use a site that no server has had yet. As a new job does, it waits for those."""
    new = tuple(site for site in spec.sites if "training" not in known.get(site.name, {}))
    joining = spec.model_copy(update={"sites": new})
    return sites.admission(joining, namespace, seen) or sites.out_of_reach(joining, seen)


def last_report(status: Raw, memory: PersistedState) -> dict[str, Any]:
    """Return the report of the attempt before a continuation, without its failure; nothing once there is a newer one.

    The operator has taken these fields over at the job's end, so that server-side apply would remove them.
    """
    progress: Raw = status.get("progress") or {}
    if not memory.continued_after or not progress or int(progress.get("attempt") or 0) > memory.continued_after:
        return {}
    kept = {key: status[key] for key in ("metrics",) if key in status}
    return kept | {"progress": {**progress, "state": "Interrupted", "reason": "Resuming", "message": ""}}


def removed_sites(status: Raw, spec: Raw) -> list[dict[str, Any]]:
    """Return entries for removed sites, as long as the server's last report keeps them in status.sites."""
    present = {site["name"] for site in spec.get("sites") or ()}
    entries = (entry for entry in status.get("sites") or () if {"state", "training"} <= entry.keys())
    return [{"name": entry["name"], "state": REMOVED} for entry in entries if entry["name"] not in present]
