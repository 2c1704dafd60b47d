"""One FederatedJob at one moment: the input that all steps of a reconcile share.  PURE"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace
from datetime import datetime

from fedjob.api import FederatedJob, JobSpec
from fedjob.api.v1alpha1.adoption import job_uid
from fedjob.jobfile import defaults

from ...resources.awaited import WORKING
from ...resources.observed import Observed, Raw
from ...resources.plan import Manifest, Plan
from ...resources.trust import Trust
from ...settings import Settings
from ..common.conditions import State
from ..common.diff import differing
from . import continuation, volume
from .manifests.server import ServerContext
from .persisted import PersistedState
from .status import StatusInput, compose


@dataclass(frozen=True)
class Context:
    """A job with a valid spec, and what the operator has observed of it."""

    seen: Observed
    job: FederatedJob
    now: datetime
    settings: Settings
    trust: Trust

    @property
    def spec(self) -> JobSpec:
        """The job's spec."""
        return self.job.spec

    @property
    def namespace(self) -> str:
        """The job's namespace."""
        return self.job.metadata.namespace

    @property
    def uid(self) -> str:
        """The UID under which the job runs: that of an earlier job if it has adopted its volume."""
        return job_uid(self.seen.job)

    @property
    def status(self) -> Raw:
        """The job's status before this reconcile."""
        return self.seen.job.get("status") or {}

    @property
    def known_sites(self) -> dict[str, Raw]:
        """The entries of status.sites, by name."""
        return {entry["name"]: entry for entry in self.status.get("sites") or ()}

    @property
    def progress(self) -> Raw:
        """The server's last report, empty before the first."""
        return self.status.get("progress") or {}

    @property
    def reported_state(self) -> str | None:
        """The state in the server's last report, such as Starting, Running or Complete."""
        return self.progress.get("state")

    @property
    def completed_rounds(self) -> int:
        """The number of completed rounds."""
        return int(self.progress.get("completedRounds") or 0)

    @property
    def working_sites(self) -> frozenset[str]:
        """The sites that are at work on a task, by the server's last report."""
        return frozenset(name for name, entry in self.known_sites.items() if entry.get("training") in WORKING)

    @property
    def round_seconds(self) -> float:
        """The seconds that a round may take, including a wait for its quorum."""
        seconds = self.spec.workflow.round_timeout_seconds
        if self.spec.failure_policy.on_quorum_lost == "Wait":
            seconds += self.spec.failure_policy.quorum_timeout_seconds
        return seconds

    def enter_attempt(self, attempt: int) -> Context:
        """Return this context without what the sites have reported of earlier attempts."""
        return replace(self, seen=continuation.in_attempt(self.seen, attempt))

    def choose_storage_class(self, memory: PersistedState) -> str:
        """Return the class of the server's volume. A volume that was created for an initial model keeps its own."""
        default = self.settings.storage_class if self.seen.claim is None else memory.storage_class
        return self.spec.server.storage.storage_class_name or default

    def make_manifest_input(self, memory: PersistedState) -> ServerContext:
        """Return the job as the input of the manifest builders, with the images that it started with."""
        settings = replace(
            self.settings,
            runtime_image=memory.image or self.settings.runtime_image,
            server_image=memory.server_image or self.settings.server_image,
        )
        return ServerContext(
            job=self.job,
            uid=self.uid,
            owner_uid=self.seen.job["metadata"]["uid"],
            attempt=memory.attempt,
            settings=settings,
            quorum=memory.quorum,
            storage_class=memory.storage_class,
            completed_rounds=volume.completed_rounds(self.seen.job),
            submitter=self.seen.submitter,
            initial=memory.initial,
            inputs=memory.inputs,
            continued_after=memory.continued_after,
            oldest_client=defaults.oldest_client(memory.defaults_version),
        )

    def select_writes(self, wanted: Iterable[Manifest]) -> tuple[Manifest, ...]:
        """Return those of the wanted objects that are missing or outdated, and safe to apply."""
        applicable = volume.applicable(wanted, self.seen)
        return tuple(differing(applicable, self.seen.children))

    def gather_facts(self, memory: PersistedState, accepted: State) -> StatusInput:
        """Return what every phase knows for the job's status. A phase adds its own findings."""
        return StatusInput(self.seen, memory, accepted, self.now, job=self.job)

    def report(self, memory: PersistedState, accepted: State, *, admitted: State | None = None) -> Plan:
        """Return a plan that only writes to the status why the job does not run."""
        return compose(replace(self.gather_facts(memory, accepted), admitted=admitted))
