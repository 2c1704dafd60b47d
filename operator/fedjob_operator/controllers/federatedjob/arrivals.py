"""Sites whose scripts are on their way: for how long a job waits for them with all its pods.  PURE

    no node ──► query ──► image, volumes ──► base model ──► script runs ──► result

An autoscaler removes a node as soon as its pod is gone. If a job gave up one site's pod while another site's node is
coming, the two would take turns forever. So the job keeps its pods and pauses its deadlines while each site that it
lacks is in a stage that is known to be slow. The hub cannot tell a late node from one that never comes, so each stage
has a time limit. It grows with the longest stage that the site has passed, so that slower sites still meet.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from dataclasses import dataclass, replace
from enum import Enum, auto
from typing import Final

from fedjob.api import JobSpec, gpu_faults
from fedjob.api.v1alpha1.reasons import NO_NODE, NODE_IS_COMING, PODS_ARE_COMING

from ...resources.observed import Raw, condition, moment
from ...resources.standing import Standing
from ..common.conditions import FALSE, State
from . import rivals, sites
from .context import Context
from .persisted import PersistedState
from .sites import Arrival, SiteView

_IDLE_TIMES_PER_STAGE: Final = 5  # 50 minutes by default; a cloud that is short of GPUs can take half an hour
_LONGEST_ARRIVAL_SECONDS: Final = 6 * 3600.0  # for all stages together, which repeat if the site keeps losing its node
_QUICK_START_SECONDS: Final = 60.0  # a restart on a node that has the image, with its back-off
_DEFAULT_START_DEADLINE_SECONDS: Final = JobSpec.model_fields["start_deadline_seconds"].default


class _Stage(Enum):
    NODE = auto()
    POD = auto()
    QUERY = auto()
    BASE_MODEL = auto()
    OTHER = auto()  # a fault, or a script that runs


_STAGE_BY_REASON: Final = {
    **dict.fromkeys((*NO_NODE, NODE_IS_COMING), _Stage.NODE),
    # The cause of a restart stays the site's reason while its next pod starts.
    **dict.fromkeys(("Pending", "Restarting", "OOMKilled", "Evicted"), _Stage.POD),
    # After a preemption these pass by themselves: the old node has the volume, or the new one still lacks its runtime.
    **dict.fromkeys(("NodeLost", "MountFailed", "PodSetupFailed", "ImagePull"), _Stage.POD),
    "Querying": _Stage.QUERY,
    "FetchingBase": _Stage.BASE_MODEL,
}


@dataclass(frozen=True)
class Outlook:
    """What a job may expect of the pods that it lacks.

    keeps_pods: enough sites run or have time left in their stage, so the job does not release any.
    awaited: the slow sites for which the job pauses its deadlines. awaits_server: it does so for its first server.
    again: seconds until time alone may change this.
    """

    keeps_pods: bool
    awaited: tuple[SiteView, ...]
    awaits_server: bool
    again: float | None


def track(context: Context, views: Sequence[SiteView], active: Container[str]) -> tuple[SiteView, ...]:
    """Return the views with the times of their stages. active: the sites at which the job waits for pods."""
    return tuple(_track_site(context, view, is_active=view.name in active) for view in views)


def _track_site(context: Context, view: SiteView, *, is_active: bool) -> SiteView:
    now = context.now
    before = context.known_sites.get(view.name, {})
    known = _read_arrival(before)
    has_arrived = view.state == "Running" and (known is None or _has_made_progress(context, view, known))
    is_under_way = is_active and view.state in ("Starting", "Running") and not has_arrived
    stage = _read_stage(view.reason) if is_under_way else None

    # 1. Note how long the previous stage has taken.
    previous_stage = _read_stage(before.get("reason", "")) if known else None
    longest_seconds = int(before.get("longestStageSeconds") or 0)
    if known and stage != previous_stage and previous_stage != _Stage.OTHER:
        longest_seconds = max(longest_seconds, int((now - known.stage_since).total_seconds()))
    view = replace(view, longest_stage_seconds=longest_seconds)
    if stage is None:
        return view

    # 2. Begin the next stage.
    arrival = known or Arrival(now, now)
    if stage != previous_stage:
        arrival = replace(arrival, stage_since=now)

    # 3. Starts that cost no restart never end by themselves. Treat them like those of a script that keeps failing.
    is_overdue = view.state == "Starting" and (now - arrival.since).total_seconds() >= _LONGEST_ARRIVAL_SECONDS
    if view.reason == gpu_faults.REASON and not arrival.is_futile:
        arrival = Arrival(now, now, is_futile=True)
    elif is_overdue:
        arrival = replace(arrival, is_futile=True)
    return replace(view, arrival=arrival, keeps_failing=view.keeps_failing or arrival.is_futile)


def _read_arrival(entry: Raw) -> Arrival | None:
    since = moment(entry.get("startingSince"))
    stage_since = moment(entry.get("stageSince"))
    return Arrival(since, stage_since, bool(entry.get("failsToStart"))) if since and stage_since else None


def _has_made_progress(context: Context, view: SiteView, arrival: Arrival) -> bool:
    """Return whether a site's start has led somewhere. A node may go again after the script has connected."""
    if not view.connected:
        return False
    if context.known_sites[view.name].get("training") in ("Answered", "Declined"):
        return True
    milestones = (moment(context.status.get("runningTime")), moment(context.progress.get("lastRoundTime")))
    return any(time is not None and time >= arrival.since for time in milestones)


def _read_stage(reason: str) -> _Stage:
    return _STAGE_BY_REASON.get(reason, _Stage.OTHER)


def assess(context: Context, memory: PersistedState, views: Sequence[SiteView], job: Standing) -> Outlook:
    """Return what a job that enough sites have accepted may expect of them."""
    # 1. Find the sites that have time left. Another job that could train on this one's idle GPUs cuts it short.
    is_in_the_way = memory.running_at is None and rivals.is_in_the_way(job, context.seen.standings)
    seconds_left = {view.name: _count_seconds_left(context, view, is_in_the_way=is_in_the_way) for view in views}
    in_time = [view for view in views if seconds_left[view.name] > 0]

    # 2. Check that they are enough, with the sites that run and those that the hub has not asked for pods.
    running = {view.name for view in views if view.state in ("Running", "Finished")}
    asked = running | {view.name for view in in_time}
    held_back = {view.name for view in views if view.state == "Starting" and view.arrival is None}
    may_meet = job.reaches_quorum(lambda each: each.site in asked or each.site in held_back)

    # 3. A job that has given up its server does not ask for more pods until the sites that it lacks have room.
    has_server = context.seen.run(memory.server.run) is not None
    keeps_pods = may_meet if has_server else job.reaches_quorum(lambda each: each.site in asked)

    # 4. Pause for the slow ones, unless the rounds go on without them. A site that only evaluates can come last.
    may_pause = not _has_short_deadline(context, memory)
    can_do_without = not context.spec.needs_every_site and job.reaches_quorum(lambda each: each.site in running)
    coming = [view for view in in_time if _read_stage(view.reason) != _Stage.OTHER]
    if context.working_sites:
        coming = [view for view in coming if not view.evaluate_only]
    seconds_until_slow = {view.name: _count_seconds_until_slow(context, view) for view in coming}
    pauses = may_pause and may_meet and not can_do_without
    awaited = tuple(view for view in coming if pauses and seconds_until_slow[view.name] <= 0)

    # 5. The sites start after the first server, which may wait for a node too.
    server_is_slow_in, server_seconds_left = _time_first_server(context, memory)
    awaits_server = may_pause and server_is_slow_in <= 0 < server_seconds_left

    delays = (*seconds_left.values(), *seconds_until_slow.values(), server_is_slow_in, server_seconds_left)
    again = min((seconds for seconds in delays if seconds > 0), default=None)
    return Outlook(keeps_pods, awaited, awaits_server, again)


def _time_first_server(context: Context, memory: PersistedState) -> tuple[float, float]:
    """Return the seconds until a pause for the server's pod begins, and until it ends; zeros if there is none."""
    server = context.seen.run(memory.server.run)
    _, reason, _ = condition(context.seen.job, "ServerReady")
    is_starting = _read_stage(reason) != _Stage.OTHER and memory.running_at is None and not memory.server.restarts
    if not is_starting or server is None or server.started_at is None:
        return 0.0, 0.0
    seconds = (context.now - server.started_at).total_seconds()
    return _QUICK_START_SECONDS - seconds, _IDLE_TIMES_PER_STAGE * context.settings.server_idle_seconds - seconds


def _count_seconds_left(context: Context, view: SiteView, *, is_in_the_way: bool) -> float:
    """Return for how much longer the job waits for a site in its present stage; 0 or less if it does not."""
    if view.arrival is None or view.state != "Starting":
        return 0.0
    idle_seconds = context.settings.server_idle_seconds
    stage = _read_stage(view.reason)
    patience = idle_seconds
    if stage != _Stage.OTHER and not is_in_the_way:
        patience = max(_IDLE_TIMES_PER_STAGE * idle_seconds, 2 * view.longest_stage_seconds)
    if stage == _Stage.BASE_MODEL:
        patience += context.spec.start_seconds - context.spec.start_deadline_seconds

    in_stage_seconds = (context.now - view.arrival.stage_since).total_seconds()
    total_seconds = (context.now - view.arrival.since).total_seconds()
    # The retries of a script that keeps failing pass through the stages again and again.
    limit_seconds = idle_seconds if view.keeps_failing else max(_LONGEST_ARRIVAL_SECONDS, idle_seconds)
    return min(patience - in_stage_seconds, limit_seconds - total_seconds)


def _count_seconds_until_slow(context: Context, view: SiteView) -> float:
    """Return when a start becomes worth a pause. Each pause resets the server's deadlines, so a quick one gets none."""
    assert view.arrival is not None
    if _read_stage(view.reason) == _Stage.NODE:
        return 0.0
    return _QUICK_START_SECONDS - (context.now - view.arrival.stage_since).total_seconds()


def _has_short_deadline(context: Context, memory: PersistedState) -> bool:
    """Return whether the job is not running yet, and its author has asked it to give up early."""
    return memory.running_at is None and context.spec.start_deadline_seconds < _DEFAULT_START_DEADLINE_SECONDS


def describe(context: Context, awaited: Sequence[SiteView]) -> State | None:
    """Return the condition Progressing of a job that only waits for pods, else None."""
    is_training = bool(context.working_sites - {view.name for view in awaited})
    if not awaited or is_training:
        return None
    return State(FALSE, PODS_ARE_COMING, f"waiting for {sites.named(map(sites.why, awaited))}")
