"""The state of a local run: its job, its folder, its processes and its status."""

from __future__ import annotations

import shutil
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

from ..api import FederatedJob
from ..api.result import JobResult
from ..api.v1alpha1.fields import MAX_SECONDS
from ..errors import StateError
from ..jobfile import defaults
from ..server.state.job_record import JobRecord
from ..telemetry.records import (
    HISTORY_FILE,
    INPUTS_FOLDER,
    STATUS_FILE,
    JobRef,
    Progress,
    SiteStatus,
    Status,
    read_history,
    read_status,
)
from .after_job import AfterJob
from .child import Process
from .crashes import Crashes
from .final_notice import FinalNotices
from .hang_watch import HUNG_SECONDS, HangWatch
from .policies import PolicyFile
from .ports import ADDRESS

if TYPE_CHECKING:
    from ..pretrained.source import LocalBase
    from .pool.site_pool import SitePool
    from .standby import Standby

_AT_WORK = frozenset({"Waiting", "Downloading", "Training", "Uploading"})


@dataclass(frozen=True)
class LocalDatabase:
    """A database on which a run's queries work. password: replaces that in the URL."""

    url: str = field(repr=False)
    password: str | None = field(default=None, repr=False)


@dataclass
class Run:
    """A job in its run folder. folder: files for users; its subfolder `state` holds what the server needs to resume."""

    job: FederatedJob
    folder: Path
    source: Path
    data: Mapping[str, Path | LocalDatabase]
    watched: bool = False  # whether the processes serve metrics at the addresses in targets.json
    policies: Mapping[str, PolicyFile] = field(default_factory=dict)  # by site
    quorum_of_one: bool = False  # whether the run began when the default quorum was 1
    defaults_version: str = defaults.CURRENT  # the release whose defaults the run began with
    uid: str = ""
    attempt: int = 1
    at_once: int = field(init=False)  # the number of sites that work at the same time
    keys: Path = Path()
    port: int = 0
    aggregators: list[str] = field(default_factory=list)  # host:port of each
    metrics: dict[str, str] = field(default_factory=dict)  # process -> host:port
    processes: dict[str, Process] = field(default_factory=dict)
    pool: SitePool | None = None  # while sites take turns
    standby: Standby | None = None  # becomes the first server
    notices: FinalNotices = field(default_factory=FinalNotices)
    crashes: Crashes = field(default_factory=Crashes)
    hang_watch: HangWatch = field(default_factory=HangWatch)
    after_job: AfterJob | None = None  # once the runner has seen the job's end
    failure: JobResult | None = None  # why the runner stops the server, which knows only that it was interrupted
    over: bool = False  # whether the server has ended for good, so that its status is final
    interrupted: bool = False  # whether the user has asked to stop, even after the job's end
    no_room: str = ""  # why nothing can be written to the run's disk; "" if it can
    unwritten: str = ""  # a file that could not be written, and why

    def __post_init__(self) -> None:
        self.job = self.job.anonymous()  # people share run folders and reports
        self.at_once = len(self.job.spec.sites)

    @cached_property
    def base(self) -> LocalBase | None:
        """The files of the job's base model. Raises ConfigError."""
        if self.job.spec.model.base is None:
            return None
        from ..pretrained.source import resolve  # loads numpy

        return resolve(self.job.spec.model.base, self.source)

    @cached_property
    def inputs(self) -> Path:
        """A copy of the job's inputs for its scripts, which could change them. Raises OSError."""
        return shutil.copytree(self.folder / INPUTS_FOLDER, self.keys / "job.inputs")

    @property
    def slowdown(self) -> int:
        """Factor of all deadlines, so that no site misses one because it waits for its turn."""
        return -(-len(self.job.spec.sites) // self.at_once)

    @property
    def longest_seconds(self) -> int:
        """Time after which the job's deadlines have passed; a year if it has none."""
        spec = self.job.spec
        if spec.active_deadline_seconds is None:
            return MAX_SECONDS
        return (spec.start_seconds + spec.active_deadline_seconds) * self.slowdown

    @property
    def scripts(self) -> list[Process]:
        """The processes of the sites."""
        return [process for process in self.processes.values() if not process.serves]

    @cached_property
    def last_contributors(self) -> frozenset[str]:
        """The sites that have answered the last task of a job that has ended."""
        try:
            history = read_history(self.folder / HISTORY_FILE)
        except OSError, ValueError:
            return frozenset()
        return frozenset(history[-1].contributors if history else ())

    def address_for(self, site: str) -> str:
        """Return the address to which a site connects: that of its aggregator, or of the server."""
        return self.aggregators[self.job.spec.aggregator_of[site]] if self.aggregators else f"{ADDRESS}:{self.port}"

    def result(self) -> JobResult | None:
        """Return how the job ended, None while it runs."""
        try:
            return JobRecord(self.folder / "state", self.attempt).result(self.job.untracked().model_dump_json())
        except StateError, OSError:
            return None

    def has_hung_server(self, now: float) -> bool:
        """Return whether the server has done nothing for a day beyond the time in which sites may start."""
        silent_seconds = self.hang_watch.count_silent_seconds(self.folder / "state", now)
        return silent_seconds >= HUNG_SECONDS + self.job.spec.start_seconds * self.slowdown

    def completed_rounds(self) -> int:
        """Return the number of completed rounds. The history has each before the next begins; the status is later.

        Raises ValueError for a damaged history.
        """
        return sum(record.kind == "Train" for record in read_history(self.folder / HISTORY_FILE))

    def first_status(self) -> Status:
        """Return the status to report if the server never wrote one."""
        job = JobRef(self.job.metadata.name, self.uid, self.attempt)
        sites = tuple(SiteStatus(site.name) for site in self.job.spec.sites)
        return Status(job, progress=Progress(total_rounds=self.job.spec.workflow.rounds), sites=sites)

    def status(self) -> Status | None:
        """Return the server's status with what only the runner knows: restarts, and why sites are not restarted.

        None until the server of this attempt has written one. Once the server has ended, the job's end is added if the
        status lacks it; before that, the server may still write its last rounds and refusals.
        """
        try:
            status = read_status(self.folder / STATUS_FILE)
        except OSError, ValueError:
            return None
        if status is None or not self.processes or status.job.attempt != self.attempt:
            return None
        if self.over and not status.ended and (end := self.result()):
            status = replace(status, state=end.state, reason=end.reason, message=end.message)
        if status.state == "Interrupted" and (end := self.failure):
            status = replace(status, state=end.state, reason=end.reason, message=end.message)
        known = {p.name: p for p in list(self.processes.values())}
        sites = tuple(_complete(s, known[s.name], has_ended=status.ended) for s in status.sites if s.name in known)
        if self.pool is not None and not status.ended:
            queued = self.pool.list_queued()
            sites = tuple(replace(s, state="Waiting") if s.name in queued and s.state in _AT_WORK else s for s in sites)
        return replace(status, sites=sites)


def _complete(site: SiteStatus, process: Process, *, has_ended: bool) -> SiteStatus:
    """Return a site's status with what the runner knows of its process. has_ended: whether the job has."""
    # After its final end, a site only seems active because the runner connects to report that end.
    state = "Absent" if process.final and site.state in _AT_WORK and not has_ended else site.state
    message = site.message or process.given_up
    if (state, process.restarts, message) == (site.state, site.restarts, site.message):
        return site  # the live view asks five times a second, and a copy of each site would take half of its time
    return replace(site, state=state, restarts=process.restarts, message=message)
