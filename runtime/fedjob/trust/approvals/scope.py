"""Which assignments belong to the study of another one.  PURE

The site rebuilds a job from the approved assignment and the job's values of the declared fields. The job is covered
only if it equals the result, so any other field must be the same, including fields of later releases.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from decimal import Decimal
from typing import Any, Final

from pydantic import ValidationError

from ...api import SiteJobSpec
from ...api.v1alpha1.policy import DEFAULT_WORKFLOWS, Rule
from ...api.v1alpha1.privacy import MOST_EPSILON
from ...api.v1alpha1.study import VARIABLE_FIELD, Variation, find_step
from ...api.v1alpha1.workflow import MOST_ROUNDS
from ...api.v1alpha1.workflows.baseline import DROPPED_OF_PRIVACY, TRAINING, describe_baseline
from ..policy.approval import covered
from .outbound import describe_outbound

Value = str | int | float
EPSILON: Final = "privacy.differential.epsilon"
_ROUNDS: Final = "workflow.rounds"
_TYPE: Final = "workflow.type"
_OF_THE_ALGORITHM: Final = (_TYPE, "workflow.options.")
_NUMBER: Final = re.compile(r"-?([0-9]{1,20}(\.[0-9]{0,24})?|\.[0-9]{1,24})([eE][-+]?[0-9]{1,3})?")
_PINNED_IMAGE: Final = re.compile("[^@]+@sha256:[0-9a-f]{64}")
# The fields of an assignment that `covers` ignores, each with the words that tell the approver so.
UNCOMPARED: Final = {
    "job": "the job's name",
    "server": "the address and the software of the hub's server",
    "token": "the token that proves the submitter's name",
    "deliverModel": "whether the sites get the final model",
}


def covers(approved: SiteJobSpec, job: SiteJobSpec) -> bool:
    """Return whether a job differs from an approved assignment only as the study of that assignment declares."""
    if approved.scope is None or approved.study != job.study or not _is_same_step(approved, job):
        return False
    return _identify(find_nearest(approved, job)) == _identify(job)


def _is_same_step(approved: SiteJobSpec, job: SiteJobSpec) -> bool:
    """Return whether a job has an assignment's place in their study. Two steps may look alike to a site."""
    if is_single(approved):
        return approved.job.name == job.job.name
    steps = (approved.study.steps if approved.study else None) or ()
    return find_step(steps, approved.job.name) == find_step(steps, job.job.name)


def find_nearest(approved: SiteJobSpec, job: SiteJobSpec) -> SiteJobSpec:
    """Return the assignment of an approved study that is most like a job."""
    values = read_values(job)
    declared = (each for each in _list_variations(approved) if each.field in values)
    allowed = {each.field: values[each.field] for each in declared if allows(each, values[each.field])}
    of_algorithm = {field: value for field, value in allowed.items() if field.startswith(_OF_THE_ALGORITHM)}
    if not _sends_the_same(approved, _with_values(approved, of_algorithm)):
        allowed = {field: value for field, value in allowed.items() if field not in of_algorithm}

    nearest = _with_values(approved, allowed)
    baseline = find_baseline(nearest)
    return baseline if baseline and baseline.workflow.type == job.workflow.type else nearest


def find_baseline(spec: SiteJobSpec) -> SiteJobSpec | None:
    """Return the baseline of an assignment; None unless its study declares one and its workflow has one."""
    traits = spec.workflow.traits
    if not (spec.scope and spec.scope.baseline and traits.has_global_model and traits.sites_send in TRAINING):
        return None
    if spec.evaluate_only:
        return None
    plain = dump(spec)
    plain.pop("evaluators", None)  # they have no model to score
    plain["workflow"] = describe_baseline(spec.workflow)
    for field in DROPPED_OF_PRIVACY:
        plain.get("privacy", {}).pop(field, None)
    return _parse(plain)


def find_strongest(spec: SiteJobSpec) -> SiteJobSpec:
    """Return an assignment with the most rounds and the greatest ε of its study.

    It is only described, and not validated: the site may refuse this combination, and accept a similar one.
    """
    rounds = int(min(_find_greatest(spec, _ROUNDS), MOST_ROUNDS))
    workflow = spec.workflow.model_copy(update={"rounds": rounds})
    privacy = spec.privacy
    if privacy.differential is not None:
        noise = privacy.differential.model_copy(update={"epsilon": min(_find_greatest(spec, EPSILON), MOST_EPSILON)})
        privacy = privacy.model_copy(update={"differential": noise})
    return spec.model_copy(update={"workflow": workflow, "privacy": privacy})


def list_unfixed(spec: SiteJobSpec) -> list[str]:
    """Return what can differ between any two covered jobs: what no assignment has, and what `covers` ignores."""
    unfixed = []
    if spec.workflow.traits.has_model:
        unfixed.append("the initial model and all later global models")
    if spec.inputs:
        unfixed.append("the contents of the inputs, which come from the hub")
    if len(spec.all_sites) > 1:
        unfixed.append("the code, data and settings of the other sites")
    if spec.data is not None:
        unfixed.append("the records in this site's dataset")
    if any(variable.value_from for variable in spec.trainer.env):
        unfixed.append("the values of the site's Secrets and ConfigMaps")
    return [*unfixed, *UNCOMPARED.values(), "deadlines and the handling of failures", "where the results go"]


def allows_differencing(spec: SiteJobSpec) -> bool:
    """Return whether comparing the jobs of a study can undo the threshold that each of them keeps.

    No declared field has to vary for that: a script can choose its rows by the job's name, and data grows.
    """
    return spec.workflow.find_threshold() is not None and not is_single(spec)


def is_single(spec: SiteJobSpec) -> bool:
    """Return whether an assignment is a step without variants, so that its approver reads all that may run."""
    return bool(spec.study and spec.study.steps and spec.scope and spec.scope.max_jobs == 1 and not spec.scope.vary)


def explain_prohibition(rule: Rule, spec: SiteJobSpec) -> str:
    """Return why a rule does not let the approval of a study cover an assignment; "" if it does."""
    if rule.study_approval == "Forbid":
        return "the site's policy requires an approval for each job"
    if allows_differencing(spec) and rule.study_approval != "AllowDifferencing":
        return (
            f"the difference between the results of two {spec.workflow.type} jobs can describe one record, so check "
            "how each job chooses its rows (or set studyApproval: AllowDifferencing in the site's rule)"
        )
    return ""


def explain_exclusion(spec: SiteJobSpec) -> str:
    """Return why an assignment with a scope cannot stand for its study; "" if it can."""
    if not (is_pinned(pin_image(spec).trainer.image) or is_single(spec)):
        return "its image has no digest, so the software could change between jobs"
    outside = list_undeclared(spec)
    return f"its {outside[0]} is outside the values that the study declares" if outside else ""


def list_undeclared(spec: SiteJobSpec) -> list[str]:
    """Return the fields in which an assignment has a value that its own study does not allow."""
    values = read_values(spec)
    present = (each for each in _list_variations(spec) if each.field in values)
    return [each.field for each in present if not allows(each, values[each.field])]


def list_uncovered_types(spec: SiteJobSpec) -> list[str]:
    """Return the workflows that an assignment's study declares, but that its approval cannot cover."""
    declared = [name for each in _list_variations(spec) if each.field == _TYPE for name in each.values or ()]
    baseline = find_baseline(spec)
    covered_types: set[str] = {spec.workflow.type, baseline.workflow.type} if baseline else {spec.workflow.type}
    for name in set(declared) & set(DEFAULT_WORKFLOWS):
        if _TYPE in read_values(spec) and _sends_the_same(spec, _with_values(spec, {_TYPE: name})):
            covered_types.add(name)
    return [name for name in declared if name not in covered_types]


def is_pinned(image: str) -> bool:
    """Return whether an image is named by a digest, so that its content cannot change."""
    return _PINNED_IMAGE.fullmatch(image) is not None


def pin_image(spec: SiteJobSpec) -> SiteJobSpec:
    """Return an assignment with the image that runs under the approval of its study."""
    pinned = spec.scope.pinned_image if spec.scope else None
    if not pinned or not is_pinned(pinned) or pinned.partition("@")[0] != spec.trainer.image:
        return spec
    trainer = spec.trainer.model_copy(update={"image": pinned})
    return spec.model_copy(update={"trainer": trainer})


def allows(variation: Variation, value: Value) -> bool:
    """Return whether a value is among those of a variation."""
    if variation.values is not None and isinstance(value, str):
        return value in variation.values
    number = _read_number(value)
    if number is None:
        return False
    if variation.values is not None:
        return number in map(_read_number, variation.values)
    return Decimal(str(variation.min)) <= number <= Decimal(str(variation.max))


def read_values(spec: SiteJobSpec) -> dict[str, Value]:
    """Return the fields of an assignment that a study can vary."""
    plain = spec.model_dump(mode="json", include={"workflow": True, "privacy": True, "trainer": {"env", "command"}})
    found = dict(_list_fields(plain))
    return {
        field: value
        for field, value in found.items()
        if type(value) in (str, int, float) and re.fullmatch(VARIABLE_FIELD, field)
    }


def dump(spec: SiteJobSpec) -> dict[str, Any]:
    """Return an assignment as JSON, without default values."""
    plain = spec.model_dump(mode="json", exclude_defaults=True)
    plain["workflow"]["type"] = spec.workflow.type
    return plain


def _find_greatest(spec: SiteJobSpec, field: str) -> float:
    """Return the greatest value that a numeric field of an assignment can have in its study."""
    values = [read_values(spec)[field]]
    for variation in _list_variations(spec):
        if variation.field == field:
            values += variation.values or [str(variation.max)]
    return float(max(_read_number(each) or 0 for each in values))


def _list_fields(plain: Mapping[str, Any]) -> Iterator[tuple[str, Any]]:
    trainer, workflow = plain["trainer"], plain["workflow"]
    yield from ((f"trainer.env.{each['name']}", each.get("value")) for each in trainer["env"])
    yield from ((f"trainer.command[{at}]", word) for at, word in enumerate(trainer["command"]))
    yield from ((f"workflow.{name}", workflow[name]) for name in ("seed", "rounds"))
    yield from ((f"workflow.customOptions.{name}", each) for name, each in workflow.get("customOptions", {}).items())
    yield EPSILON, (plain["privacy"].get("differential") or {}).get("epsilon")
    # The options of other workflows include thresholds that protect records.
    if workflow["type"] in DEFAULT_WORKFLOWS:
        yield _TYPE, workflow["type"]
        yield from ((f"workflow.options.{name}", each) for name, each in workflow["options"].items())


def _list_variations(spec: SiteJobSpec) -> tuple[Variation, ...]:
    return (spec.scope.vary or ()) if spec.scope else ()


def _with_values(spec: SiteJobSpec, values: Mapping[str, Value]) -> SiteJobSpec:
    """Return an assignment with other values in the fields that it has; unchanged if the result is invalid."""
    plain = dump(spec)
    for field in values.keys() & read_values(spec).keys():
        _set_field(plain, field, values[field])
    return _parse(plain) or spec


def _set_field(plain: dict[str, Any], field: str, value: Value) -> None:
    *parents, name = re.findall(r"\w+", field)
    holder: Any = plain
    for parent in parents:
        holder = holder.setdefault(parent, {})
    if parents[-1] == "env":
        {each["name"]: each for each in holder}[name]["value"] = value
    elif parents[-1] == "command":
        holder[int(name)] = value
    else:
        holder[name] = value


def _sends_the_same(approved: SiteJobSpec, other: SiteJobSpec) -> bool:
    """Return whether what the approver has read about outbound data also holds for another algorithm."""
    return approved == other or describe_outbound(approved, None) == describe_outbound(other, None)


def _identify(spec: SiteJobSpec) -> str:
    """Return what a person approves of an assignment, without the fields that differ between any two jobs."""
    plain = covered(spec, with_defaults=False)
    plain["workflow"]["type"] = spec.workflow.type
    plain |= dict.fromkeys(UNCOMPARED)
    plain["team"] = spec.job.namespace
    return json.dumps(plain, sort_keys=True)


def _parse(plain: Mapping[str, Any]) -> SiteJobSpec | None:
    try:
        return SiteJobSpec.model_validate(plain, by_name=False)
    except ValidationError:
        return None


def _read_number(value: Value) -> Decimal | None:
    return Decimal(str(value)) if _NUMBER.fullmatch(str(value)) else None
