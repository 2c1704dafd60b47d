"""What differs between a job and the job of the attempt before, and what that means for a run that goes on.  PURE"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Literal

from ..api import FederatedJob, JobSpec
from ..api.v1alpha1.privacy import collusion
from ..api.v1alpha1.workflows.peer import PeerWorkflow
from . import added_rounds

_ROUNDS = "spec.workflow.rounds"
_SHOWN_CHARACTERS = 60
# What the state on the disk was made with: the checkpoint, the answers of the running round, the first model.
_FIXED = ("spec.model", "spec.workflow.type", "spec.server.aggregators")
NEW_DEFAULTS = ("spec.failurePolicy.serverLostSeconds", "spec.workflow.maxExamples")  # differ after an upgrade alone
_IMPLIED = {"spec.model.masterWeights": True}  # defaults that a job does not store
_FEATURES = "spec.workflow.options.features"
# A round's results are saved by the number of their task. Any other field of a workflow may change what a task says or
# whom it asks; these only decide when a round or the job ends.
_ENDS = re.compile(r"spec\.workflow\.(roundTimeoutSeconds|maxExamples|stopWhen)\b")
_QUORUM = ("spec.workflow.quorum", "spec.workflow.close")  # likewise, but a Custom workflow may do anything with them
# What a site's script computes. No round mixes the results of two versions.
_CODE = re.compile(
    r"spec\.(trainer\.(image|command|files|env|nodes|processesPerNode)|sites\[[^]]+\]\.(args|env|data|dataVersion)"
    r"|privacy\.secureAggregation)\b"
)
_NOISE = ("spec.privacy.differential", "spec.privacy.metrics")
_EPSILON, _CALIBRATION = "spec.privacy.differential.epsilon", "spec.privacy.differential.calibration"
OF_TREES = tuple(f"workflow.options.{name}" for name in ("objective", "classes", "bins"))
"""Fields of BoostedTrees that its model depends on."""
OF_SUMS = tuple(f"workflow.options.{name}" for name in ("regLambda", "minChildWeight", "minSplitLoss", "classWeights"))
"""Its options that decide which sums a round asks for, or their values. maxDepth only decides how many."""
_CONTENTS = "spec.trainer.files."  # too long to show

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


def changes(before: FederatedJob, after: FederatedJob, completed_rounds: int) -> list[Change]:
    """Every field that differs, in the order of the job file; completed_rounds: of the run that is to go on."""
    jobs = (before.untracked(), after.untracked())  # trackers only read a run
    old, new = (dict(_fields(job.model_dump(mode="json", by_alias=True, exclude_none=True))) for job in jobs)
    names = [*old, *(name for name in new if name not in old)]
    differ = [name for name in names if old.get(name, _IMPLIED.get(name)) != new.get(name, _IMPLIED.get(name))]
    # A list or map that gets its first member, or loses its last, is described by that member.
    parents = {name for name in differ if any(other.startswith((f"{name}[", f"{name}.")) for other in differ)}
    differ = [name for name in differ if name not in parents or name.endswith("]") or _has_value(name, old, new)]
    whole = tuple(f"{name}." for name in differ if name.endswith("]"))  # a site that is new has fields, all of them new
    found = [_change(name, old, new, completed_rounds) for name in differ if not name.startswith(whole)]
    if before.spec.workflow.type == after.spec.workflow.type == "Statistics":
        return _of_statistics(found, old, new)
    if any(job.spec.privacy.differential for job in (before, after)):
        found = [_under_noise(change, before.spec, after.spec) for change in found]
    if before.spec.workflow.type == after.spec.workflow.type == "BoostedTrees":
        found = [_of_trees(change, before.spec, after.spec) for change in found]
    found += _fewer_colluders(before.spec, after.spec)
    return [_with_state(change, after.spec) for change in found]


def repeated(found: Sequence[Change], spec: JobSpec, *, failed: bool) -> Repeats:
    """Return what a new attempt runs again. failed: whether the last one has."""
    if any(change.repeats == "AllRounds" for change in found):
        return "AllRounds"
    # FedBuff's tasks outlive their rounds, and the journal of a peer workflow names files that sites may have lost.
    whole = failed and (spec.workflow.type == "FedBuff" or isinstance(spec.workflow, PeerWorkflow))
    describes_data = not spec.workflow.starts_from_model  # which may have been corrected since
    if whole or describes_data or any(change.repeats for change in found):
        return "OpenRound"
    return "LastTask" if failed else ""


def _under_noise(change: Change, before: JobSpec, after: JobSpec) -> Change:
    """Refuse a change to the noise of a step, or to what ε covers. Rounds and ε may rise."""
    name, was, now = change.field, before.privacy.differential, after.privacy.differential
    if was and now and (name in (_ROUNDS, _EPSILON) or name.startswith(_CALIBRATION)):
        if after.workflow.rounds < before.workflow.rounds or now.epsilon < was.epsilon:
            effect = "sites may have spent their epsilon already, so rounds and epsilon can only be raised"
        elif was.calibrated_for(before.workflow.rounds) != now.calibrated_for(after.workflow.rounds):
            effect = (
                f"the noise must stay as it is; in spec.privacy.differential, set {added_rounds.fields(before, after)}"
            )
        else:
            return change if name == _ROUNDS else replace(change, effect="the noise of a step stays as it is")
        return replace(change, effect=effect, refused=True)
    if name == _ROUNDS or (name.startswith("spec.sites[") and name.endswith("].examples")) or name.startswith(_NOISE):
        effect = "epsilon covers a run from its first round, so this cannot change"
        return replace(change, effect=effect, refused=True)
    return change


def _fewer_colluders(before: JobSpec, after: JobSpec) -> list[Change]:
    """Refuse more sites or a lower quorum if that would lower the default of colludingSites."""
    if not (before.privacy.masks and after.privacy.masks) or after.privacy.colluding_sites is not None:
        return []
    was, now = (collusion(each.privacy, each.workflow, len(each.sites)).colluding_sites for each in (before, after))
    if not was or now:
        return []
    least = collusion(after.privacy.model_copy(update={"colluding_sites": 1}), after.workflow, len(after.sites))
    effect = f"the masks would withstand no colluding site; set spec.workflow.quorum to {least.least_sites} or more"
    return [Change("spec.privacy.colludingSites", str(was), str(now), effect, refused=True)]


def _of_statistics(found: list[Change], old: Mapping[str, Any], new: Mapping[str, Any]) -> list[Change]:
    """Both rounds describe the same features at the same sites, so only their number changes without a new start."""
    was, now = ([name[len(_FEATURES) + 1 : -1] for name in job if _is_member(name, _FEATURES)] for job in (old, new))
    if was != now and sorted(was) == sorted(now):
        before, after = (_shown(_FEATURES, {_FEATURES: names}) for names in (was, now))
        found = [*found, Change(_FEATURES, before, after, "")]
    if all(change.field in (_ROUNDS, *NEW_DEFAULTS) for change in found):
        return found
    effect = "all statistics are computed again"
    return [replace(change, effect=effect, refused=False, repeats="AllRounds") for change in found]


def _of_trees(change: Change, before: JobSpec, after: JobSpec) -> Change:
    """Refuse a change that does not fit the trees so far, or that the sites would refuse under masks."""
    name, masked = change.field.removeprefix("spec."), before.privacy.masks and after.privacy.masks
    withholds = before.privacy.withholds_metrics != after.privacy.withholds_metrics
    if name in OF_TREES:
        effect = "all trees of a model need the same"
    elif masked and _is_member(change.field, "spec.sites"):
        effect = "with secure aggregation, a sum over other sites would reveal a site's histograms by subtraction"
    elif masked and (name in OF_SUMS or (name == "privacy.metrics" and withholds)):
        effect = "with secure aggregation, a site answers each sum of a round once, and this would change the sums"
    else:
        return change
    return replace(change, effect=effect, refused=True)


def _with_state(change: Change, spec: JobSpec) -> Change:
    """Add what a change does to the state that a workflow has saved."""
    workflow, other_sites = spec.workflow.type, _is_member(change.field, "spec.sites")
    if change.field == _ROUNDS:  # a script's schedule may depend on it; with noise, a site would send the same update
        return change if change.refused or spec.privacy.differential else replace(change, repeats="OpenRound")
    ends = _ENDS.match(change.field) or (change.field in _QUORUM and workflow != "Custom")
    other_tasks = change.field.startswith("spec.workflow.") and not ends
    if not change.refused and (other_sites or other_tasks or _CODE.match(change.field)):
        change = replace(change, effect=f"{change.effect}; an unfinished round starts again", repeats="OpenRound")
    if workflow in ("SCAFFOLD", "FedDyn") and other_sites:
        return replace(change, effect=f"{change.effect}; the corrections of all sites start again from zero")
    if workflow == "FedOpt" and change.field == "spec.workflow.options.optimizer":
        return replace(change, effect=f"{change.effect}, starting with the moments of the former")
    return change


def _is_member(name: str, of: str) -> bool:
    return name.startswith(f"{of}[") and name.endswith("]")


def _has_value(name: str, *jobs: Mapping[str, Any]) -> bool:
    return any(job.get(name) not in (None, [], {}) for job in jobs)


def _change(name: str, old: Mapping[str, Any], new: Mapping[str, Any], completed: int) -> Change:
    before, after = (_shown(name, values) for values in (old, new))
    if name == _ROUNDS:
        rounds = int(new[name])
        if rounds < completed:
            effect = f"{completed} rounds are complete already and cannot be undone; set it to {completed} or more"
            return Change(name, before, after, effect, refused=True)
        left = rounds - completed
        return Change(name, before, after, f"{completed} are complete, {left} are left" if left else "all are complete")
    if name.startswith("spec.model.best"):
        return Change(name, before, after, "applies to the models from now on; earlier ones are gone")
    if any(name == fixed or name.startswith(f"{fixed}.") for fixed in _FIXED):
        return Change(name, before, after, "the model of this run was made with the former; restore it", refused=True)
    if name == "spec.workflow.options.buffers":
        return Change(name, before, after, "adds buffers from now on; tensors that are buffers stay so")
    if name.startswith("spec.sites["):
        return Change(name, before, after, _of_site(name, old, new))
    return Change(name, before, after, "applies from now on")


def _of_site(name: str, old: Mapping[str, Any], new: Mapping[str, Any]) -> str:
    if name in old and name in new:
        return "applies from now on"
    if name.endswith("]") and name.count("[") == 1:
        return "takes part from now on" if name in new else "takes no part any more; completed rounds keep its share"
    return "applies from now on"


def _shown(name: str, values: Mapping[str, Any]) -> str:
    if name not in values:
        return "none"
    if name.startswith(_CONTENTS):
        return f"{len(values[name])} characters"
    text = "present" if values[name] == {} else str(values[name])
    return text if len(text) <= _SHOWN_CHARACTERS else f"{text[: _SHOWN_CHARACTERS - 1]}…"


def _fields(value: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    """Each leaf of a document with its path; members of a list that have names go by these."""
    if isinstance(value, dict) and value:
        for name, member in value.items():
            yield from _fields(member, f"{path}.{name}" if path else name)
    elif isinstance(value, list) and value and all(isinstance(member, dict) and "name" in member for member in value):
        for member in value:
            at = f"{path}[{member['name']}]"
            yield at, {}  # that there is one
            yield from _fields({k: v for k, v in member.items() if k != "name"}, at)
    else:
        yield path, value
