"""The end of a job at its server: from a complete run or an error to a result on disk and an exit code."""

from __future__ import annotations

import logging
from functools import partial

from ..api.misfit import with_initial_model
from ..api.result import JobResult
from ..api.v1alpha1.workflows.custom import file_of
from ..errors import JobFailed, PeerFailed, StateError
from ..telemetry.events import JobEnded
from ..tensors import scratch
from ..transport.objects.scratch_file import ScratchFile
from ..workflows import custom
from . import EXIT_COMPLETE, EXIT_FAILED, EXIT_INTERRUPTED, EXIT_SOFTWARE, delivery, runner, saved_states
from .job_run import JobRun
from .rounds.coordinator import Coordinator
from .rounds.monitor import Interrupted

log = logging.getLogger("fedjob.server")


def conclude(run: JobRun) -> int:
    """Run the job to its end, write the result to disk and only then tell the sites; return the exit code."""
    job_json = run.config.job.model_dump_json()
    try:
        result = _reach_result(run, job_json)
    except Interrupted:
        run.emit(JobEnded("Interrupted", "", "stopped; a run with --resume continues"))
        log.info("interrupted")
        return EXIT_INTERRUPTED
    except Exception as e:  # noqa: BLE001 - logged with its traceback
        return give_up(e)
    return _announce_result(run, result)


def _reach_result(run: JobRun, job_json: str) -> JobResult:
    """Return the job's result: the one that an earlier process has written, or that of the remaining rounds."""
    earlier = run.coordinator.record.result(job_json)
    if earlier is not None:
        _restore_ended_job(run, earlier)
        return earlier
    with scratch.using(partial(ScratchFile, run.config.state, run.coordinator.retry_while_disk_full)):
        result = _drive_to_result(run)
        result = with_initial_model(result, run.spec, run.progress.completed_rounds)
    _write_result(run.coordinator, result, job_json)
    return result


def _restore_ended_job(run: JobRun, result: JobResult) -> None:
    """Restore the status and the model of a job that has ended already. No site gets a task."""
    log.info("the job had ended before this process started")
    try:
        state = saved_states.resume(run)
    except StateError, JobFailed:
        if result.state == "Complete":
            raise
        return  # this may be why the job failed
    if result.state == "Complete" and state is not None:
        runner.republish_models(run, state)


def _drive_to_result(run: JobRun) -> JobResult:
    """Run the remaining rounds. An error that a restarted server would meet again becomes the job's result."""
    try:
        return runner.drive(run)
    except JobFailed as e:
        return JobResult("Failed", e.reason, e.message, e.values)
    except PeerFailed as e:
        return JobResult("Failed", e.reason, f"{e.peer}: {e.message}")
    except StateError as e:
        return JobResult("Failed", "StateDamaged", str(e))
    except Interrupted, OSError:
        raise
    except (Exception, SystemExit) as e:
        workflow = run.spec.workflow
        if not file_of(workflow):
            raise
        # Caught here, and not around the user's code, since its trees are computed when they are written.
        log.exception("the workflow raised an exception")
        return JobResult("Failed", custom.REASON, custom.located(e, file_of(workflow)))


def _write_result(coordinator: Coordinator, result: JobResult, job_json: str) -> None:
    """Write the job's result. A disk that stays full until the job's deadline does not change the result."""
    try:
        coordinator.retry_while_disk_full(partial(coordinator.record.conclude, result, job_json))
    except JobFailed as e:
        log.error("cannot write the job's result: %s", e)


def _announce_result(run: JobRun, result: JobResult) -> int:
    """Tell the status, the log and the sites how the job has ended, and deliver its model; return the exit code."""
    run.emit(JobEnded(result.state, result.reason, result.message, result.values))
    if result.state != "Complete":
        log.error("job %s: %s", result.state.lower(), result)
        run.coordinator.end(result)
        return EXIT_FAILED
    log.info("job %s: %s", result.state.lower(), result)
    # Without the message, so that a site does not see what others have missed.
    run.coordinator.end(JobResult(result.state, result.reason))
    delivery.await_sites(run.config, run.coordinator)
    return EXIT_COMPLETE


def give_up(error: Exception) -> int:
    """Log why this process cannot continue, although a restarted one may; return its exit code.

    Python's own exit code, 1, would mean that the job has failed.
    """
    if isinstance(error, OSError):  # a full disk, no descriptors
        log.error("the server cannot continue; it may be restarted: %s", error)
    else:
        log.error("the server crashed; it may be restarted", exc_info=error)
    return EXIT_SOFTWARE
