"""What differs between a job and the job of the attempt before, and what that means for a run that goes on.  PURE"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Literal

from ..api import FederatedJob, JobSpec, Workflow
from ..api.defects import includes
from ..api.v1alpha1.privacy import collusion
from ..api.v1alpha1.traits import Model
from ..api.v1alpha1.workflows.overlap import why_overlap_is_fixed
from . import added_rounds
from .changed_fields import Versions, show_value

_ROUNDS = "spec.workflow.rounds"
_SITES = "spec.sites"
_COLUMN_LISTS = ("spec.workflow.options.features", "spec.workflow.options.predictors")
_METRICS = "spec.privacy.metrics"
_NOISE = "spec.privacy.differential"
_EPSILON = "spec.privacy.differential.epsilon"
_CALIBRATION = "spec.privacy.differential.calibration"
# What the state on the disk was made with: the checkpoint, the answers of the running round, the first model.
_FIXED = ("spec.model", "spec.inputs", "spec.workflow.type", "spec.server.aggregators")
# These differ after an upgrade alone.
NEW_DEFAULTS = ("spec.failurePolicy.serverLostSeconds", "spec.workflow.maxExamples", "spec.activeDeadlineSeconds")
# A round's results are saved by the number of their task. Any other field of a workflow may change what a task says or
# whom it asks; these only decide when a round or the job ends.
_ENDS = re.compile(r"spec\.workflow\.(roundTimeoutSeconds|maxExamples|stopWhen)\b")
_QUORUM = ("spec.workflow.quorum", "spec.workflow.close")  # likewise, but the user's code may do anything with them
# What a site's script computes. No round mixes the results of two versions.
_CODE = re.compile(
    r"spec\.(trainer\.(image|command|files|env|nodes|processesPerNode)|sites\[[^]]+\]\.(args|env|data|dataVersion|query)"
    r"|privacy\.secureAggregation)\b"
)
_ANSWERED_ONCE = (
    "sites have sent masked sums, and refuse others in the same job, as the difference could reveal their rows; "
    "keep this change for a new job, and undo it here"
)

Repeats = Literal["", "LastTask", "OpenRound", "AllRounds"]
"""What runs again: nothing, the missing results of the last task, the round that was open, or all rounds."""


@dataclass(frozen=True)
class Change:
    """A field that differs. effect: what follows, a clause. refused: the run cannot go on with it.

    repeats: what has to run again, as its saved results answer another question.
    """

    field: str
    before: str
    after: str
    effect: str
    refused: bool = False
    repeats: Repeats = ""

    @property
    def text(self) -> str:
        """One line, for people."""
        return f"{self.field}: {self.before} -> {self.after}: {self.effect}"


def changes(
    before: FederatedJob, after: FederatedJob, completed_rounds: int, *, has_sums: bool = False
) -> list[Change]:
    """Return every field that differs, in the order of the job file. completed_rounds: of the run that is to go on.

    has_sums: a site has answered a sum of its open round.
    """
    old = before.spec
    new = after.spec
    versions = Versions.of(before, after)
    found = [_describe(field, versions, completed_rounds) for field in versions.changed_fields()]
    if new.workflow.traits.has_model or new.privacy.masks:  # else all is computed again
        found += _find_withdrawn_acceptances(old, new, completed_rounds)
    same_workflow = old.workflow.type == new.workflow.type
    if same_workflow and not new.workflow.traits.has_model:
        found += _find_reordered_columns(versions)
        has_masked_sums = old.privacy.masks and new.privacy.masks and (has_sums or completed_rounds > 0)
        if has_masked_sums:
            return [_check_against_sums(change, new.workflow, completed_rounds) for change in found]
        return _start_statistics_again(found)
    if old.privacy.differential or new.privacy.differential:
        found = [_check_against_noise(change, old, new) for change in found]
    if old.workflow.only_evaluates != new.workflow.only_evaluates:
        why = "a run either trains or only evaluates"
        found = [_refuse(change, why) if change.field == _ROUNDS else change for change in found]
    if same_workflow:
        found = [_check_against_workflow(change, old, new) for change in found]
    found += _fewer_colluders(old, new)
    found = [_mark_repeated_round(change, new) for change in found]
    return [_add_effect_on_state(change, new.workflow, versions) for change in found]


def explain_refusals(found: Sequence[Change]) -> str:
    """Return the refused changes, with each reason once; "" if there are none."""
    by_reason: dict[str, list[str]] = {}
    for change in found:
        if change.refused:
            by_reason.setdefault(change.effect, []).append(f"{change.field}: {change.before} -> {change.after}")
    return "; ".join(f"{', '.join(fields)}: {reason}" for reason, fields in by_reason.items())


def repeated(found: Sequence[Change], spec: JobSpec, *, failed: bool) -> Repeats:
    """Return what a new attempt runs again. failed: whether the last one has."""
    if any(change.repeats == "AllRounds" for change in found):
        return "AllRounds"
    traits = spec.workflow.traits
    # Asynchronous tasks outlive their rounds, and the journal of a peer workflow names files that sites may have lost.
    # With a model for each site, the task that has failed need not be the last one.
    whole = failed and (traits.is_asynchronous or traits.models_stay_at_sites or traits.model is Model.PER_SITE)
    describes_data = not traits.starts_from_model  # which may have been corrected since
    if whole or describes_data or spec.workflow.only_evaluates or any(change.repeats for change in found):
        return "OpenRound"
    return "LastTask" if failed else ""


def _describe(field: str, versions: Versions, completed_rounds: int) -> Change:
    """Return the change of a field, with the effect that it has in every job."""
    before, after = versions.show(field)
    change = Change(field, before, after, "applies from now on")
    if field == _ROUNDS:
        return _describe_rounds(change, int(versions.new[field]), completed_rounds)
    if field.startswith("spec.model.best"):
        return replace(change, effect="applies to the models from now on; earlier ones are gone")
    if field == "spec.model.exchange.losslessDeltas":  # which change no bit of the model
        return change
    if any(field == fixed or field.startswith((f"{fixed}.", f"{fixed}[")) for fixed in _FIXED):
        return _refuse(change, "the model of this run was made with the former; restore it")
    if field == "spec.workflow.options.buffers":
        return replace(change, effect="adds buffers from now on; tensors that are buffers stay so")
    if field.endswith("].evaluateOnly"):
        return _refuse(change, "a site keeps its role in a run; restore it, or remove the site")
    if _is_evaluator(field, versions):
        return replace(change, effect="evaluates the result" if field in versions.new else "no longer evaluates")
    if _is_site(field):
        joins = field in versions.new
        effect = "takes part from now on" if joins else "takes no part any more; completed rounds keep its share"
        return replace(change, effect=effect)
    return change


def _describe_rounds(change: Change, rounds: int, completed: int) -> Change:
    if rounds < completed:
        why = f"{completed} rounds are complete already and cannot be undone; set it to {completed} or more"
        return _refuse(change, why)
    if rounds == completed:
        return replace(change, effect="all are complete")
    return replace(change, effect=f"{completed} are complete, {rounds - completed} are left")


def _find_withdrawn_acceptances(before: JobSpec, after: JobSpec, completed_rounds: int) -> Iterator[Change]:
    """Refuse to drop an entry of spec.accept while results remain, since the report would then hide their defect."""
    is_protected = before.privacy.masks or before.privacy.differential is not None
    keeps_open_round = is_protected and before.workflow.traits.has_model
    for entry in before.accept or ():
        if any(includes(kept, entry) for kept in after.accept or ()):
            continue
        change = Change("spec.accept", str(entry), "none", "an unfinished round starts again", repeats="OpenRound")
        if completed_rounds or keeps_open_round:
            change = _refuse(change, "earlier results may have this defect, so keep the entry, or start a new run")
        yield change


def _find_reordered_columns(versions: Versions) -> Iterator[Change]:
    """Yield a change if the columns of a job are the same but in another order, which no field shows."""
    for field in _COLUMN_LISTS:
        was, now = versions.members(field)
        if was != now and sorted(was) == sorted(now):
            yield Change(field, show_value(was), show_value(now), "")


def _check_against_sums(change: Change, workflow: Workflow, completed_rounds: int) -> Change:
    """Refuse a change that needs other masked sums than those that the sites have answered."""
    field = change.field
    needs_other_sums = _is_site(field) or workflow.is_part_of_sums(field.removeprefix("spec."))
    # A corrected script may finish a job, but it cannot replace a result.
    replaces_result = _CODE.match(field) and completed_rounds >= workflow.rounds
    if needs_other_sums or replaces_result:
        return _refuse(change, _ANSWERED_ONCE)
    if field.startswith("spec.workflow.options."):
        return replace(change, effect="the result is computed again, from the same sums", repeats="AllRounds")
    return change


def _start_statistics_again(found: list[Change]) -> list[Change]:
    """Let any change start a job without a model again, unless only the number of rounds changes.

    All its rounds must describe the same features at the same sites.
    """
    if all(change.field in (_ROUNDS, *NEW_DEFAULTS) for change in found):
        return found
    effect = "all statistics are computed again"
    return [replace(change, effect=effect, refused=False, repeats="AllRounds") for change in found]


def _check_against_noise(change: Change, before: JobSpec, after: JobSpec) -> Change:
    """Refuse a change to the noise of a step, or to what ε covers. Rounds and ε may rise."""
    field = change.field
    was = before.privacy.differential
    now = after.privacy.differential
    changes_budget = field in (_ROUNDS, _EPSILON) or field.startswith(_CALIBRATION)
    if was and now and changes_budget:
        if after.workflow.rounds < before.workflow.rounds or now.epsilon < was.epsilon:
            return _refuse(
                change, "sites may have spent their epsilon already, so rounds and epsilon can only be raised"
            )
        if was.calibrated_for(before.workflow.rounds) != now.calibrated_for(after.workflow.rounds):
            needed = added_rounds.fields(before, after)
            return _refuse(change, f"the noise must stay as it is; in spec.privacy.differential, set {needed}")
        return change if field == _ROUNDS else replace(change, effect="the noise of a step stays as it is")
    if _is_covered_by_epsilon(field):
        return _refuse(change, "epsilon covers a run from its first round, so this cannot change")
    return change


def _is_covered_by_epsilon(field: str) -> bool:
    states_examples = field.startswith(f"{_SITES}[") and field.endswith("].examples")
    return field == _ROUNDS or states_examples or field.startswith((_NOISE, _METRICS))


def _check_against_workflow(change: Change, before: JobSpec, after: JobSpec) -> Change:
    """Refuse a change that the workflow cannot continue with."""
    withholding_stays = before.privacy.withholds_metrics == after.privacy.withholds_metrics
    if change.field == _METRICS and withholding_stays:  # only a default is written out or omitted
        return change
    masked = before.privacy.masks and after.privacy.masks
    field = _SITES if _is_site(change.field) else change.field
    field = field.removeprefix("spec.")
    why = after.workflow.why_field_is_fixed(field, masked=masked) or why_overlap_is_fixed(after.workflow, field)
    return _refuse(change, why) if why else change


def _fewer_colluders(before: JobSpec, after: JobSpec) -> list[Change]:
    """Refuse more sites or a lower quorum if that would lower the default of colludingSites."""
    if not (before.privacy.masks and after.privacy.masks) or after.privacy.colluding_sites is not None:
        return []
    was = collusion(before.privacy, before.workflow, len(before.training_sites)).colluding_sites
    now = collusion(after.privacy, after.workflow, len(after.training_sites)).colluding_sites
    if not was or now:
        return []
    least = collusion(
        after.privacy.model_copy(update={"colluding_sites": 1}), after.workflow, len(after.training_sites)
    )
    effect = f"the masks would withstand no colluding site; set spec.workflow.quorum to {least.least_sites} or more"
    return [Change("spec.privacy.colludingSites", str(was), str(now), effect, refused=True)]


def _mark_repeated_round(change: Change, spec: JobSpec) -> Change:
    """Mark a change after which the saved results of the open round would answer other tasks."""
    if change.refused:
        return change
    if change.field == _ROUNDS:  # a script's schedule may depend on it; with noise, a site would send the same update
        return change if spec.privacy.differential else replace(change, repeats="OpenRound")
    if _is_site(change.field) or _changes_tasks(change.field, spec.workflow) or _CODE.match(change.field):
        return replace(change, effect=f"{change.effect}; an unfinished round starts again", repeats="OpenRound")
    return change


def _changes_tasks(field: str, workflow: Workflow) -> bool:
    """Return whether a field of the workflow may change what a task says, or whom it asks."""
    if field in _QUORUM:
        return workflow.traits.runs_user_code
    return field.startswith("spec.workflow.") and not _ENDS.match(field)


def _add_effect_on_state(change: Change, workflow: Workflow, versions: Versions) -> Change:
    """Add what a change does to the state that the workflow has saved."""
    if workflow.traits.sites_keep_correction and _is_site(change.field) and not _is_evaluator(change.field, versions):
        return replace(change, effect=f"{change.effect}; the corrections of all sites start again from zero")
    if note := workflow.note_on_change(change.field.removeprefix("spec.")):
        return replace(change, effect=f"{change.effect}, {note}")
    return change


def _is_site(field: str) -> bool:
    """Return whether a field is a whole site, which joins or leaves. A site's variables end with a bracket too."""
    return re.fullmatch(r"spec\.sites\[[^]]+\]", field) is not None


def _is_evaluator(field: str, versions: Versions) -> bool:
    """Return whether a field is a whole site that only evaluates."""
    return any(f"{field}.evaluateOnly" in values for values in (versions.old, versions.new))


def _refuse(change: Change, why: str) -> Change:
    return replace(change, effect=why, refused=True)
