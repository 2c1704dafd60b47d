"""The workflow loop: the remaining rounds, each on disk before the next, and the job's result."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from functools import cache, partial
from typing import cast

from ..algorithms import algorithm_for
from ..api import Custom, JobSpec, Workflow
from ..api.misfit import with_initial_model
from ..api.result import JobResult
from ..api.v1alpha1.workflows.peer import PeerWorkflow
from ..config import ServerConfig, exchanged
from ..differential_privacy.server import spent_epsilon
from ..errors import FedJobError, JobFailed, PeerFailed, StateError
from ..model.held import MODEL
from ..objects import model_files, page_cache
from ..objects.chunks import CHUNK_BYTES
from ..objects.files import reclaim
from ..objects.scratch_file import ScratchFile
from ..objects.tensor_file import existing_file
from ..privacy import attempt_settings
from ..rounds.coordinator import Coordinator
from ..rounds.limits import Limits
from ..rounds.monitor import Interrupted
from ..rounds.record import pool_scores, round_record
from ..secure_aggregation.server import participant_sets
from ..secure_aggregation.server.summing import Settings, secured
from ..secure_aggregation.settings import masking_of
from ..state import attempts, checkpoint, opened_round
from ..telemetry import participation
from ..telemetry.conditions import STOP_METRIC
from ..telemetry.counters import ServerCounters
from ..telemetry.events import (
    BestPublished,
    Emit,
    JobEnded,
    ModelPublished,
    RoundCompleted,
    RoundsStarted,
    history_file,
    to_all,
    values_file,
)
from ..telemetry.records import (
    BEST_FILE,
    HISTORY_FILE,
    METRICS_FILE,
    STATISTICS_FILE,
    Condition,
    JobRef,
    Participation,
    RoundKind,
    RoundRecord,
    SiteData,
    read_history,
)
from ..tensors import scratch
from ..tensors.tree import LazyTree, Tree
from ..text.absences import grouped
from ..text.formatting import plural, round_text
from ..workflows import custom, finite
from ..workflows.algorithm import AnyAlgorithm, State
from ..workflows.decentralized import holding
from ..workflows.early_stopping import maximized_loss, reached, unsent
from ..workflows.ranking import Ranking
from ..workflows.scored_sites import SiteList
from . import (
    EXIT_COMPLETE,
    EXIT_FAILED,
    EXIT_INTERRUPTED,
    EXIT_SOFTWARE,
    buffer_checks,
    delivery,
    earlier_rounds,
    final_model,
    initial_model,
    volume_check,
)
from .best_model import SITES_CHANGED, BestKeeper
from .disk_estimate import first_files
from .statistics_file import statistics_file
from .status import JobProgress

log = logging.getLogger("fedjob.server")

CHECKPOINT = "checkpoint"


@dataclass(frozen=True)
class JobRun:
    """One server process's work on a job. emit: takes what happens; `progress` and `counters` follow it, and files of the run."""

    config: ServerConfig
    coordinator: Coordinator
    progress: JobProgress
    counters: ServerCounters
    emit: Emit


def job_run(config: ServerConfig, coordinator: Coordinator) -> JobRun:
    """Return a run with nothing done yet."""
    job = JobRef(config.job.metadata.name, config.uid, config.attempt)
    progress = JobProgress(job, config.job.spec.workflow.rounds, spent=spent_epsilon.of_run(config))
    progress.earlier_privacy = attempts.earlier_privacy(config)
    progress.privacy_changes = tuple(attempt_settings.changed_fields(progress.earlier_privacy, config.job.spec))
    rules = config.job.spec.workflow.stop_when, config.job.spec.best
    progress.rankings = [Ranking(*each) for each in dict.fromkeys((rule.metric, rule.goal) for rule in rules if rule)]
    counters = ServerCounters()
    files = history_file(config.run / HISTORY_FILE), values_file(config.run / METRICS_FILE)
    statistics = statistics_file(config.run / STATISTICS_FILE)
    return JobRun(config, coordinator, progress, counters, to_all(statistics, *files, counters.apply, progress.apply))


def limits_of(spec: JobSpec) -> Limits:
    """Return what a job allows its rounds and results."""
    policy = spec.failure_policy
    return Limits(
        round_seconds=spec.workflow.round_timeout_seconds,
        wait_seconds=policy.quorum_timeout_seconds if policy.on_quorum_lost == "Wait" else 0.0,
        site_lost_seconds=policy.site_lost_seconds,
        start_seconds=spec.start_deadline_seconds,
        active_seconds=spec.active_deadline_seconds,
        params_type=exchanged(spec.model.exchange, spec.privacy)["params_type"],
        int8_diff=exchanged(spec.model.exchange)["int8_diff"],
        wire_dtype=spec.model.exchange.dtype,
        max_bytes=spec.model.exchange.max_size,
        clip=spec.model.exchange.clip,
        max_examples=spec.workflow.max_examples,
    )


def algorithm_of(config: ServerConfig) -> AnyAlgorithm:
    """Return the algorithm of the job's workflow. Raises JobFailed if it is the user's own, and invalid."""
    spec = config.job.spec
    algorithm = algorithm_for(spec.workflow.model_dump(), config.workflow_code)
    if (bounds := masking_of(spec.privacy, spec.workflow, len(spec.sites))) is None:
        return algorithm
    if algorithm.masked:
        return replace(algorithm, server=algorithm.masked)
    noised, opened = spec.privacy.differential is not None, opened_round.read(config.state)
    return secured(algorithm, Settings(config.uid, bounds, spec.model.exchange.dtype, noised, opened))


def conclude(run: JobRun) -> int:
    """Run the job to its end, write the result to disk and only then tell the sites; return the exit code."""
    job = run.config.job.model_dump_json()
    try:
        end = run.coordinator.record.result(job)
        if end is None:
            with scratch.using(partial(ScratchFile, run.config.state, run.coordinator.retry_while_disk_full)):
                end = with_initial_model(_end(run), run.config.job.spec, run.progress.completed_rounds)
            _conclude_on_disk(run.coordinator, job, end)
        else:
            _stand_by(run, end)
    except Interrupted:
        run.emit(JobEnded("Interrupted", "", "stopped; a run with --resume continues"))
        log.info("interrupted")
        return EXIT_INTERRUPTED
    except Exception as e:  # noqa: BLE001 - logged with its traceback
        return given_up(e)
    run.emit(JobEnded(end.state, end.reason, end.message))
    complete = end.state == "Complete"
    log.log(logging.INFO if complete else logging.ERROR, "job %s: %s", end.state.lower(), end)
    run.coordinator.end(JobResult(end.state, end.reason) if complete else end)  # a site does not see what others missed
    if complete:
        delivery.await_sites(run.config, run.coordinator)
    return EXIT_COMPLETE if complete else EXIT_FAILED


def given_up(error: Exception) -> int:
    """Log why this process cannot continue, although a restarted one may; return its exit code.

    Python's own exit code, 1, would mean that the job has failed.
    """
    if isinstance(error, OSError):  # a full disk, no descriptors
        log.error("the server cannot continue; it may be restarted: %s", error)
    else:
        log.error("the server crashed; it may be restarted", exc_info=error)
    return EXIT_SOFTWARE


def _conclude_on_disk(coordinator: Coordinator, job: str, end: JobResult) -> None:
    """Write the job's result, before any site is told.

    A disk that stays full until the job's deadline does not change the result.
    """
    try:
        coordinator.retry_while_disk_full(partial(coordinator.record.conclude, end, job))
    except JobFailed as e:
        log.error("cannot write the job's result: %s", e)


def _end(run: JobRun) -> JobResult:
    try:
        return drive(run)
    except JobFailed as e:
        return JobResult("Failed", e.reason, e.message)
    except PeerFailed as e:
        return JobResult("Failed", e.reason, f"{e.peer}: {e.message}")
    except StateError as e:
        return JobResult("Failed", "StateDamaged", str(e))
    except (Exception, SystemExit) as e:
        workflow = run.config.job.spec.workflow
        if not isinstance(workflow, Custom) or isinstance(e, Interrupted | OSError):
            raise
        # Caught here, since trees are computed when they are written. A restarted server would only fail again.
        log.exception("the workflow raised an exception")
        return JobResult("Failed", custom.REASON, custom.located(e, workflow.file))


def _stand_by(run: JobRun, end: JobResult) -> None:
    """Restore the status and the model of a job that has ended already. No site gets a task."""
    log.info("the job had ended before this process started")
    try:
        state = _saved(run)
    except (StateError, JobFailed):
        if end.state == "Complete":
            raise
        return  # this may be why the job failed
    if end.state == "Complete" and state is not None:
        model = final_model.published(run.config.run / final_model.MODEL_FILE)
        if model is None and state.model is not None:
            model = final_model.publish(run.config, state.model, run.coordinator.record.initial_model)
        if model is not None:
            run.emit(ModelPublished(model))
        _publish_best(run, _best_keeper(run))
        delivery.prepare(run.config, run.coordinator, state.model)


def _saved(run: JobRun) -> State | None:
    """Load the state of an earlier process and restore its progress; None if there is none. Raises StateError."""
    workflow = run.config.job.spec.workflow
    folder, kind = run.config.state / CHECKPOINT, algorithm_of(run.config).state
    told = {r.round for r in read_history(run.config.run / HISTORY_FILE)}
    saved = run.coordinator.retry_while_disk_full(
        partial(checkpoint.load, folder, kind, lambda state: told.issuperset(range(state.round)))
    )
    if saved is None:
        return None
    state, before = saved
    # A round that was recorded but not yet saved when the process died runs again.
    history = [record for record in read_history(run.config.run / HISTORY_FILE) if record.round < state.round]
    run.progress.recall(history)
    trained, wanted = run.progress.trained_rounds, _remaining(workflow, run)[0].rounds
    if trained < min(state.round, wanted):  # the job was complete and evaluated, and now has more rounds
        state = replace(state, round=trained)
    run.coordinator.add_running_seconds(before)
    _sync(run, lambda: None)
    run.coordinator.resume_from(state.round)
    run.coordinator.restore_contributions(history)
    run.progress.completed_rounds = run.progress.recalled_rounds = min(run.progress.trained_rounds, workflow.rounds)
    return cast(State, state)


def drive(run: JobRun, sync: type[checkpoint.BackgroundSync] = checkpoint.BackgroundSync) -> JobResult:
    """Run all remaining rounds; return the result of the complete job. `fedjob.testing` runs this loop too.

    The model is published before anything that follows its last round.
    """
    spec, folder = run.config.job.spec, run.config.state / CHECKPOINT
    algorithm = algorithm_of(run.config)
    checkpoint.tidy(folder)
    state = _saved(run)
    earlier_rounds.check(state.round if state else None, run.config.state, run.coordinator.warn)
    for message in attempt_settings.describe_changes(run.progress.earlier_privacy, spec):
        run.coordinator.warn("PrivacyChanged", message)
    _check_participants(run)
    if spent := run.progress.spent:
        run.coordinator.retry_while_disk_full(partial(spent.go_on_from, state.round if state else 0, run.config.state))
    if isinstance(state, holding.State):
        state = holding.among(state, run.coordinator.clients)
    background = sync(folder, [run.config.run / HISTORY_FILE], run.coordinator.recycled)
    workflow, reason = _remaining(spec.workflow.model_copy(update={"quorum": spec.effective_quorum}), run)
    if state is None:
        state, spare = _first_state(run, algorithm, background)
    elif state.round < workflow.rounds:
        spare = volume_check.check(run.config, run.coordinator, state)
        run.coordinator.await_sites(1)
    else:
        spare = 0
    make_room = _room_maker(spec, background, checkpoint.size_of(state), spare)
    for warning in spent_epsilon.warnings_of(spec, state.model) if not state.round else ():
        run.coordinator.warn(*warning)
    run.emit(RoundsStarted())
    best = _best_keeper(run)
    while state.round < workflow.rounds:
        for after in _rounds(run, background, make_room, state, workflow, best):
            state, (workflow, reason) = after, _remaining(workflow, run)
            if state.round >= workflow.rounds:
                break
    if algorithm.at_sites:
        state = algorithm.at_sites.gather(run.coordinator, state, workflow, state.round)
    background.wait()
    reclaim(run.coordinator.recycled.glob("*"))  # the final model takes their place
    if state.model is not None:
        publish = partial(final_model.publish, run.config, state.model, run.coordinator.record.initial_model)
        run.emit(ModelPublished(run.coordinator.retry_while_disk_full(publish)))
    unscored = _evaluate(_rounds(run, background, make_room, state, workflow, best), run.progress)
    _publish_best(run, best)
    delivery.spread(run.config, run.coordinator, state)
    delivery.prepare(run.config, run.coordinator, state.model)
    run.coordinator.finish_round()
    background.close(max(run.coordinator.limits.active_seconds - run.coordinator.running_seconds(), 1.0))
    run.coordinator.end_rounds()
    everyone = {site: run.progress.participation.get(site, Participation()) for site in run.coordinator.clients}
    answers = participation.summary(run.progress.completed_rounds, run.progress.total_rounds, everyone)
    if unscored:
        return JobResult("Complete", "EvaluationIncomplete", "; ".join(filter(None, (reason, unscored, answers))))
    return JobResult("Complete", reason or "RoundsCompleted", answers)


def _first_state(run: JobRun, algorithm: AnyAlgorithm, background: checkpoint.BackgroundSync) -> tuple[State, int]:
    """Get the initial model and save the state before the first round; return it, and the disk's bytes to spare."""
    config, job, spec = run.config, run.coordinator, run.config.job.spec
    job.offer_waits = cache(partial(volume_check.check_offer, config, job, algorithm))  # once, as the site retries
    file = initial_model.verified(config, job)
    job.await_sites(spec.effective_quorum)
    initial = initial_model.choose(config, job, file) if spec.workflow.starts_from_model else None
    state = algorithm.start(initial)
    spare = volume_check.check(config, job, state)
    job.retry_while_disk_full(partial(checkpoint.save, config.state / CHECKPOINT, state, job.running_seconds()))
    _sync(run, background.saved)
    if isinstance(initial, LazyTree) and initial.stored:
        initial_model.drop_offers(job)
    page_cache.prepare(job.recycled, first_files(spec, state.model), page_cache.free_bytes() // 2)
    return state, spare


def _room_maker(spec: JobSpec, background: checkpoint.BackgroundSync, size: int, spare: int) -> Callable[[], None]:
    """Return what to call before a state of `size` bytes is saved. spare: bytes that the job does not need.

    Rounds that run ahead of the sync take two more states, so a job that is short of space waits for it.
    """
    if size < CHUNK_BYTES:
        return lambda: None
    if spec.model.has_master_weights and spare >= 2 * size:
        return background.remove_skipped
    background.saved()  # an earlier process may have left its newest state unsynced
    return background.wait


def _sync(run: JobRun, later: Callable[[], None]) -> None:
    """Sync the newest checkpoint, now if the job must not repeat a round: sites open one sum, and noise costs ε."""
    config, privacy = run.config, run.config.job.spec.privacy
    if not (privacy.masks or privacy.differential):
        return later()
    history = [path for path in [config.run / HISTORY_FILE] if path.exists()]
    now = partial(checkpoint.make_durable, config.state / CHECKPOINT, history, run.coordinator.recycled)
    return run.coordinator.retry_while_disk_full(now)


def _best_keeper(run: JobRun) -> BestKeeper | None:
    rule = run.config.job.spec.best
    return BestKeeper(run.config, run.coordinator, rule, run.progress.completed_rounds) if rule else None


def _model_of(run: JobRun, state: State) -> Tree | None:
    """Return the model with which the open round began; get it from the sites if they hold it."""
    at_sites, workflow = algorithm_of(run.config).at_sites, run.config.job.spec.workflow
    return (at_sites.gather(run.coordinator, state, workflow, state.round) if at_sites else state).model


def _publish_best(run: JobRun, keeper: BestKeeper | None) -> None:
    model_files.remove(run.config.run / BEST_FILE)  # of an earlier attempt
    if keeper and (best := keeper.publish()):
        run.emit(BestPublished(best))


def _remaining(workflow: Workflow, run: JobRun) -> tuple[Workflow, str]:
    """Return the workflow, and why it stops early ("" if it does not): then it has no more rounds than were trained.

    This depends on the history and the job alone, so that a server that restarts after the last round stops at the
    same place.
    """
    if workflow.stop_when is None:
        return workflow, ""
    ranking, trained = run.progress.ranking(workflow.stop_when), run.progress.trained_rounds
    if ranking.sites.listed.differs_from(SiteList.of(_site_data(run))):  # it was resumed with other sites
        return workflow, ""
    reason = reached(workflow.stop_when, ranking)
    if reason and trained < workflow.rounds:
        return workflow.model_copy(update={"rounds": trained}), reason
    return workflow, reason


def _rounds(
    run: JobRun,
    background: checkpoint.BackgroundSync,
    make_room: Callable[[], None],
    before: State,
    workflow: Workflow,
    best: BestKeeper | None,
) -> Iterator[State]:
    """Yield each state after `before` once it is in the history and then in the checkpoint.

    In this order, a kill in between loses no line of the history.
    """
    began, traffic = time.monotonic(), (run.coordinator.bytes_in, run.coordinator.bytes_out)
    algorithm = algorithm_of(run.config)
    for state in algorithm.server(run.coordinator, before, workflow):
        kind: RoundKind = "Train" if state.round <= workflow.rounds else "Evaluate"
        if workflow.starts_from_model and not isinstance(
            workflow, Custom
        ):  # which has the same check, with the place in its file
            finite.watch(state.model, before.model)
        pool_scores(run.coordinator, before.round, before.model, algorithm.pool_scores)
        if best:  # while the checkpoint still has the model that this round has scored
            record, fetch = _record(run, before.round, kind, {}, (0, 0), ""), partial(_model_of, run, before)
            ranking = run.progress.ranking(best.rule)
            run.coordinator.retry_while_disk_full(partial(best.consider, record, ranking, before.model, fetch))
        tell = cache(partial(_tell, run, state, kind, (began, time.monotonic()), traffic))  # once
        folder, seconds = run.config.state / CHECKPOINT, run.coordinator.running_seconds()
        history = [run.config.run / HISTORY_FILE]
        run.coordinator.retry_while_disk_full(make_room)
        run.coordinator.retry_while_disk_full(
            partial(checkpoint.save, folder, state, seconds, tell, run.coordinator.recycled, history)
        )
        _sync(run, background.saved)
        run.coordinator.finish_round()
        yield (before := state)
        if _pauses(run, state):
            raise Interrupted
        began, traffic = time.monotonic(), (run.coordinator.bytes_in, run.coordinator.bytes_out)


def _tell(
    run: JobRun,
    state: State,
    kind: RoundKind,
    times: tuple[float, float],
    traffic: tuple[int, int],
) -> None:
    """Append the round to the history, once its model is written.

    times: when the round began, and when its last result came. traffic: bytes in and out before the round.
    """
    began, asked = times
    moved = (run.coordinator.bytes_in - traffic[0], run.coordinator.bytes_out - traffic[1])
    phases = {"train": asked - began, "aggregate": time.monotonic() - asked}
    record = _record(run, state.round - 1, kind, phases, moved, _digest(state))
    buffer_checks.check_round(run.coordinator, state.model, record)
    _warn_of_other_sites(run, record)
    run.emit(RoundCompleted(record))
    if record.kind == "Train":
        _look_for_stop_metric(run, record)
        _check_participants(run)
    log.info("%s complete: %d results, %d missing, %.2f s", round_text(record.round, record.kind),
             len(record.contributors), len(record.missing), record.seconds)  # fmt: skip


def _record(
    run: JobRun, number: int, kind: RoundKind, phases: dict[str, float], traffic: tuple[int, int], digest: str
) -> RoundRecord:
    """Return the record of the open round, with what the job says about its sites. Arguments: see `round_record`."""
    record, sites = round_record(run.coordinator, number, kind, phases, traffic, digest), _site_data(run)
    named = {name: each for name, each in sites.items() if (each.data or each.data_version) and name in record.sites}
    return replace(record, data=named, job_sites_digest=SiteList.of(sites).digest)


def _site_data(run: JobRun) -> dict[str, SiteData]:
    return {site.name: SiteData(site.data, site.data_version) for site in run.config.job.spec.sites}


def _warn_of_other_sites(run: JobRun, record: RoundRecord) -> None:
    """Warn if a round restarts the comparison of scores, unless that drops only the score of the initial model."""
    for ranking in run.progress.rankings:
        if (change := ranking.sites_in(record).change) and record.round > 1:
            effect = f"earlier values of {ranking.metric} no longer count for the best model or early stopping"
            run.coordinator.warn(SITES_CHANGED, f"{round_text(record.round)}: {change}; {effect}")


def _check_participants(run: JobRun) -> None:
    """Warn if the secure sums of different rounds can reveal a single site."""
    if message := participant_sets.subtraction_warning(run.config.job.spec, run.progress.participant_sets):
        run.coordinator.warn(participant_sets.REASON, message)


def _digest(state: State) -> str:
    """Return the digest of the global model, in the checkpoint or at the sites; "" if there is none."""
    found = existing_file(state.model) or (state.held.get(MODEL) if isinstance(state, holding.State) else None)
    return found.digest if found else ""


def _pauses(run: JobRun, state: State) -> bool:
    """Return whether to stop for a suspension. Sites may lose their files then, so a model to publish must be here."""
    workflow = run.config.job.spec.workflow
    at_risk = isinstance(workflow, PeerWorkflow) and workflow.options.publish and state.model is None
    return run.coordinator.pausing and run.progress.completed_rounds < run.progress.total_rounds and not at_risk


def _look_for_stop_metric(run: JobRun, record: RoundRecord) -> None:
    """Set a condition while no site sends the metric of `stopWhen`: a typo there would cost every further round."""
    workflow = run.config.job.spec.workflow
    if not record.round and (why := maximized_loss(workflow.stop_when)):
        run.coordinator.warn("LossMaximized", why)
    if why := unsent(workflow.stop_when, list(record.metrics), workflow.rounds):
        run.coordinator.conditions.set(Condition(STOP_METRIC, "NotSent", why))
    else:
        run.coordinator.conditions.clear(STOP_METRIC)


def _evaluate(states: Iterator[State], progress: JobProgress) -> str:
    """Run the final evaluation, which cannot fail the job.

    Returns which sites did not evaluate the model, and why; "" if all did.
    """
    try:
        for _ in states:
            pass
    except FedJobError as e:
        log.error("final evaluation failed: %s", e)
        return f"the final model was not evaluated: {e}"
    if progress.missing_cells:
        return f"the matrix lacks {plural(progress.missing_cells, 'cell')}; {HISTORY_FILE} has the reasons"
    if not progress.unscored:
        return ""
    return "the final model was not evaluated by " + grouped(
        (m.site, f"{m.reason}: {m.message}") for m in progress.unscored
    )
