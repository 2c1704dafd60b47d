"""The course of a job at its server: the first state, the remaining rounds, the final model and the result."""

from __future__ import annotations

from functools import cache, partial

from ..api.defects import DefectsFound, explain
from ..api.result import JobResult
from ..base.files import reclaim
from ..telemetry import participation
from ..telemetry.events import BestPublished, ModelPublished, RoundsStarted
from ..telemetry.records import BEST_FILE, Participation
from ..tensors.tree import LazyTree
from ..transport.objects import model_files, page_cache
from ..workflows.algorithm import AnyAlgorithm, State, StatePerSite, typical_model
from . import (
    delivery,
    earlier_rounds,
    external_validation,
    final_model,
    held_models,
    initial_model,
    metric_checks,
    saved_states,
    volume_check,
)
from .best_model import BestKeeper
from .disk_estimate import first_files
from .job_run import JobRun, algorithm_of
from .round_loop import RoundLoop
from .saved_states import CHECKPOINT, StateSaver
from .state import checkpoint
from .stop_rule import plan_rounds


def drive(run: JobRun, sync: type[checkpoint.BackgroundSync] = checkpoint.BackgroundSync) -> JobResult:
    """Run all remaining rounds; return the result of the complete job. `fedjob.testing` runs this too.

    The model is published before anything that follows its last round.
    """
    coordinator = run.coordinator
    coordinator.described.base = run.spec.model.base
    algorithm = algorithm_of(run.config)
    loop = _prepare_rounds(run, algorithm, sync)
    try:
        loop.train()
    except DefectsFound as e:
        raise explain(e.defects, run.spec.accept) from None

    loop.state = held_models.gather_model(coordinator, algorithm, loop.state, loop.plan.workflow)
    loop.saver.wait()
    _publish_final_model(run, loop.state)
    missing_scores = loop.evaluate()
    metric_checks.check_end(run)
    _publish_best_model(run, loop.best)
    missing_external = external_validation.validate(run, loop.state, loop.best)
    coordinator.raise_site_defect()
    metric_checks.check_external_validation(run, missing_external)
    delivery.spread(run.config, coordinator, loop.state)
    delivery.prepare(run.config, coordinator, loop.state)

    coordinator.finish_round()
    loop.saver.close()
    coordinator.end_rounds()
    return _describe_completion(run, loop.plan.stop_reason, [missing_scores, missing_external])


def _prepare_rounds(run: JobRun, algorithm: AnyAlgorithm, sync: type[checkpoint.BackgroundSync]) -> RoundLoop:
    """Resume from the saved state or make the first one, and wait for the sites that the next round needs."""
    state = _resume(run)
    saver = StateSaver(run, sync)
    plan = plan_rounds(run.spec.workflow.model_copy(update={"quorum": run.spec.effective_quorum}), run)
    if state is None:
        state, spare_bytes = _make_first_state(run, algorithm, saver)
    elif state.round < plan.workflow.rounds:
        spare_bytes = volume_check.check(run.config, run.coordinator, state)
        run.coordinator.await_sites(1)
    else:
        spare_bytes = 0
    saver.plan_disk_space(state, spare_bytes)
    if state.round == 0:
        run.protections.check_noise(typical_model(state))
    run.emit(RoundsStarted())
    return RoundLoop(run, state, plan, saver, _open_best_keeper(run))


def _resume(run: JobRun) -> State | None:
    """Return the state of an earlier process, if there is one, and check what such processes have done."""
    checkpoint.tidy(run.config.state / CHECKPOINT)
    state = saved_states.resume(run)
    saved_round = state.round if state else None
    earlier_rounds.check(saved_round, run.config.state)
    run.protections.resume_from(saved_round or 0)
    if state is None:
        return None
    return held_models.forget_removed_sites(state, run.coordinator.clients)


def _make_first_state(run: JobRun, algorithm: AnyAlgorithm, saver: StateSaver) -> tuple[State, int]:
    """Get the initial model and save the state before the first round; return it, and the disk's bytes to spare."""
    config = run.config
    coordinator = run.coordinator
    # The site retries its offer, but one warning for each size is enough.
    coordinator.offer_waits = cache(partial(volume_check.check_offer, config, coordinator, algorithm))
    file = initial_model.verified(config, coordinator)
    coordinator.await_sites(run.spec.effective_quorum)
    initial = initial_model.choose(config, coordinator, file) if run.spec.workflow.traits.starts_from_model else file
    state = algorithm.start(initial)
    spare_bytes = volume_check.check(config, coordinator, state)
    saver.save_first(state)
    if isinstance(initial, LazyTree) and initial.stored:
        initial_model.drop_offers(coordinator)
    page_cache.prepare(coordinator.recycled, first_files(run.spec, state.model), page_cache.free_bytes() // 2)
    return state, spare_bytes


def _open_best_keeper(run: JobRun) -> BestKeeper | None:
    rule = run.spec.best
    return BestKeeper(run.config, run.coordinator, rule, run.progress.completed_rounds) if rule else None


def _publish_final_model(run: JobRun, state: State) -> None:
    reclaim(run.coordinator.recycled.glob("*"))  # the final model takes their place
    if state.model is not None:
        publish = partial(final_model.publish, run.config, state.model, run.coordinator.record.initial_model)
        run.emit(ModelPublished(run.coordinator.retry_while_disk_full(publish)))
    elif isinstance(state, StatePerSite):
        initial = run.coordinator.record.initial_model
        run.coordinator.retry_while_disk_full(partial(final_model.publish_each, run.config, state.site_models, initial))


def _publish_best_model(run: JobRun, keeper: BestKeeper | None) -> None:
    model_files.remove(run.config.run / BEST_FILE)  # of an earlier attempt
    if keeper is None:
        return
    was_scored = run.progress.ranking(keeper.rule).best is not None
    if best := keeper.publish(was_scored=was_scored):
        run.emit(BestPublished(best))


def _describe_completion(run: JobRun, stop_reason: str, missing_scores: list[str]) -> JobResult:
    """Return the result of a complete job. stop_reason: see `Plan`. missing_scores: of each evaluation, or ""."""
    progress = run.progress
    by_site = {site: progress.participation.get(site, Participation()) for site in run.coordinator.clients}
    former = [site for site, part in progress.participation.items() if part.answered and site not in by_site]
    summary = participation.summary(progress.completed_rounds, progress.total_rounds, by_site, former)
    if run.spec.workflow.only_evaluates:
        summary = "the job has evaluated its initial model, without training"
    elif progress.have_scripts_ended:
        summary += "; the final model has no score, because the scripts ended after their last round"
    elif progress.metrics and progress.lacks_final_score and not any(missing_scores):
        summary += "; the final model has no score"
    if any(missing_scores):
        message = "; ".join(filter(None, (stop_reason, *missing_scores, summary)))
        return JobResult("Complete", "EvaluationIncomplete", message)
    return JobResult("Complete", stop_reason or "RoundsCompleted", summary)


def republish_models(run: JobRun, state: State) -> None:
    """Show and offer the models of a job that was complete before this process started. state: its last one."""
    model = final_model.published(run.config.run / final_model.MODEL_FILE)
    if model is None and state.model is not None:
        model = final_model.publish(run.config, state.model, run.coordinator.record.initial_model)
    if model is not None:
        run.emit(ModelPublished(model))
    _publish_best_model(run, _open_best_keeper(run))
    external_validation.restore(run)
    delivery.prepare(run.config, run.coordinator, state)
