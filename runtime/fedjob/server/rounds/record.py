"""The line of the history for a round that the workflow has completed."""

from __future__ import annotations

import math
from collections import Counter
from dataclasses import replace

from ...api.v1alpha1.fields import MAX_SECONDS
from ...evaluation.thresholds import Thresholds
from ...model import MetaKey
from ...model.task_kinds import KEEPS_TENSORS, SCORES_UPDATE, TRAIN_SECONDS
from ...telemetry.records import Missing, RoundKind, RoundRecord, SiteRound, Transfer
from ...telemetry.warnings import SCORES_INCOMPLETE
from ...tensors.tree import Tree
from ...transport.objects.tensor_file import existing_file
from ...workflows import pooled_evaluation
from ...workflows.aggregation import mean_metrics
from ...workflows.peers import Message
from ...workflows.ranking import Score, SiteScore
from .coordinator import Coordinator
from .metric_weights import Weights, name_fallback
from .task import TaskKey

_SAME_MEAN = 0.01  # relative; equal shares of held-out rows still differ by their rounding
_STATE_ROWS = "set meta['num_evaluated'] in every result with metrics, and start a new run"


def round_record(
    job: Coordinator, number: int, kind: RoundKind, phases: dict[str, float], traffic: tuple[int, int], digest: str
) -> RoundRecord:
    """Return the record of the open round, which may have had tasks of any kind, or none.

    phases: seconds. traffic: bytes in and out. digest: of the new model.
    """
    tasks = _main_tasks(job, number)
    last = job.tasks.files(tasks[-1]) if tasks else None
    answers: dict[str, Message] = {}
    records: dict[str, SiteRound] = {}
    missing: dict[str, Missing] = {}
    outcomes = [job.buffer_outcome] if job.buffer_outcome else [job.tasks.outcome(key) for key in tasks]
    for results, theirs, absent in outcomes:
        answers |= results
        records |= theirs
        missing |= {each.site: each for each in absent}
    for name in records.keys() & job.details.site_metrics.keys():
        records[name] = replace(records[name], metrics=job.details.site_metrics[name])
    included, wire = last.sizes() if last else (0, 0)
    for name, answer in answers.items():
        records[name] = replace(
            _add_own_scores(job, kind, answer, records[name]),
            evaluated=job.metric_weights.count_rows(answer),
            fallback=name_fallback(answer),
            scores_update=answer.meta.get(SCORES_UPDATE) is True,
            keeps_tensors=answer.meta.get(KEEPS_TENSORS) is True,
        )
    scored = list(answers.values())
    means = _means(scored, job.metric_weights.weigh(scored))
    _check_weights(job, scored, means)
    sites = {name: _with_uploads(job, name, records[name]) for name in sorted(answers)}
    overlaps = job.limits.overlaps and kind == "Train" and number > 0
    if overlaps:
        sites = {name: _with_stated_time(record, answers[name]) for name, record in sites.items()}
    return RoundRecord(
        round=number,
        kind=kind,
        seconds=round(sum(phases.values()), 4),
        phases={k: round(v, 4) for k, v in phases.items()},
        contributors=tuple(sorted(answers)),
        missing=tuple(missing[name] for name in sorted(missing.keys() - answers.keys())),
        sites=sites,
        metrics={**means, **job.details.metrics},
        bytes_in=traffic[0],
        bytes_out=traffic[1],
        bytes_included=included,
        bytes_wire=wire,
        bytes_int8=last.packed_size() if last and job.limits.int8_diff else 0,
        model_digest=digest,
        details=replace(job.details, site_metrics={}, overlaps=overlaps),
        transfers=_transfers(job),
        job_sites=len(job.clients),
    )


def pool_scores(
    job: Coordinator, number: int, kind: RoundKind, model: Tree | None, pool: pooled_evaluation.Pool | None
) -> None:
    """Describe the open round with the pooled evaluation of the model with which it began, if sites have added scores.

    pool: see `Algorithm.pool_scores`.
    """
    if job.details.scores or not job.tasks.has_scores():
        return
    results = scores_of(job, number, model)
    if not any(result.scores for result in results):
        if not job.buffer_outcome:
            why = "its scores are of other models than the one with which it began"
            job.warn(SCORES_INCOMPLETE, f"a round has no pooled metrics: {why}")
        return

    totals = pool(job, results) if pool else pooled_evaluation.add_up(results)
    thresholds = Thresholds(job.limits.operating_point)
    found = pooled_evaluation.describe(totals, thresholds, "curves" if kind == "Evaluate" else "table")
    metrics = {**found.metrics, **job.details.metrics}
    job.describe(
        replace(job.details, metrics=metrics, scores=found.scores, scored_sites=found.scored_sites, curves=found.curves)
    )
    for problem in totals.problems:
        job.warn(SCORES_INCOMPLETE, f"a round {'lacks some' if found.metrics else 'has no'} pooled metrics: {problem}")
    if not (found.metrics or totals.problems):
        why = pooled_evaluation.explain_missing_metrics(found.scores)
        job.warn(SCORES_INCOMPLETE, f"a round has no pooled metrics: {why}")


def _add_own_scores(job: Coordinator, kind: RoundKind, result: Message, record: SiteRound) -> SiteRound:
    """Return a site's record with its table in a final evaluation, and with its metrics at the pooled thresholds."""
    point = job.limits.operating_point
    if not result.scores or (kind == "Train" and point is None):
        return record
    thresholds = Thresholds.as_in(point, job.details.scores)
    own = pooled_evaluation.score_site(result, thresholds, "table" if kind == "Evaluate" else "metrics")
    at_defaults = pooled_evaluation.name_pooled_metrics([result.scores]) if own.rows else set()
    others = {name: value for name, value in record.metrics.items() if name not in at_defaults}
    rows = tuple(replace(row, curves=None) for row in own.rows) if kind == "Evaluate" else ()
    return replace(record, metrics={**others, **own.metrics} if point else record.metrics, scores=rows)


def _means(results: list[Message], weights: Weights) -> dict[str, float]:
    """Return the mean metrics, except those that are pooled: a mean is not comparable with a pooled value."""
    pooled = pooled_evaluation.name_pooled_metrics(result.scores for result in results)
    weighted = [
        (weight, {name: result.metrics[name]}) for result in results for name, weight in weights[result.sender].items()
    ]
    return {name: value for name, value in mean_metrics(weighted).items() if name not in pooled}


def _check_weights(job: Coordinator, results: list[Message], means: dict[str, float]) -> None:
    """Warn once if missing counts keep a mean from having the weights that the sites intend."""
    if any(warning.message.endswith(_STATE_ROWS) for warning in job.warnings.shown()[0]):
        return
    if means and (unweighted := job.metric_weights.find_unweighted(results)):
        cause = f"{unweighted[0]} has neither trained nor given its number of evaluated rows"
        job.warn(SCORES_INCOMPLETE, f"the evaluation is not weighted like the rounds, as {cause}; {_STATE_ROWS}")
        return
    rows = {result.sender: job.metric_weights.count_rows(result) for result in results}
    lacking = {name: each.sender for each in results for name in each.metrics if name not in rows[each.sender]}
    is_stated = any(result.meta.get(MetaKey.NUM_EVALUATED) for result in results)
    by_rows = _means(results, rows)
    for name, mean in means.items():
        if name in lacking and is_stated:
            cause = f"{lacking[name]} gave no valid number of evaluated rows for it"
        elif name not in lacking and not math.isclose(by_rows[name], mean, rel_tol=_SAME_MEAN):
            cause = "earlier rounds gave no number of evaluated rows"
        else:
            continue
        job.warn(SCORES_INCOMPLETE, f"{name} is weighted by training examples, as {cause}; {_STATE_ROWS}")
        return


def _with_uploads(job: Coordinator, site: str, record: SiteRound) -> SiteRound:
    """Return a site's record with its further uploads in the round; see `TaskKind.adds_upload`."""
    further = (files for files in job.tasks.all_files() if files.kind.adds_upload)
    uploads = [files.records[site] for files in further if site in files.records]
    size, seconds = sum(each.bytes_up for each in uploads), sum(each.seconds_up for each in uploads)
    return replace(
        record,
        bytes_up=record.bytes_up + size,
        seconds_up=round(record.seconds_up + seconds, 4),
        activities=_sum_activities(job, site, record),
    )


def _sum_activities(job: Coordinator, site: str, record: SiteRound) -> dict[str, float]:
    """Return the activities of an update and its further uploads. Work on these, such as masking, is no training."""
    further = (files for files in job.tasks.all_files() if files.kind.adds_upload and not files.kind.aside)
    laps = [files.records[site].activities for files in further if site in files.records]
    if not record.activities or not all(laps):
        return {}
    seconds = dict(record.activities)
    for lap in laps:
        seconds["idle"] += lap["idle"]
        seconds["upload"] += lap["download"] + lap["train"] + lap["upload"]
    return {activity: round(each, 4) for activity, each in seconds.items()}


def _with_stated_time(record: SiteRound, result: Message) -> SiteRound:
    """Return a site's record with the training time that it states. Its transfers have run beside that training."""
    seconds = result.meta.get(TRAIN_SECONDS)
    if not isinstance(seconds, float) or not 0 <= seconds <= MAX_SECONDS:  # a site may withhold its meta
        return replace(record, activities={})
    if not record.activities:
        return replace(record, seconds_train=seconds)
    lap = sum(record.activities.values())
    activities = {"download": 0.0, "train": seconds, "upload": 0.0, "idle": round(max(lap - seconds, 0.0), 4)}
    return replace(record, seconds_train=seconds, activities=activities)


def score_of(job: Coordinator, number: int, model: Tree | None, metric: str) -> Score:
    """Return a metric of the model with which the open round began; its value is NaN if there is none."""
    if metric in (details := job.details).metrics:
        answered = {site for key in _main_tasks(job, number) for site in job.tasks.outcome(key).results}
        return Score(details.metrics[metric], tuple(sorted(details.scored_sites or answered)))
    results = scores_of(job, number, model)
    scored = (each for each in results if math.isfinite(each.metrics.get(metric, math.nan)))
    weights = job.metric_weights.weigh(results)
    by_site = {each.sender: SiteScore(each.metrics[metric], weights[each.sender][metric]) for each in scored}
    return Score(_means(results, weights).get(metric, math.nan), tuple(sorted(by_site)), by_site)


def scores_of(job: Coordinator, number: int, model: Tree | None) -> list[Message]:
    """Return the results of the open round whose sites have received the model with which it began.

    Others have scored an older model, or the one that the site before them has trained.
    """
    if job.buffer_outcome:
        return [result for _, result in sorted(job.buffer_outcome.results.items()) if result.round == number]
    tasks = _main_tasks(job, number)
    if not (job.details.own_models or any(kind.holds for kind in job.kinds.values())):
        tasks = [key for key in tasks if _same(job.tasks.files(key).masters.get("params"), model)]
    results = {site: result for key in tasks for site, result in job.tasks.outcome(key).results.items()}
    return [results[site] for site in job.details.order[:1] or sorted(results) if site in results]


def _same(sent: Tree | None, model: Tree | None) -> bool:
    one, other = existing_file(sent), existing_file(model)
    return sent is model or (one is not None and other is not None and one.digest == other.digest)


def _main_tasks(job: Coordinator, number: int) -> list[TaskKey]:
    """Return the server's tasks that the round is about: those for updates, or else those like the last one."""
    own = [key for key in job.tasks.all_keys() if key.round == number and not key.sender]
    own = [key for key in own if not job.kinds[key.kind].follows_round]
    if job.details.matrix:  # a site's other tasks are about the models of other sites
        last = {site: key for key in own for site in job.tasks.state(key).sites}
        return [key for key in own if key in last.values()]
    main = [key for key in own if job.kinds[key.kind].update or job.kinds[key.kind].stands_for_round]
    return main or [key for key in own if key.kind == own[-1].kind]


def _transfers(job: Coordinator) -> tuple[Transfer, ...]:
    """Return the bytes between each pair of sites; none, whatever a site claims, if sites hold no models."""
    if not any(kind.holds for kind in job.kinds.values()):
        return ()
    sizes = Counter[tuple[str, str, bool]]()
    with job.dispatcher.transaction():
        for each in (each for files in job.tasks.all_files() for each in files.transfers if each.sender in job.clients):
            sizes[each.sender, each.receiver, each.relayed] += each.bytes
    return tuple(Transfer(sender, to, size, relayed) for (sender, to, relayed), size in sorted(sizes.items()))
