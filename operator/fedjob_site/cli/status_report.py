"""`fedjob-site status`."""

from __future__ import annotations

import contextlib
from dataclasses import dataclass

from fedjob.base.terminal import say
from fedjob.base.text.sanitize import one_line
from fedjob.cli.approvals.list_text import to_document
from fedjob.cli.approvals.showing import print_json
from fedjob.cli.cluster import table
from fedjob.cli.options import Output
from fedjob.trust.approvals.stored import StoredJob
from fedjob_operator import names
from fedjob_operator.resources import containers
from fedjob_operator.resources.observed import Raw, condition, is_denied, label
from fedjob_operator.resources.plan import Manifest
from fedjob_operator.site_link import registration

from .. import site_policy, systemd
from ..home import NAMESPACE, Home
from ..launcher import health, statuses
from ..store.database import Database
from .approvals import write_command

_EXIT_NOT_CONNECTED = 1
_MESSAGE_BYTES = 400
_NO_SERVICE = "ServiceNotRunning"


@dataclass(frozen=True)
class JobRow:
    """One job. state: a reason of its conditions."""

    job: str
    state: str
    restarts: int
    message: str


@dataclass(frozen=True)
class Report:
    """The state of a site. connection: reason and message. problems: its other conditions that are false."""

    site: str
    engine: str
    is_connected: bool
    connection: str
    is_suspended: bool
    site_key: str
    budgets: str
    problems: list[str]
    jobs: list[JobRow]


def show(home: Home, output: Output) -> int:
    """Print the state of a site, and return the exit code."""
    with contextlib.closing(home.open_database()) as database:
        report = _read_report(home, database)
    if output == "json":
        print_json(to_document(report))
    else:
        say(_render(report, home))
    return 0 if report.is_connected else _EXIT_NOT_CONNECTED


def _read_report(home: Home, database: Database) -> Report:
    policy = site_policy.read(database) or {}
    status = policy.get("status") or {}
    connected, reason, message = condition(policy, "Connected")
    if not home.has_service():  # the stored condition is that of its last run
        connected, reason = "False", _NO_SERVICE
        how = (
            f"systemctl --user status {systemd.name_unit(home)}" if systemd.is_running() else write_command(home, "run")
        )
        message = f"start it, or see why it fails, with: {how}"
    failing = [each for each in status.get("conditions", ()) if each["status"] == "False"]
    pods = database.select(names.POD.name, NAMESPACE)
    problems = [f"{each['type']}: {each['message']}" for each in failing if each["type"] != "Connected"]
    if health.is_full(home.path):  # which the service cannot store
        problems.append(f"DiskFull: jobs wait until {home.path} has free space")
    return Report(
        site=find_site_name(database),
        engine=home.read_config().file.engine,
        is_connected=connected == "True",
        connection=f"{reason}: {message}".rstrip(": ") or "Starting",
        is_suspended=bool(policy.get("spec", {}).get("suspend")),
        site_key=status.get("siteKey", ""),
        budgets=status.get("budgetSummary", ""),
        problems=problems,
        jobs=[_describe_job(raw, home, pods) for raw in database.select(names.SITE_JOB.name, NAMESPACE)],
    )


def find_site_name(database: Database) -> str:
    """Return the site's name at the hub, "" if it has none yet."""
    for name in (names.SITE_SECRET, names.JOINING_SECRET):
        secret = database.get(names.SECRET.name, NAMESPACE, name)
        if secret is not None and (found := registration.from_secret(secret)) is not None:
            return found.site
    return ""


def _describe_job(raw: Raw, home: Home, pods: list[Manifest]) -> JobRow:
    job = StoredJob(raw)
    accepted, running, finished = (condition(raw, kind) for kind in ("Accepted", "Running", "Finished"))
    if finished[0] == "True":
        _, state, message = finished
    elif is_denied(raw) and not job.is_judged:
        state, message = "Denied", "the service has not confirmed the denial yet"
    elif accepted[1] == "NeedsApproval":
        state, message = accepted[1], f"review it with: {write_command(home, 'approvals', job.job)}"
    elif accepted[1] == "SiteSuspended":
        state, message = accepted[1], f"continue with: {write_command(home, 'resume')}"
    elif accepted[0] != "True":
        _, state, message = accepted
    elif running[1] == "Suspended":
        state, message = "Idle", "the hub has not started the job, has paused it, or has ended it"
    elif running[0] == "True":
        state, message = "Running", running[2]
    elif running[1] == "Pending" and _is_pulling(raw, pods):
        state, message = "Pending", "downloading the job's image, which can take minutes"
    else:
        state, message = running[1], _find_obstacle(raw, pods) or running[2]
    return JobRow(job.job, state or "Received", job.status.get("restarts", 0), one_line(message, _MESSAGE_BYTES))


def _find_obstacle(site_job: Raw, pods: list[Manifest]) -> str:
    """Return why a job's container waits, with the details that the hub is not told."""
    states = (containers.read(pod).own.get("state", {}) for pod in _select_pods(site_job, pods))
    return next((state["waiting"]["message"] for state in states if "waiting" in state), "")


def _is_pulling(site_job: Raw, pods: list[Manifest]) -> bool:
    return any(statuses.is_being_created(pod) for pod in _select_pods(site_job, pods))


def _select_pods(site_job: Raw, pods: list[Manifest]) -> list[Manifest]:
    return [pod for pod in pods if label(pod, names.UID_LABEL) == label(site_job, names.UID_LABEL)]


def _render(report: Report, home: Home) -> str:
    facts = [
        ("site", f"{report.site}, with {report.engine}"),
        ("hub", one_line(report.connection)),
        ("suspended", f"yes; to continue: {write_command(home, 'resume')}" if report.is_suspended else ""),
        ("site key", report.site_key and f"{report.site_key}, for other sites to pin"),
        ("budgets", report.budgets),
        *(("problem", one_line(problem)) for problem in report.problems),
    ]
    rows = [[job.job, job.state, str(job.restarts), job.message] for job in report.jobs]
    state = "LAST KNOWN STATE" if report.connection.startswith(_NO_SERVICE) else "STATE"
    jobs = table.text([["JOB", state, "RESTARTS", "MESSAGE"], *rows]) if rows else "no jobs"
    return f"{table.text([fact for fact in facts if fact[1]])}\n\n{jobs}"
