"""The server process of a job: `python -m fedjob.server CONFIG`.

It waits for the sites, runs the workflow round by round, and writes its state to disk after each round.
Killed at any moment and restarted, it continues from there, with the results that had arrived.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import logging
import shutil
import signal
import sys
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

if __name__ == "__main__":
    gc.disable()  # during the imports, see `imports`

from ..api.config import ServerConfig, read_server, tracking_file, tune_malloc
from ..api.result import JobResult
from ..base import open_files
from ..base.files import make_folder
from ..errors import FedJobError, IdentityError, JobFailed, TransportError
from ..telemetry import logs, tracker_condition
from ..telemetry.conditions import CERTIFICATE_EXPIRED, Conditions
from ..telemetry.records import (
    STATUS_FILE,
    Condition,
    Status,
    write_status,
)
from ..transport.objects.disk_space import DELTAS_FOLDER
from ..transport.wire import server
from ..transport.wire.calls import OpenCalls
from ..trust.security import certificates, spiffe
from ..trust.security.cert_watcher import CertWatcher
from ..trust.security.handshake_log import log_refusals
from . import EXIT_COMPLETE, EXIT_FAILED, EXIT_SOFTWARE, EXIT_USAGE, hub_reporter
from .aggregators.root_coordinator import RootCoordinator
from .aggregators.root_service import RootService
from .base_file import open_base
from .conclusion import conclude, give_up
from .inputs import open_inputs
from .job_run import JobRun, limits_of, new_run, task_kinds_of
from .logged import drain
from .report_publisher import ReportPublisher
from .rounds.coordinator import Coordinator
from .rounds.site_events import SiteEvents
from .script_logs import ScriptLogs
from .servicer import JobService
from .state import attempts, formats
from .state.job_record import JobRecord, termination_message
from .status import JobProgress, status
from .status_writer import keep_status_current

log = logging.getLogger("fedjob.server")

_CERTIFICATE_SECONDS = 1.0
_FIRST_REPLY_SECONDS = 3.0


def main() -> int:
    """Run the server that the configuration file on the command line describes; return the exit code."""
    log_refusals(log)
    tune_malloc()
    open_files.raise_limit()
    logs.as_text(logging.INFO, "%(asctime)s %(levelname)s %(message)s")
    if len(sys.argv) != 2:
        log.error("usage: python -m fedjob.server CONFIG")
        return EXIT_USAGE
    try:
        config = read_server(Path(sys.argv[1]))
        gc.freeze()  # else every full collection would visit all that was imported
        gc.enable()
        return asyncio.run(_run(config))
    except FedJobError as e:
        log.error("%s: %s", type(e).__name__, e)
        return EXIT_SOFTWARE if isinstance(e, TransportError) else EXIT_USAGE  # a port in use may be free later
    except Exception as e:  # noqa: BLE001 - logged with its traceback
        return give_up(e)


async def _run(config: ServerConfig) -> int:
    formats.mark(config.run, formats.RUN)
    for folder in (config.run, config.state):
        make_folder(folder)  # a fresh volume is empty
    _begin_attempt(config)
    coordinator = _coordinator(config)
    coordinator.bases = open_base(config) | open_inputs(config)
    if config.log == "json":
        logs.as_json(logging.getLogger(), partial(_facts, config, coordinator))
    run = new_run(config, coordinator)
    progress, watcher = run.progress, _watcher(config)
    script_logs = ScriptLogs(config.run, progress.script_logs)
    service, sharers = _service(run, script_logs), config.job.spec.server.aggregators or 1
    _show(run, watcher)
    calls = OpenCalls()
    _refuse_revoked(run, calls)
    publisher = None if config.report is None else ReportPublisher(config.report, config.tls, config.run)
    tasks = [] if publisher is None else await _follow_hub(run, calls, publisher)
    grpc_server, port = await server.serve(service, config.listen, watcher.current(), watcher.current, sharers, calls)
    log.info("job %s attempt %d: listening on port %d", config.job.metadata.name, config.attempt, port)
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, coordinator.interrupt)
    tasks += [
        asyncio.create_task(keep_status_current(config.run / STATUS_FILE, progress, coordinator)),
        asyncio.create_task(_watch_certificate(watcher, config.tls, coordinator.conditions)),
    ]
    try:
        code = await asyncio.to_thread(conclude, run)
        if code in (EXIT_COMPLETE, EXIT_FAILED):
            complete = code == EXIT_COMPLETE
            await asyncio.to_thread(drain, coordinator, complete=complete, awaits_scripts=config.awaits_scripts)
            await script_logs.drain()
        return code
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await _say_how_it_ended(config, progress, coordinator, publisher)
        if isinstance(coordinator, RootCoordinator):
            coordinator.dismiss()
        with contextlib.suppress(Exception):
            await grpc_server.stop(grace=1.0)
        shutil.rmtree(config.state / DELTAS_FOLDER, ignore_errors=True)  # no later process can use them


def _begin_attempt(config: ServerConfig) -> None:
    """Prepare the state for this attempt, or record that the attempt has failed; `conclude` then reports that."""
    try:
        attempts.begin(config)
    except JobFailed as e:
        JobRecord(config.state, config.attempt).conclude(JobResult("Failed", e.reason, e.message), "")


def _service(run: JobRun, script_logs: ScriptLogs) -> server.Service:
    uid, trust_domain = run.config.uid, run.config.trust_domain
    if isinstance(run.coordinator, RootCoordinator):
        return RootService(run.coordinator, uid, trust_domain, run.emit, run.config.run, script_logs)
    return JobService(
        SiteEvents(run.coordinator), uid, trust_domain, run.emit, folder=run.config.run, script_logs=script_logs
    )


async def _follow_hub(run: JobRun, calls: OpenCalls, publisher: ReportPublisher) -> list[asyncio.Task[None]]:
    """Start the reports to the hub. Its first reply may revoke a site before that can call."""

    def current() -> Status:
        return _with_tracking(status(run.progress, run.coordinator))

    def heed(answer: hub_reporter.HubReply) -> None:
        publisher.is_wanted = answer.stores_reports
        _heed(run, calls, answer)

    tried = asyncio.Event()
    reports = asyncio.create_task(hub_reporter.report_for_ever(publisher.report, publisher.tls, current, heed, tried))
    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(tried.wait(), _FIRST_REPLY_SECONDS)
    return [reports, asyncio.create_task(publisher.publish_for_ever(current))]


def _with_tracking(now: Status) -> Status:
    """Add the condition of the sidecar for spec.tracking, which has no key to report to the hub."""
    file = tracking_file()
    return replace(now, tracking=tracker_condition.read(Path(file))) if file else now


def _refuse_revoked(run: JobRun, calls: OpenCalls) -> None:
    identity = partial(spiffe.Identity, run.config.trust_domain, run.config.uid)
    calls.revoke(spiffe.spiffe(identity(site)) for site in run.coordinator.revoked)


def _heed(run: JobRun, calls: OpenCalls, answer: hub_reporter.HubReply) -> None:
    """Act on the hub's reply to a report."""
    coordinator = run.coordinator
    if answer.revoked is not None:
        with contextlib.suppress(OSError):  # a full disk delays only the record
            coordinator.revoke(answer.revoked)
        _refuse_revoked(run, calls)
    if answer.pause and not coordinator.pausing:
        log.info("the job is suspended; finishing the open round")
        coordinator.pausing = True
    with contextlib.suppress(OSError):  # a full disk delays only the record
        coordinator.hold(held=answer.waiting)
    for site in set(answer.gone) & set(coordinator.site_names):
        why = answer.gone[site]
        with contextlib.suppress(OSError):  # a full disk; the next reply repeats it
            SiteEvents(coordinator).gone(site, why.reason, why.message)


def _facts(config: ServerConfig, coordinator: Coordinator) -> dict[str, Any]:
    """Return the fields that every log line has."""
    job = config.job.metadata
    return {"job": job.name, "namespace": job.namespace, "attempt": config.attempt, "round": coordinator.round}


def _watcher(config: ServerConfig) -> CertWatcher:
    """Watch the server's certificate. Raises IdentityError if it names another identity.

    An expired certificate is a condition and no error, since it may be renewed.
    """
    own = spiffe.Identity(config.trust_domain, config.uid, None)
    watcher = CertWatcher(config.tls, own)
    if wrong := certificates.misfits(watcher.current(), own):
        raise IdentityError(" ".join(wrong))
    return watcher


def _show(run: JobRun, watcher: CertWatcher) -> None:
    """Serve metrics, if an address is configured."""
    config, coordinator = run.config, run.coordinator
    if config.metrics is None:
        return
    from ..telemetry.prometheus import ServerSeries, serve  # loads prometheus_client

    series = ServerSeries(
        namespace=config.job.metadata.namespace,
        job=config.job.metadata.name,
        status=partial(status, run.progress, coordinator),
        connected=lambda: {site.name: site.stream is not None for site in coordinator.sites()},
        counters=run.counters,
        round_timeout_seconds=coordinator.limits.round_seconds,
        not_after=watcher.not_after,
    )
    serve(config.metrics, series)


def _coordinator(config: ServerConfig) -> Coordinator:
    spec = config.job.spec
    make = partial(RootCoordinator, spec) if spec.server.aggregators else Coordinator
    return make(
        [s.name for s in spec.sites],
        frozenset(spec.required_sites),
        replace(limits_of(spec), oldest_client=config.oldest_client).slowed(config.slowdown),
        config.state,
        evaluators=spec.evaluators,
        attempt=config.attempt,
        kinds=task_kinds_of(config),
    )


async def _watch_certificate(watcher: CertWatcher, folder: Path, conditions: Conditions) -> None:
    """Set a condition while the server's own certificate is expired.

    Open connections continue then, but no site can open a new one.
    """
    while True:
        end = certificates.not_after(watcher.current().cert_pem)
        if datetime.now(UTC) < end:
            conditions.clear(CERTIFICATE_EXPIRED)
        else:
            what = f"the server's certificate, {folder / certificates.CERT_FILE}, expired at {end:%Y-%m-%dT%H:%M:%SZ}"
            conditions.set(Condition(CERTIFICATE_EXPIRED, "NotRenewed", f"{what}; replace it with a renewed one"))
        await asyncio.sleep(_CERTIFICATE_SECONDS)


async def _say_how_it_ended(
    config: ServerConfig, progress: JobProgress, coordinator: Coordinator, publisher: ReportPublisher | None
) -> None:
    """Write the final status and the termination message, and send a last report. None decides the job's result."""
    coordinator.warnings.save()
    last = status(progress, coordinator)
    try:
        if config.termination is not None and progress.reason:
            config.termination.write_bytes(
                termination_message(progress.reason, progress.message, hub_reporter.figures(last), progress.values)
            )
        write_status(config.run / STATUS_FILE, last)
    except OSError as e:
        log.error("cannot write the final status: %s", e)
    if publisher is not None:
        try:
            farewell = hub_reporter.report_end(publisher.report, publisher.tls, _with_tracking(last))
            await asyncio.gather(farewell, publisher.publish_end(last))
        except Exception:
            log.exception("cannot send the final report")


if __name__ == "__main__":
    sys.exit(main())
