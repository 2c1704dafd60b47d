"""The checks of rules: what their expressions can read, and their results.  PURE"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import asdict, dataclass
from functools import cache, cached_property
from types import UnionType
from typing import TYPE_CHECKING, Annotated, Any, Union, get_args, get_origin

from pydantic import BaseModel

from fedjob.api import PolicySpec, SiteJobSpec, quantity
from fedjob.api.limits import CHECKS_TEXT
from fedjob.api.v1alpha1.budget import PrivacyBudget
from fedjob.api.v1alpha1.policy import Check, DataVolume, Rule
from fedjob.trust.policy.budgets import Quote
from fedjob.trust.policy.cel import Budget, BudgetError, ExpressionError
from fedjob.trust.policy.submitter import Submitter
from fedjob.trust.policy.verdict import Objection

if TYPE_CHECKING:
    from fedjob.trust.policy.cel.syntax import Fields, Node

# What changes while a job runs, is the hub's own business, or has a variable of its own.
_NOT_IN_JOB = frozenset({"approval", "authorities", "job", "restarts", "server", "submitter", "suspend", "token"})
_OF_THE_JOB = ("name", "namespace", "uid")


@dataclass(frozen=True)
class Result:
    """The result of a check. number: its position in the rule. error: why it has no value; it stays at the site."""

    number: int
    check: Check
    passed: bool
    error: str = ""

    @property
    def objection(self) -> Objection:
        """The objection of a check that has not passed."""
        place = f"checks[{self.number}]{' cannot be evaluated' if self.error else ''}"
        return Objection(f"{self.check.message} ({place})", self.error)


class Checker:
    """Evaluates checks for one decision; all rules share its budget."""

    def __init__(self, policy: PolicySpec, spec: SiteJobSpec, quote: Quote | None = None) -> None:
        self._policy, self._spec, self._quote, self._budget = policy, spec, quote, Budget()

    def results(self, rule: Rule, who: Submitter) -> Iterator[Result]:
        """Yield the result of each check of a rule. Never raises."""
        for number, check in enumerate(rule.checks):
            try:
                yield Result(number, check, self._holds(check, who))
            except (ExpressionError, BudgetError) as e:
                yield Result(number, check, False, str(e))

    def _holds(self, check: Check, who: Submitter) -> bool:
        from fedjob.trust.policy.cel.evaluation import holds

        if self._too_long:
            raise ExpressionError(self._too_long)
        variables = {**self._variables, "submitter": vars(who)}
        readings = [variables]
        if self._spec.evaluators:  # a check may count the sites that train, or restrict who gets the model
            readings.append({**variables, "job": {**variables["job"], "sites": list(self._spec.all_sites)}})
        return all(holds(_compiled(check), each, self._budget) for each in readings)

    @cached_property
    def _too_long(self) -> str:
        return _too_long(self._policy)

    @cached_property
    def _variables(self) -> dict[str, Any]:
        spec, as_json = self._spec, dict[str, Any](mode="json", by_alias=True, exclude_none=True)
        job = spec.model_dump(exclude=set(_NOT_IN_JOB), **as_json) | spec.job.model_dump(include=set(_OF_THE_JOB))
        trainer = job["trainer"]  # as text, '64Gi' would be less than '8Gi'
        for amounts in trainer["resources"].values():
            amounts.update({name: float(quantity.number(amount)) for name, amount in amounts.items()})
        if "sharedMemory" in trainer:
            trainer["sharedMemory"] = float(quantity.number(trainer["sharedMemory"]))
        entry = next((entry for entry in self._policy.data if entry.name == spec.data), None)
        quote = self._quote
        budget = {**quote.budget.model_dump(**as_json), "cost": quote.cost, "total": quote.total} if quote else {}
        return {"job": job, "data": entry.model_dump(**as_json) if entry else {}, "budget": budget}


def problems(policy: PolicySpec) -> Iterator[str]:
    """Yield what is wrong with a policy's expressions, whatever the job, each with its field."""
    if too_long := _too_long(policy):
        yield f"rules[].checks: {too_long}"
        return
    for at, rule in enumerate(policy.rules):
        for number, check in enumerate(rule.checks):
            try:
                _validate(check)
            except ExpressionError as e:
                yield f"rules[{at}].checks[{number}].expression: {e}"


def _too_long(policy: PolicySpec) -> str:
    length, most = sum(len(check.expression) for rule in policy.rules for check in rule.checks), CHECKS_TEXT.value
    return f"the policy's expressions have {length} characters, expected at most {most}" if length > most else ""


def _compiled(check: Check) -> Node:
    from fedjob.trust.policy.cel import syntax

    tree = syntax.parsed(check.expression)
    syntax.check_names(tree, _declared())
    return tree


def _validate(check: Check) -> None:
    from fedjob.trust.policy.cel import syntax

    syntax.check_patterns(_compiled(check))


@cache
def _declared() -> dict[str, Fields]:
    """Return the variables with their fields. Else `has(job.dta)` would be false, and no error."""
    job = {name: fields for name, fields in (_fields(SiteJobSpec) or {}).items() if name not in _NOT_IN_JOB}
    return {
        "job": job | dict.fromkeys(_OF_THE_JOB),
        "submitter": dict.fromkeys(asdict(Submitter())),
        "data": _fields(DataVolume),
        "budget": {**(_fields(PrivacyBudget) or {}), "cost": None, "total": None},
    }


def _fields(annotation: Any) -> Fields:
    """Return the fields of a model, or those that any member of a union has; None for other types."""
    if get_origin(annotation) is Annotated:
        return _fields(get_args(annotation)[0])
    if get_origin(annotation) is tuple:
        from fedjob.trust.policy.cel.syntax import ITEMS

        return (items := _fields(get_args(annotation)[0])) and {ITEMS: items}
    if get_origin(annotation) in (Union, UnionType):
        return _merged([_fields(each) for each in get_args(annotation) if each is not type(None)])
    if isinstance(annotation, type) and issubclass(annotation, BaseModel):
        return {field.alias or name: _fields(field.annotation) for name, field in annotation.model_fields.items()}
    return None


def _merged(members: list[Fields]) -> Fields:
    known = [each for each in members if each is not None]
    if len(known) < len(members):
        return None
    names = {name for each in known for name in each}
    return {name: _merged([each[name] for each in known if name in each]) for name in names}
