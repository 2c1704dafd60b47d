"""External validation: sites that never trained score the job's models.

It runs once these are published, and outside the history, so no score of it can choose a model or stop the job.
"""

from __future__ import annotations

import json
import logging
from dataclasses import replace
from functools import partial

from ..base.files import atomic_write
from ..base.text.absences import explain, grouped, root_cause
from ..errors import JobFailed
from ..model.header import read_evaluated
from ..model.score_counts import MASKED
from ..model.task_kinds import FINE_TUNED
from ..telemetry.events import ExternallyValidated
from ..telemetry.records import ExternalScore, Participation, ScoredModel, from_json, to_json
from ..telemetry.warnings import SCORES_INCOMPLETE
from ..tensors.tree import Tree
from ..workflows import pooled_evaluation
from ..workflows.algorithm import State
from ..workflows.peers import Evaluate, Message
from .best_model import BestKeeper
from .job_run import JobRun

_RECORD = "external.json"
log = logging.getLogger("fedjob.server")


def validate(run: JobRun, state: State, keeper: BestKeeper | None) -> str:
    """Let the sites with `evaluateOnly` score the final and the best model. No site can fail the job.

    Returns which sites did not, and why; "" if all did.
    """
    if not run.spec.evaluators:
        return ""
    scores = _score_models(run, state, keeper)
    record = json.dumps([to_json(score) for score in scores]).encode()
    run.coordinator.retry_while_disk_full(partial(atomic_write, run.config.state / _RECORD, record))
    run.emit(ExternallyValidated(tuple(scores)))

    missing = {score.site: explain(score.failure) for score in scores if score.failure}
    return f"external validation lacks {grouped(missing.items())}" if missing else ""


def restore(run: JobRun) -> None:
    """Show the scores of a job that was complete before this process started."""
    if not run.spec.evaluators:
        return
    try:
        saved = json.loads((run.config.state / _RECORD).read_bytes())
        scores = [from_json(ExternalScore, each) for each in saved]
    except (OSError, ValueError, TypeError) as e:
        why = f"cannot read {_RECORD}: {e}"
        scores = [ExternalScore(site, reason="StateLost", message=why) for site in run.spec.evaluators]
    run.emit(ExternallyValidated(tuple(scores)))


def _score_models(run: JobRun, state: State, keeper: BestKeeper | None) -> list[ExternalScore]:
    score = partial(_score_model, run, state.round)
    best = run.progress.best
    if keeper is None or best is None:
        return score("final", state.model)
    if best.digest == run.progress.model.digest:
        of_final = score("final", state.model)
        return of_final + [replace(each, model="best") for each in of_final]
    # The final model comes last, so that a script ends with it.
    of_best = score("best", keeper.open_model())
    return score("final", state.model) + of_best


def _score_model(run: JobRun, number: int, name: ScoredModel, model: Tree | None) -> list[ExternalScore]:
    """Return an entry for each site. number: the round after the checkpoint, which a restarted server replays."""
    sites = run.spec.evaluators
    if model is None:
        return [ExternalScore(site, name, reason="NoModel", message="the workflow made no model") for site in sites]

    # A site may have left a resumed job, and returned in the other role.
    trained = [site for site in sites if run.progress.participation.get(site, Participation()).answered]
    scores = [ExternalScore(site, reason="NotExternal", message="the site has trained this model") for site in trained]
    scores += _ask(run, [site for site in sites if site not in trained], Evaluate(round=number, params=model))
    return [replace(score, model=name) for score in sorted(scores, key=lambda score: score.site)]


def _ask(run: JobRun, sites: list[str], task: Message) -> list[ExternalScore]:
    coordinator = run.coordinator
    answers = coordinator.ask_all(sites, task, quorum=0)
    try:
        answers.all()
    except JobFailed as e:  # at the job's deadline; the results so far still count
        log.error("external validation ended early: %s", e)
    outcome = coordinator.tasks.outcome(coordinator.last_task())
    scores = [_read_result(run, result) for result in outcome.results.values()]
    for missing in outcome.missing:
        cause = root_cause(missing)
        scores.append(ExternalScore(missing.site, reason=cause.reason, message=cause.message))
    return scores


def _read_result(run: JobRun, result: Message) -> ExternalScore:
    """Return a site's metrics, with those that follow from its calls of `fedjob.add_scores`."""
    metrics = dict(result.metrics)
    if result.scores:
        metrics |= _compute_metrics(run, result)
    if not metrics:
        return ExternalScore(result.sender, reason="NoMetrics", message="the result has no metrics")
    examples = max(read_evaluated(result.meta, metrics).values(), default=result.num_examples)
    return ExternalScore(result.sender, examples=examples, metrics=metrics, may_have_trained=FINE_TUNED in result.meta)


def _compute_metrics(run: JobRun, result: Message) -> dict[str, float]:
    if result.scores.startswith(MASKED):
        why = "secure aggregation reveals no scores of a single site; compute the metrics in the script"
    elif metrics := pooled_evaluation.pooled([result]).metrics:
        return dict(metrics)
    else:
        why = "the scored rows do not have both labels"
    run.coordinator.warn(SCORES_INCOMPLETE, f"{result.sender} has no metrics from add_scores: {why}")
    return {}
