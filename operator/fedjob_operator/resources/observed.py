"""Observed state: frozen records parsed from the API server's JSON, the input of every decision.  PURE

A missing value is `None` or an empty tuple, never an error.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Final, Literal

from fedjob.api import base_orders
from fedjob.api.quantity import number
from fedjob.api.v1alpha1.reasons import BACKS_OFF
from fedjob.base.text.last_error import last_error
from fedjob.base.text.sanitize import one_line
from fedjob.telemetry import site_record
from fedjob.trust.audit import chain

from ..names import (
    ACTIVITY_CONDITION,
    CLIENT,
    COMPLETE_ANNOTATION,
    FEDERATED_JOB,
    HASH_ANNOTATION,
    INITIAL_MODEL,
    OUTPUTS_ANNOTATION,
    OWN_CLAIMS_ANNOTATION,
    REMOTE_LABEL,
    RESTRICTIONS_ANNOTATION,
    ROLE_LABEL,
    RUN_LABEL,
    SETTINGS_ANNOTATION,
    SITE_LABEL,
    TRACKER,
)
from . import containers, diagnosis, final_report, image_rejection
from .claim import Claim
from .initial_model import list_awaited_jobs
from .standing import Standing
from .usage import NOTHING_HELD, NOTHING_USED, Holding, Usage

if TYPE_CHECKING:
    from fedjob.trust.approvals.register import Register

    from .ledger import Ledger
    from .snapshots import Snapshot, SnapshotRegister

Raw = Mapping[str, Any]

STOPPED: Final = 143  # exit code after SIGTERM

_WITH_RESULT = (0, 1)  # exit codes of a server
_WITHOUT_PODS = frozenset({"Suspended", "Resuming", "WaitingForTurn", "Queued"})  # reasons of the condition Admitted
_WITHOUT_MODEL = frozenset({"WaitingForUpload", "WaitingForJob", "CopyingModel", "CopyFailed"})  # likewise
_MAX_WORDS = 1000
_UNKNOWN = ("Unknown", "", "")
_RUN_DIGITS = 9
_KILLS = frozenset({"Evicted", "DeadlineExceeded"})  # reasons of a pod; a drain, a preemption or a shutdown has others
_COMBINED = "(combined from similar events): "
_GPU = re.compile(r"^gpu\.|/gpu|/mig-")  # nvidia.com/gpu, nvidia.com/mig-1g.5gb, amd.com/gpu, gpu.intel.com/xe
_FORBIDDEN_POD = re.compile(r'^pods "[^"]*" is forbidden: ')  # the pod's name differs at every attempt


@dataclass(frozen=True, slots=True)
class Sidecar:
    """The container that sends a server's metrics to trackers.

    reason, message: of its termination message. failure: why it does not run, or how it last crashed.
    blocks: the server has not started, and waits for it in vain.
    """

    running: bool = False
    reason: str = ""
    message: str = ""
    failure: str = ""
    blocks: bool = False


@dataclass(frozen=True, slots=True)
class BaseFailure:
    """Why a pod has no base model. exit_code: one of `base_orders`. message: the hub may read it."""

    exit_code: int
    message: str


@dataclass(frozen=True, slots=True)
class Pod:
    """A pod of a server or a client.

    phase, ready: of the server's or script's container, whatever its sidecars do.
    exit_code: of that container, None before its end. lingers: it has ended, and a sidecar keeps the pod running.
    killed, killed_for: reason and message if the kubelet ended the pod for its use of resources or time.
    awaited: the injected init container that has to finish first, else "".
    claims: its PersistentVolumeClaims, until it has a node. report: a server's figures at its end.
    restarts, previous: of a container that the kubelet restarts in its pod: how often it did, and its last end.
    problem: why the pod does not run, a reason such as ImagePull or NodeLost, else "".
    words: the message for `problem`, or the termination message of a container.
    verdict: the reason in the termination message, if a fedjob server wrote it.
    disrupted: terminated by an eviction, a preemption, the loss of its node, or another fault of a site.
    deleted: deleted before its process ended. out_of_memory: one of fedjob's containers was OOM-killed.
    is_waiting: it waits for the cluster, and not for an init container.
    has_sandbox: its volumes and its network are ready.
    quote: the message of the event behind `problem`, which may be too private for the hub.
    audit_head: the last audit entry in its termination message.
    record: a client's, in that message. address: its own IP address, "" without one.
    activity: what a running pod waits for or does, if its launcher says so.
    output: the whole termination message after a failure. notice: the part of `words` that no container wrote.
    image_problem: why the fedjob in the training image cannot run the job, in words that the hub may read; else "".
    """

    name: str
    uid: str
    run: int
    phase: str = "Pending"
    ready: bool = False
    leaving: bool = False
    node: str = ""
    exit_code: int | None = None
    verdict: str = ""
    disrupted: bool = False
    deleted: bool = False
    out_of_memory: bool = False
    is_waiting: bool = False
    has_sandbox: bool = False
    is_pulling: bool = False
    quote: str = ""
    problem: str = ""
    words: str = ""
    holding: Holding = NOTHING_HELD
    lingers: bool = False
    killed: str = ""
    killed_for: str = ""
    awaited: str = ""
    claims: tuple[str, ...] = ()
    report: final_report.FinalReport | None = None
    restarts: int = 0
    previous: Pod | None = None
    audit_head: chain.Head | None = None
    tracker: Sidecar | None = None
    record: site_record.SiteRecord | None = None
    address: str = ""
    activity: str = ""
    output: str = ""
    notice: str = ""
    is_fetching_base: bool = False
    base_failure: BaseFailure | None = None
    image_problem: str = ""

    @property
    def live(self) -> bool:
        """Whether its process may be alive, as far as the API server knows."""
        return self.phase not in ("Succeeded", "Failed")

    @property
    def succeeded(self) -> bool:
        """Whether its process did its work. A script may also answer the SIGTERM of an eviction with exit code 0."""
        return self.exit_code == 0 and (bool(self.verdict) or not (self.killed or self.disrupted or self.deleted))

    @property
    def failed_by_itself(self) -> bool:
        """Whether it failed without being told to stop."""
        told = self.disrupted or self.deleted or self.exit_code == STOPPED
        return bool(self.killed) or (self.phase == "Failed" and not told)

    @property
    def waits_for_sidecar(self) -> bool:
        """Whether a sidecar, injected or the tracker's, may keep the Job controller from seeing its process's end."""
        if self.deleted:
            return False
        if self.lingers:
            return True
        return self.tracker is not None and (self.tracker.running or self.exit_code in _WITH_RESULT)

    def after(self, before: object) -> Pod:
        """Return this pod with `deleted` from its earlier state: a kubelet's last update changes the deletion time."""
        if not isinstance(before, Pod) or before.uid != self.uid:
            return self
        return replace(self, deleted=self.deleted or before.deleted or (before.leaving and before.live))

    def gone(self) -> Pod:
        """Return the pod as remembered after it disappeared: if it had not ended, it was deleted."""
        tracker = self.tracker if self.tracker and self.tracker.reason else None
        if not self.live:
            return replace(self, lingers=False, tracker=tracker)
        return replace(self, phase="Failed", ready=False, is_waiting=False, problem="", deleted=True, tracker=tracker)


@dataclass(frozen=True, slots=True)
class BatchJob:
    """A Job of a server or a client.

    finished: "", Complete or Failed. started_at: the earliest time at which it may have had pods.
    suspended: its queue has not admitted it.
    unborn: the Job controller has counted fewer pods than it needs, active or finished. digest: of its manifest.
    refused: the API server's message if it rejects the Job's pods, else "".
    completions: number of its pods. lingers: it has finished, and sidecars keep pods of it running.
    restrictions: digest of those under which a client was started; "" by an earlier release.
    settings: see `controllers.common.settings_digest`; "" by an earlier release.
    tracked: its pod has the sidecar for spec.tracking. outputs: CLAIM/FOLDER of a client's outputs, or "".
    has_own_claims: its pods mount claims that the site has created for the job. image: of its first container.
    """

    name: str
    uid: str
    run: int
    finished: str = ""
    started_at: datetime | None = None
    finished_at: datetime | None = None
    reason: str = ""
    message: str = ""
    suspended: bool = False
    leaving: bool = False
    unborn: bool = False
    refused: str = ""
    role: str = ""
    digest: str = ""
    completions: int = 1
    lingers: bool = False
    restrictions: str = ""
    settings: str = ""
    image: str = ""
    tracked: bool = False
    outputs: str = ""
    has_own_claims: bool = False

    def by_processes(self, pods: Sequence[Pod]) -> BatchJob:
        """Return the Job as finished by the processes in its pods; the Job controller counts sidecars too."""
        ended = [pod for pod in pods if pod.run == self.run and not pod.live]
        if self.finished:
            return self._correct_result(ended)
        if self.suspended:
            return self
        return self._finish_before_sidecars(ended)

    def _correct_result(self, ended: Sequence[Pod]) -> BatchJob:
        """Return a Job that the Job controller has finished, with the result of its processes."""
        if self._is_completed_by(ended):
            return replace(self, finished="Complete")
        was_cut_short = any(pod.exit_code == 0 and not pod.succeeded for pod in ended)
        return replace(self, finished="Failed") if was_cut_short else self

    def _finish_before_sidecars(self, ended: Sequence[Pod]) -> BatchJob:
        """Return the Job as finished if pods that wait for a sidecar decide it. The Job controller reports the rest."""
        held = [pod for pod in ended if pod.waits_for_sidecar]
        if not held:
            return self
        if self._is_completed_by(ended):
            finished = "Complete"
        elif any(not pod.succeeded for pod in held):
            finished = "Failed"
        else:
            return self
        finished_at = max((pod.holding.until for pod in held if pod.holding.until), default=None)
        lingers = any(pod.lingers for pod in held)  # the kubelet ends the tracker's sidecar, and so keeps the log
        return replace(self, finished=finished, finished_at=finished_at, lingers=lingers)

    def _is_completed_by(self, ended: Sequence[Pod]) -> bool:
        return sum(pod.succeeded for pod in ended) >= self.completions


@dataclass(frozen=True, slots=True)
class Child:
    """An applied object. digest: of its manifest. owned: by the reconciled resource. drifted: changed by others.

    state: its STATE_ANNOTATION.
    """

    kind: str
    namespace: str
    name: str
    uid: str
    digest: str
    owned: bool
    drifted: bool = False
    state: str = ""


@dataclass(frozen=True, slots=True)
class Certificate:
    """A certificate in a Secret, without its key. bundle: digest of the trust bundle in the Secret."""

    not_before: datetime
    not_after: datetime
    names: tuple[str, ...]
    identity: str
    issuer: str
    bundle: str


@dataclass(frozen=True, slots=True)
class Site:
    """A FederatedSite. namespace: of its SiteJobs, "" for the job's own. allowed: namespaces whose jobs it accepts.

    remote: it is in another cluster. For such a site, the hub's SiteJobs are copies, in the namespaces of the jobs.
    uninstalled: by its operator's last word. sent: the namespaces of the jobs that it may have.
    version: that its operator has last announced, None before its first contact.
    runs_twice: two installations with its identity take turns at the hub.
    """

    name: str
    approved: bool
    namespace: str = ""
    allowed: tuple[str, ...] = ()
    remote: bool = False
    uninstalled: bool = False
    version: str | None = None
    runs_twice: bool = False
    sent: frozenset[str] = field(default=frozenset(), compare=False)  # no job depends on it

    def place(self, job_namespace: str) -> str:
        """Return the namespace of the site's SiteJob for a job in `job_namespace`."""
        return self.namespace or job_namespace


@dataclass(frozen=True, slots=True)
class SiteJob:
    """A SiteJob as seen by the hub.

    accepted, running, finished: conditions as status, reason and message.
    forgiven: restarts that the hub has forgiven.
    origin: namespace/name of its FederatedJob. over: whether that job has ended.
    judged_at: last transition of `accepted`. remote: its site is in another cluster.
    job: UID of its FederatedJob. digest: of its manifest.
    attempt, suspended: in its spec. base: the digest of its base model, "" without one.
    keeps_state, withdrawal: in its status. is_complete: see `is_of_complete_job`.
    """

    site: str
    namespace: str
    name: str
    uid: str
    accepted: tuple[str, str, str] = ("Unknown", "", "")
    running: tuple[str, str, str] = ("Unknown", "", "")
    finished: tuple[str, str, str] = ("Unknown", "", "")
    restarts: int = 0
    forgiven: int = 0
    origin: str = ""
    judged_at: str = ""
    over: bool = False
    remote: bool = False
    job: str = ""
    digest: str = ""
    created: str = ""
    usage: Usage = NOTHING_USED
    earlier_rounds: int = 0
    attempt: int = 1
    denied: bool = False
    suspended: bool = False
    base: str = ""
    keeps_state: bool = False
    withdrawal: str = ""
    is_complete: bool = False

    @property
    def may_run(self) -> bool:
        """Whether its script runs, or is about to start or restart."""
        return self.accepted[0] == "True" and self.finished[0] != "True" and not self.suspended

    @property
    def needs_approval(self) -> bool:
        """Whether the job waits for a person at the site."""
        return self.accepted[1] == "NeedsApproval" and not self.over


@dataclass(frozen=True, slots=True)
class Entry:
    """A FederatedJob in the queue of its namespace. since: sort key, the oldest job first.

    turn: "holds" if the job may have pods, "waits" if it is queued, "" if it has ended, is suspended, was refused or
    lacks its initial model. "asks": it has left the queue until its sites have decided.
    awaits: see `list_awaited_jobs`.
    """

    sites: frozenset[str]
    since: tuple[str, str]
    turn: Literal["holds", "waits", "asks", ""]
    over: bool = False
    awaits: frozenset[tuple[str, str]] = frozenset()


@dataclass(frozen=True)
class EarlierVolume:
    """The claim that an earlier job of the same name has left, and what else is left of that job.

    is_taken: its UID belongs to a job of another namespace or name. jobs: of its server and aggregators.
    last_run: the highest run among these Jobs and their pods. is_being_cleaned: see `retention`.
    """

    claim: Claim
    is_taken: bool = False
    jobs: tuple[BatchJob, ...] = ()
    site_jobs: tuple[SiteJob, ...] = ()
    last_run: int = 0
    is_being_cleaned: bool = False


@dataclass(frozen=True)
class ObservedClaim:
    """The claim of a job's server, whether or not that job exists.

    is_in_use: a job runs on it. is_awaited: a job is to adopt it. is_owned_by_its_job: as by an earlier release.
    cleanup: the Job that removes the sites' updates from it.
    """

    namespace: str
    claim: Claim
    is_in_use: bool = False
    is_awaited: bool = False
    is_owned_by_its_job: bool = False
    server_jobs: tuple[BatchJob, ...] = ()
    has_live_server: bool = False
    cleanup: BatchJob | None = None
    cleanup_pods: tuple[Pod, ...] = ()


@dataclass(frozen=True)
class Observed:
    """The observed state of a FederatedJob. ahead: jobs of its namespace that have pods or precede it in the queue."""

    job: Raw
    server_jobs: tuple[BatchJob, ...] = ()
    pods: tuple[Pod, ...] = ()
    sites: Mapping[str, Site] = field(default_factory=dict)  # the job's sites
    usable: tuple[str, ...] = ()  # if one of them does not exist: all sites that the namespace may use
    site_jobs: tuple[SiteJob, ...] = ()
    children: tuple[Child, ...] = ()
    certificate: Certificate | None = None
    last_error: str = ""  # the API server's message if it rejected a write of the last reconcile
    unsigned: tuple[str, str] | None = None  # reason and message if the hub did not sign its certificate
    rejected_site_jobs: Mapping[str, str] = field(
        default_factory=dict
    )  # its message for each site whose SiteJob it rejected
    ahead: int = 0
    operator: str = ""  # the operator's own namespace
    forbidden: Mapping[str, str] = field(default_factory=dict)  # its message for each namespace without access
    claim: Claim | None = None
    aggregator_jobs: tuple[BatchJob, ...] = ()
    aggregator_pods: tuple[Pod, ...] = ()
    policies: Mapping[str, str] = field(default_factory=dict)  # UID by namespace of a site; "" if it was seen to go
    submitter: str = ""  # spec.submitter, if the admission policy has verified it
    sources: Mapping[str, Raw] = field(default_factory=dict)  # those of `list_earlier_jobs` that exist, by name
    circular: bool = False  # one of them waits for this job, directly or not
    awaited: bool = False  # another job still needs this one
    copy_jobs: tuple[BatchJob, ...] = ()
    copy_pods: tuple[Pod, ...] = ()
    earlier_volumes: tuple[EarlierVolume, ...] = ()
    has_lost_uid: bool = False  # another job has adopted the same UID at the same moment, and keeps it
    standings: tuple[Standing, ...] = ()  # of the other jobs that have pods at sites, or wait for room there
    has_room_been_freed: bool = True  # by another job since this one last asked for its sites; True if unknown

    @property
    def raw(self) -> Raw:
        """The object that the snapshot is of."""
        return self.job

    def run(self, number: int) -> BatchJob | None:
        """Return the Job of a run of the server, None if it does not exist."""
        return next((job for job in self.server_jobs if job.run == number), None)


@dataclass(frozen=True)
class ObservedSite:
    """The observed state of a SiteJob. policy: the site's SitePolicy."""

    site_job: Raw
    policy: Raw | None = None
    unsigned: tuple[str, str] | None = None  # reason and message if the hub did not sign its certificate
    jobs: tuple[BatchJob, ...] = ()
    pods: tuple[Pod, ...] = ()
    children: tuple[Child, ...] = ()
    certificate: Certificate | None = None
    last_error: str = ""  # the API server's message if it rejected a write of the last reconcile
    kept_approval: str | None = None  # see `legacy.expand_short_approval`
    decided_by: Raw | None = None  # see `sitejob.policy.decided_by`
    withdrawal: str | None = None  # see `sitejob.studies.Coverage`
    signed_by: Raw | None = None  # see `sitejob.policy.signed_by`
    ledger: Ledger | None = None  # None without budgets, and until it has been read
    studies: Register | None = None  # None until a job of the site has had a study with a scope
    cost: Raw | None = None  # see `sitejob.policy.cost`
    volumes: Raw | None = None  # status.keepsState and status.auditClaim, for an accepted assignment
    scraped: tuple[site_record.SiteRecord, ...] = ()  # from its running pods
    is_audited: bool = True  # False while the audit log cannot record what the status tells the hub
    bases_in_use: tuple[str, ...] = ()  # digests, of all SiteJobs of the namespace; only for one with a base model
    query_jobs: tuple[BatchJob, ...] = ()
    query_pods: tuple[Pod, ...] = ()
    snapshots: SnapshotRegister | None = None  # only for a SiteJob with a query
    snapshot_sharers: tuple[str, ...] = ()  # UIDs of the jobs at the site that would share its snapshot

    @property
    def snapshot(self) -> Snapshot | None:
        """The result of its query, which its script may read. None until that is reserved, and once it is released."""
        latest = self.snapshots and self.snapshots.find_latest(self.site_job["spec"], self.snapshot_sharers)
        return latest if latest and latest.state == "InUse" else None

    @property
    def raw(self) -> Raw:
        """The object that the snapshot is of."""
        return self.site_job


def moment(text: str | None) -> datetime | None:
    """Parse a timestamp of the API server."""
    return datetime.fromisoformat(text) if text else None


def stamp(moment: datetime) -> str:
    """Format a time for the API server, in whole seconds."""
    return moment.strftime("%Y-%m-%dT%H:%M:%SZ")


def condition(raw: Raw, kind: str) -> tuple[str, str, str]:
    """Return status, reason and message of a condition; Unknown if there is none."""
    for found in (raw.get("status") or {}).get("conditions") or ():
        if found["type"] == kind:
            return found["status"], found.get("reason", ""), found.get("message", "")
    return "Unknown", "", ""


def owner_uid(raw: Raw) -> str:
    """Return the UID of the object's controller, "" without one."""
    owners = raw["metadata"].get("ownerReferences") or ()
    return next((owner["uid"] for owner in owners if owner.get("controller")), "")


def label(raw: Raw, name: str) -> str:
    """Return a label's value, "" without the label."""
    return str((raw["metadata"].get("labels") or {}).get(name, ""))


def _run_number(raw: Raw) -> int:
    """Return the run of a Job or pod, 0 for an invalid label: users who can create pods can set any label."""
    text = label(raw, RUN_LABEL)
    return int(text) if text.isascii() and text.isdigit() and len(text) <= _RUN_DIGITS else 0


def read_job(raw: Raw) -> BatchJob:
    """Parse a batch/v1 Job."""
    metadata = raw["metadata"]
    annotations = metadata.get("annotations") or {}
    spec = raw.get("spec") or {}
    status = raw.get("status") or {}
    end = _find_final_condition(status)
    return BatchJob(
        name=metadata["name"],
        uid=metadata["uid"],
        run=_run_number(raw),
        finished=end.get("type", ""),
        started_at=moment(status.get("startTime")),
        finished_at=moment(end.get("lastTransitionTime")),
        reason=end.get("reason", ""),
        message=end.get("message", ""),
        suspended=bool(spec.get("suspend")),
        leaving="deletionTimestamp" in metadata,
        unborn=not end and _count_pods(status) < spec.get("parallelism", 1),
        role=label(raw, ROLE_LABEL),
        digest=annotations.get(HASH_ANNOTATION, ""),
        completions=int(spec.get("completions") or 1),
        restrictions=annotations.get(RESTRICTIONS_ANNOTATION, ""),
        settings=annotations.get(SETTINGS_ANNOTATION, ""),
        outputs=annotations.get(OUTPUTS_ANNOTATION, ""),
        has_own_claims=OWN_CLAIMS_ANNOTATION in annotations,
        tracked=_has_tracker(spec),
        image=_read_image(spec),
    )


def _find_final_condition(job_status: Raw) -> Raw:
    """Return the condition with which a Job has finished, empty if it has not."""
    conditions: Iterable[Raw] = job_status.get("conditions") or ()
    for found in conditions:
        if found["type"] in ("Complete", "Failed") and found["status"] == "True":
            return found
    return {}


def _count_pods(job_status: Raw) -> int:
    """Return the number of pods that the Job controller has counted, in any state."""
    return sum(job_status.get(state) or 0 for state in ("active", "succeeded", "failed", "terminating"))


def _read_image(job_spec: Raw) -> str:
    pod_spec = (job_spec.get("template") or {}).get("spec") or {}
    return next((container.get("image", "") for container in pod_spec.get("containers") or ()), "")


def _has_tracker(job_spec: Raw) -> bool:
    """Return whether a Job's pods have the sidecar for spec.tracking."""
    template = job_spec.get("template") or {}
    pod_spec = template.get("spec") or {}
    return any(container["name"] == TRACKER for container in pod_spec.get("initContainers") or ())


def read_refusal(events: Iterable[Raw]) -> str:
    """Return why a Job's pods are rejected: the message of its newest FailedCreate event, without the pod's name."""
    newest = max(events, key=event_time, default=None)
    if newest is None:
        return ""
    return _FORBIDDEN_POD.sub("", event_words(newest).removeprefix("Error creating: "))[:_MAX_WORDS]


def event_words(event: Raw) -> str:
    """Return the message of an event."""
    return one_line(str(event.get("message") or "").removeprefix(_COMBINED))


def event_time(event: Raw) -> str:
    """Return when an event was last seen, as a sort key."""
    series = (event.get("series") or {}).get("lastObservedTime")
    return str(series or event.get("lastTimestamp") or event.get("eventTime") or "")


def read_pod(raw: Raw) -> Pod:
    """Parse a pod."""
    metadata = raw["metadata"]
    spec = raw.get("spec") or {}
    status = raw.get("status") or {}
    conditions = {c["type"]: c for c in status.get("conditions") or ()}
    inside = containers.read(raw)
    phase, lingers = _phase(raw, inside)
    node = spec.get("nodeName") or ""
    address = None if spec.get("hostNetwork") else status.get("podIP")  # on the host's network, it is the node's
    pod = Pod(
        name=metadata["name"],
        uid=metadata["uid"],
        run=_run_number(raw),
        phase=phase,
        lingers=lingers,
        leaving="deletionTimestamp" in metadata,
        node=node,
        address=address or "",
        activity=one_line(conditions.get(ACTIVITY_CONDITION, {}).get("message", ""), _MAX_WORDS),
        claims=() if node else diagnosis.claims(raw),
        awaited=inside.awaited,
        is_fetching_base="running" in (inside.base_provider.get("state") or {}),
        base_failure=_read_base_failure(containers.ended(inside.base_provider)),
        holding=_holding(raw, conditions.get("PodScheduled", {}), containers.ended(inside.own)),
        tracker=_tracker(inside) if inside.tracker else None,
    )
    pod = _add_process_end(pod, inside)
    pod = _add_interruption(pod, raw, conditions, inside)
    pod = _add_readiness(pod, raw, conditions, inside)
    return _with_restarts(pod, inside.own) if _restarts_in_place(raw) else pod


def _read_base_failure(end: Raw) -> BaseFailure | None:
    message = base_orders.read_message(end.get("exitCode", 0), str(end.get("message") or ""))
    return BaseFailure(end["exitCode"], one_line(message, _MAX_WORDS)) if message else None


def _add_process_end(pod: Pod, inside: containers.Containers) -> Pod:
    """Add how the pod's process ended, and what it wrote to its termination message."""
    end = containers.ended(inside.own)
    message = str(end.get("message") or "")
    verdict, words = _last_words(end)
    return replace(
        pod,
        exit_code=None if inside.failed_init else end.get("exitCode"),
        out_of_memory=inside.out_of_memory,
        verdict=verdict,
        output=message if end.get("exitCode") else "",
        notice=_name_init_failure(inside.failed_init),
        words=_of_an_init_container(inside.failed_init) or words,
        report=final_report.read(end["message"]) if verdict else None,
        audit_head=chain.last_head(message),
        record=site_record.of_message(message),
        image_problem=_read_image_problem(inside),
    )


def _read_image_problem(inside: containers.Containers) -> str:
    """Return why the training image has failed, which runs a site's script or creates a server's initial model."""
    failed = inside.failed_init or inside.own
    end = containers.ended(failed)
    if failed.get("name") not in (CLIENT, INITIAL_MODEL) or not end.get("exitCode"):
        return ""
    return image_rejection.explain(str(end.get("message") or ""))


def _add_interruption(pod: Pod, raw: Raw, conditions: Mapping[str, Raw], inside: containers.Containers) -> Pod:
    """Add whether the cluster has ended the pod, and put the cluster's message before that of the process."""
    status = raw.get("status") or {}
    message = _of_the_pod(status, conditions)
    fault = diagnosis.site_fault(raw) if label(raw, ROLE_LABEL) == CLIENT and not pod.leaving else ""
    if not (message or inside.failed_init):
        message = fault
    if status.get("reason") in _KILLS and not fault:
        pod = replace(pod, killed=status["reason"], killed_for=message)
    return replace(
        pod,
        disrupted=bool(fault) or conditions.get("DisruptionTarget", {}).get("status") == "True",
        deleted=pod.leaving and _asked_first(raw["metadata"], containers.ended(inside.own)),
        words="; ".join(filter(None, (message, pod.words))),
        notice="; ".join(filter(None, (message, pod.notice))),
    )


def _add_readiness(pod: Pod, raw: Raw, conditions: Mapping[str, Raw], inside: containers.Containers) -> Pod:
    """Add whether the pod is ready, or what keeps it from running. The message of a problem replaces any other."""
    status = raw.get("status") or {}
    if _silent(status, conditions, pod.leaving):
        return replace(pod, problem="NodeLost", words=f"node {pod.node} does not respond")
    problem, words = diagnosis.pod(raw)
    pod = replace(pod, problem=problem, words=words or pod.words)
    if pod.leaving:
        return pod
    whole_pod_is_ready = conditions.get("Ready", {}).get("status") == "True"
    ready = bool(inside.own.get("ready", whole_pod_is_ready))
    is_waiting = pod.phase == "Pending" and not (pod.is_fetching_base or pod.awaited)
    has_sandbox = conditions.get("PodReadyToStartContainers", {}).get("status") == "True"
    return replace(pod, ready=ready, is_waiting=is_waiting, has_sandbox=has_sandbox)


def _tracker(inside: containers.Containers) -> Sidecar:
    state, now = inside.tracker.get("state") or {}, containers.ended(inside.tracker)
    end = now or (inside.tracker.get("lastState") or {}).get("terminated") or {}
    reason, message = _last_words(end)
    waiting, failure = state.get("waiting") or {}, ""
    if diagnosis.container(str(waiting.get("reason", "")), "") in ("ContainerError", "ConfigMissing"):
        failure = one_line(f"container {TRACKER} cannot start: {waiting.get('message', '')}")
    elif end.get("reason") == "OOMKilled" and not reason:
        failure = f"container {TRACKER} was OOM-killed"
    elif end and not reason and end.get("reason") != "ContainerStatusUnknown":
        failure = f"container {TRACKER} ended with exit code {end.get('exitCode')}: {message}"
    blocks = bool(failure) and "running" not in state and not inside.started and not inside.failed_init
    return Sidecar("running" in state, reason if now else "", message, failure, blocks)


def _restarts_in_place(raw: Raw) -> bool:
    return (raw.get("spec") or {}).get("restartPolicy") == "OnFailure"


def _with_restarts(pod: Pod, own: Raw) -> Pod:
    end = containers.ended(own) or (own.get("lastState") or {}).get("terminated")
    if not end or not pod.live:
        return replace(pod, restarts=int(own.get("restartCount") or 0))
    killed, words = end.get("reason") == "OOMKilled", _last_words(end)[1]
    previous = Pod(pod.name, pod.uid, pod.run, "Failed", exit_code=end["exitCode"], out_of_memory=killed, words=words)
    return replace(pod, restarts=int(own.get("restartCount") or 0), previous=previous)


def _phase(raw: Raw, inside: containers.Containers) -> tuple[str, bool]:
    """Return the phase that the pod would have without sidecars, and whether they keep it from ending."""
    phase, end = (raw.get("status") or {}).get("phase", "Pending"), containers.ended(inside.own)
    over = phase in ("Succeeded", "Failed")
    lingers = bool(end) and not (over or _restarts_in_place(raw) or all(map(containers.ended, inside.sidecars)))
    # A result does not wait for the last values to reach a tracker. After a crash, the kubelet soon ends the pod.
    drains = bool(inside.tracker.get("state")) and end.get("exitCode") in _WITH_RESULT
    if end and (over or lingers or drains):
        return "Failed" if end.get("exitCode") else "Succeeded", lingers
    return "Running" if not over and "running" in (inside.own.get("state") or {}) else phase, False


def _holding(raw: Raw, scheduled: Raw, end: Raw) -> Holding:
    """Return the pod's requests. For a pod with limits only, the API server has copied them to its requests."""
    asked = ((c.get("resources") or {}).get("requests") or {} for c in (raw.get("spec") or {}).get("containers") or ())
    amounts = [(name, amount) for requests in asked for name, amount in requests.items()]
    return Holding(
        cpus=sum(_amount(amount) for name, amount in amounts if name == "cpu"),
        gpus=sum(_amount(amount) for name, amount in amounts if _GPU.search(name)),
        since=moment(scheduled.get("lastTransitionTime")) if scheduled.get("status") == "True" else None,
        until=moment(end.get("finishedAt")),
    )


def _asked_first(metadata: Raw, end: Raw) -> bool:
    """Return whether a pod's deletion was requested before its process ended."""
    leaves, ended = moment(metadata["deletionTimestamp"]), moment(end.get("finishedAt"))
    if leaves is None or ended is None:
        return not end
    return ended >= leaves - timedelta(seconds=metadata.get("deletionGracePeriodSeconds") or 0)


def _last_words(end: Raw) -> tuple[str, str]:
    """Split a termination message into reason and text. A fedjob server writes JSON; others are the end of a log."""
    text = str(end.get("message") or end.get("reason") or "")
    try:
        said = json.loads(text)
        return one_line(str(said["reason"])), one_line(str(said["message"]))
    except ValueError, KeyError, TypeError:
        return "", one_line(last_error(text))


def _of_the_pod(status: Raw, conditions: Mapping[str, Raw]) -> str:
    """Return the cluster's message on the pod's end, such as an eviction, which the container's message lacks."""
    said = status.get("message") or conditions.get("DisruptionTarget", {}).get("message") or ""
    return one_line(str(said)[:_MAX_WORDS])


def _of_an_init_container(failed: Raw) -> str:
    """Return the message of a failed init container, such as the one that creates the initial model; "" for none."""
    if not failed:
        return ""
    words = _last_words(containers.ended(failed))[1]
    return _name_init_failure(failed) + (f": {words}" if words else "")


def _name_init_failure(failed: Raw) -> str:
    return f"container {failed['name']} ended with exit code {containers.ended(failed)['exitCode']}" if failed else ""


def _silent(status: Raw, conditions: Mapping[str, Raw], leaving: bool) -> bool:
    """Return whether the node of a running pod is lost.

    For a lost node, the node controller sets only a pod's condition Ready to False, without a reason, while a kubelet
    always gives one. For a pod that was not ready before, the loss shows only once the pod's deletion is not confirmed.
    """
    if status.get("phase") in ("Succeeded", "Failed"):
        return False
    ready, inside = conditions.get("Ready", {}), conditions.get("ContainersReady", {})
    if ready.get("status") == "False" and not ready.get("reason") and inside.get("status") == "True":
        return True
    return leaving and conditions.get("DisruptionTarget", {}).get("reason") == "DeletionByTaintManager"


def read_entry(raw: Raw) -> Entry:
    """Parse the fields of a FederatedJob that matter for other jobs."""
    spec, metadata = raw.get("spec") or {}, raw["metadata"]
    return Entry(
        sites=frozenset(site["name"] for site in spec.get("sites") or ()),
        since=(metadata.get("creationTimestamp") or "", metadata["name"]),
        turn=_turn(raw),
        over=_over(raw),
        awaits=frozenset() if _over(raw) else list_awaited_jobs(raw),
    )


def _over(raw: Raw) -> bool:
    ended = (condition(raw, end)[0] == "True" for end in ("Complete", "Failed"))
    return "deletionTimestamp" in raw["metadata"] or any(ended)


def _turn(raw: Raw) -> Literal["holds", "waits", "asks", ""]:
    if _over(raw):
        return ""
    status, spec = raw.get("status") or {}, raw.get("spec") or {}
    if not (status.get("server") or {}).get("run") and condition(raw, "Accepted")[0] == "False":
        return ""
    if condition(raw, "Admitted")[1] in _WITHOUT_MODEL:
        return ""
    if condition(raw, "Admitted")[1] == "WaitingForDecisions":
        return "asks"
    if status.get("startTime") and condition(raw, "Admitted")[1] not in _WITHOUT_PODS:
        return "holds"
    return "" if spec.get("suspend") else "waits"


def read_site(raw: Raw) -> Site:
    """Parse a FederatedSite."""
    spec, connection = raw.get("spec") or {}, (raw.get("status") or {}).get("connection") or {}
    conditions = (raw.get("status") or {}).get("conditions") or ()
    return Site(
        name=raw["metadata"]["name"],
        approved=bool(spec.get("approved")),
        namespace=(spec.get("local") or {}).get("namespace") or "",
        allowed=tuple(spec.get("allowedNamespaces") or ()),
        remote=spec.get("type") == "Remote",
        uninstalled=spec.get("type") == "Remote" and bool(connection.get("uninstalled")),
        version=connection.get("version") if spec.get("type") == "Remote" else None,
        runs_twice=any(each.get("reason") == "SupersededConnection" for each in conditions),
        sent=frozenset(job["namespace"] for job in connection.get("jobs") or ()),
    )


def read_site_job(raw: Raw) -> SiteJob:
    """Parse a SiteJob as seen by the hub, ignoring conditions that refer to an older spec or attempt."""
    metadata = raw["metadata"]
    annotations = metadata.get("annotations") or {}
    spec = raw.get("spec") or {}
    status = raw.get("status") or {}
    job = spec.get("job") or {}
    restart_budget = spec.get("restarts") or {}
    is_of_this_spec = status.get("observedGeneration") == metadata.get("generation")
    is_of_this_attempt = status.get("attempt") == job.get("attempt")
    return SiteJob(
        site=label(raw, SITE_LABEL),
        namespace=metadata["namespace"],
        name=metadata["name"],
        uid=metadata["uid"],
        accepted=_read_acceptance(raw, is_of_this_spec=is_of_this_spec),
        running=_read_script_condition(raw, "Running", is_of_this_attempt=is_of_this_attempt),
        finished=_read_script_condition(raw, "Finished", is_of_this_attempt=is_of_this_attempt),
        restarts=int(status.get("restarts") or 0),
        forgiven=int(restart_budget.get("forgiven") or 0),
        origin=f"{job.get('namespace')}/{job.get('name')}",
        judged_at=_read_transition_time(status, "Accepted"),
        remote=bool(label(raw, REMOTE_LABEL)),
        job=str(job.get("uid") or ""),
        digest=str(annotations.get(HASH_ANNOTATION, "")),
        created=str(metadata.get("creationTimestamp") or ""),
        usage=read_usage(raw),
        earlier_rounds=int(job.get("earlierRounds") or 0),
        attempt=int(job.get("attempt") or 1),
        denied=is_denied(raw),
        keeps_state=status.get("keepsState") is True,
        withdrawal=status.get("withdrawal") or "",
        is_complete=is_of_complete_job(raw),
        base=str((spec.get("base") or {}).get("digest") or ""),
        suspended=bool(spec.get("suspend")),
    )


def is_of_complete_job(site_job: Raw) -> bool:
    """Return whether the hub has told a site that the job is complete, and that its script has had its time to exit."""
    return COMPLETE_ANNOTATION in (site_job["metadata"].get("annotations") or {})


def _read_acceptance(site_job: Raw, *, is_of_this_spec: bool) -> tuple[str, str, str]:
    """Return the condition Accepted. An acceptance outlasts an edit of the spec, as only a refusal revokes it."""
    accepted = condition(site_job, "Accepted")
    return accepted if is_of_this_spec or accepted[0] == "True" else _UNKNOWN


def _read_script_condition(site_job: Raw, kind: str, *, is_of_this_attempt: bool) -> tuple[str, str, str]:
    """Return the condition Running or Finished; Unknown if it is true only of an earlier attempt."""
    found = condition(site_job, kind)
    ends_with_attempt = found[0] == "True" or found[1] == BACKS_OFF
    return found if is_of_this_attempt or not ends_with_attempt else _UNKNOWN


def _read_transition_time(status: Raw, kind: str) -> str:
    """Return when a condition last changed its status, "" if that is unknown."""
    for found in status.get("conditions") or ():
        if found["type"] == kind:
            return found.get("lastTransitionTime") or ""
    return ""


def is_denied(site_job: Raw) -> bool:
    """Return whether a SiteJob has a denial that deleting it would lift. A job that needs approval needs it again."""
    decision = ((site_job.get("spec") or {}).get("approval") or {}).get("decision")
    return decision == "Denied" and condition(site_job, "Accepted")[1] != "NeedsApproval"


def _amount(quantity: object) -> float:
    """Convert a quantity, 0 if it is unsupported, such as 100u: the pod may be anyone's."""
    try:
        return float(number(str(quantity)))
    except ValueError:
        return 0.0


def read_usage(site_job: Raw) -> Usage:
    """Return the usage of a SiteJob's finished runs from its status."""
    told: Raw = (site_job.get("status") or {}).get("usage") or {}
    return Usage(int(told.get("cpuSeconds") or 0), int(told.get("gpuSeconds") or 0), str(told.get("job") or ""))


def keeps(raw: Raw) -> bool:
    """Return whether the certificate of a FederatedJob or SiteJob must stay valid: its pods may run or be created."""
    if "deletionTimestamp" in raw["metadata"]:
        return False
    suspended = bool((raw.get("spec") or {}).get("suspend"))
    if raw["kind"] == FEDERATED_JOB.name:
        over = any(condition(raw, end)[0] == "True" for end in ("Complete", "Failed"))
        return not over and not (suspended and condition(raw, "Admitted")[1] == "Suspended")
    return not suspended and condition(raw, "Accepted")[0] == "True" and condition(raw, "Finished")[0] != "True"
