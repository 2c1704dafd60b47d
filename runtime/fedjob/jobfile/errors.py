"""Errors in job files, one line each: the position, the value, and what is expected."""

import difflib
import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from pydantic import BaseModel, ValidationError
from pydantic_core import ErrorDetails

from fedjob.api.v1alpha1.fields import RULES_BROKEN, Broken
from fedjob.api.v1alpha1.job import FederatedJob
from fedjob.api.v1alpha1.workflows import CLASSES
from fedjob.api.v1alpha1.workflows.custom import FileWorkflow
from fedjob.base.text.sanitize import one_line
from fedjob.jobfile.list_hints import advise_list
from fedjob.jobfile.quoting import advise_quotes
from fedjob.jobfile.schema import (
    WORKFLOW,
    FieldPath,
    Schema,
    allowed,
    as_written,
    either,
    fields,
    find,
    is_key,
    type_of,
)
from fedjob.jobfile.variants import ONLY_IN, VARIANTS

MAX_PROBLEMS = 20  # reported in full; the rest is only counted
MAX_SHOWN = 60  # characters of a value in a message
WRONG_KIND, UNKNOWN, MISSING, WRONG = range(4)  # in order of importance

CONSEQUENCE = "default_factory_not_called"  # caused by another problem, which has its own line
_PLAIN_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_-]*")


@dataclass(frozen=True)
class Spot:
    """Position of a value: its line, from 1, and its text if it is unquoted. source: if not the file, such as --set."""

    line: int | None
    text: str | None = None
    source: str | None = None


@dataclass(frozen=True)
class Problem:
    """A problem with a job file. line and column count from 1; path has the camelCase names. All may be unknown.

    source: of the value, if not the file.
    """

    message: str
    path: FieldPath = ()
    line: int | None = None
    column: int | None = None
    source: str | None = None


class JobFileError(ValueError):
    """An invalid job file. The message has one line for each problem, the most important first.

    source: name of the file as given by the user. problems: at most MAX_PROBLEMS. more: number of further problems.
    """

    def __init__(self, source: str, problems: Sequence[Problem], more: int = 0) -> None:
        self.source = source
        self.problems = tuple(problems)
        lines = [problem_line(source, problem) for problem in problems]
        super().__init__("\n".join([*lines, *([f"{one_line(source)}: and {more} more"] if more else [])]))


def problem_line(source: str, problem: Problem) -> str:
    """Return a problem as one line, with its position."""
    place = ":".join(
        [one_line(problem.source or source), *(str(number) for number in (problem.line, problem.column) if number)]
    )
    return ": ".join([place, *([dotted(problem.path)] if problem.path else []), problem.message])


def dotted(path: FieldPath) -> str:
    """Return a path as users write it: `spec.sites[0].name`, `spec.trainer.files["my file.py"]`."""
    text = ""
    for step in path:
        if isinstance(step, str) and _PLAIN_NAME.fullmatch(step) and len(step) <= MAX_SHOWN:
            text += f".{step}"
        else:
            text += f"[{shown(step)}]"
    return text.removeprefix(".")


def shown(value: object) -> str:
    """Return a value as written in a file, shortened; a long list or a mapping only by its size."""
    match value:
        case None:
            return "nothing"
        case str():
            text = value if len(value) <= MAX_SHOWN else value[:MAX_SHOWN] + "…"
            return json.dumps(text, ensure_ascii=one_line(text) != text)
        case bool():
            return str(value).lower()
        case int() if abs(value) >= 10**MAX_SHOWN:
            return f"a number with more than {MAX_SHOWN} digits"
        case Mapping():
            return f"a mapping of size {len(value)}"
        case list() | tuple() if len(value) <= 4 and not any(isinstance(entry, Mapping | list) for entry in value):
            return f"[{', '.join(shown(entry) for entry in value)}]"
        case list() | tuple():
            return f"a list of length {len(value)}"
        case _:
            return one_line(str(value))[:MAX_SHOWN]


def from_validation(
    error: ValidationError, source: str, spots: Mapping[FieldPath, Spot], model: type[BaseModel] = FederatedJob
) -> JobFileError:
    """Convert pydantic's `error`, with the most important problem first.

    spots: known positions of the document's values. model: what the document was validated as.
    """
    found = [details for details in error.errors(include_url=False) if not _follows(details)]
    if any(_rank(details) == WRONG_KIND for details in found):  # the fields of another kind or version are unknown
        found = [details for details in found if _rank(details) == WRONG_KIND]
    found.sort(key=lambda details: (_rank(details), _nearest(as_written(details["loc"]), spots).line or 0))
    told = [problem for details in found[:MAX_PROBLEMS] for problem in _problems(details, spots, model)]
    return JobFileError(source, told[:MAX_PROBLEMS], len(found[MAX_PROBLEMS:]) + len(told[MAX_PROBLEMS:]))


def _follows(details: ErrorDetails) -> bool:
    """Return whether the error is only caused by another one, which has its own line.

    An example is a list that pydantic calls too short after dropping its invalid entries.
    """
    long_enough = details["type"] == "too_short" and len(details["input"]) >= details["ctx"]["min_length"]
    return details["type"] == CONSEQUENCE or long_enough


def _rank(details: ErrorDetails) -> int:
    if details["type"] == "extra_forbidden":
        return UNKNOWN
    if details["type"] == "missing":
        return MISSING
    return WRONG_KIND if details["loc"] in (("apiVersion",), ("kind",)) else WRONG


def _problems(details: ErrorDetails, spots: Mapping[FieldPath, Spot], model: type[BaseModel]) -> list[Problem]:
    path = as_written(details["loc"])
    if details["type"] == "union_tag_invalid":
        return [_problem(_unknown_type(details["input"]["type"]), (*path, "type"), spots)]
    if details["type"] == RULES_BROKEN:
        return [describe_rule(path, rule, spots) for rule in details["ctx"]["broken"]]
    if details["type"] == "extra_forbidden":
        return [_problem(_foreign(details["loc"]) or unknown_field(details["loc"], model), path, spots)]
    node = find(details["loc"], model)
    phrase = allowed(node) if node else details["msg"]
    if details["type"] == "missing":
        return [_problem(f"missing, expected {phrase}", path, spots)]
    place = path[:-1] if is_key(details["loc"], model) else path
    value, spot = details["input"], spots.get(place)
    expected = advise_quotes(node, value, spot.text if spot else None)
    expected = expected or advise_list(node, place, value, lambda key: spots.get((*place, key), Spot(None)).text)
    expected = expected or phrase + _hint(node, value)
    return [_problem(f"got {_given(value, spot)}, expected {expected}", place, spots)]


def describe_rule(start: FieldPath, rule: Broken, spots: Mapping[FieldPath, Spot]) -> Problem:
    """Return the problem of a broken rule. start: the path of the part that has the rule."""
    path = (*start, *rule.path)
    given = "missing" if rule.given is None else f"got {_given(rule.given, spots.get(path))}"
    return _problem(f"{given}, expected {rule.allowed}", path, spots)


def _problem(message: str, path: FieldPath, spots: Mapping[FieldPath, Spot]) -> Problem:
    spot = _nearest(path, spots)
    return Problem(message, path, spot.line, source=spot.source)


def _nearest(path: FieldPath, spots: Mapping[FieldPath, Spot]) -> Spot:
    """Return the position of the value at `path`, or of the nearest value that contains it."""
    return next((spots[path[:end]] for end in range(len(path), -1, -1) if path[:end] in spots), Spot(None))


def _given(value: object, spot: Spot | None) -> str:
    if spot and spot.text and not isinstance(value, str):
        return one_line(spot.text[:MAX_SHOWN])
    return shown(value)


def _hint(node: Schema | None, value: object) -> str:
    """Return how to write a value of the wrong type, if its intended form is clear."""
    wanted = type_of(node) if node else None
    if wanted in ("integer", "number") and isinstance(value, str) and re.fullmatch(r"-?[0-9][0-9.eE+-]*", value):
        return ", without quotes"
    if wanted == "integer" and isinstance(value, float) and value.is_integer():
        return ", without a decimal point"
    if wanted == "boolean" and isinstance(value, str) and value in ("true", "false"):
        return ", without quotes"
    return ""


def _unknown_type(given: object) -> str:
    types = {name.lower(): name for name in (find(WORKFLOW) or {})[VARIANTS]}
    close = difflib.get_close_matches(str(given)[:MAX_SHOWN].lower(), types, n=1, cutoff=0.7)
    meant = f"; did you mean {types[close[0]]}?" if close else ""
    return f"got {shown(given)}, expected {either(list(types.values()))}{meant}"


def _foreign(location: FieldPath) -> str:
    """Return the message for a field that belongs to other types of workflow, or "". location: with the type."""
    if _is_option_of_user_code(location):
        return "unknown field; the options of your own workflow go in spec.workflow.customOptions"
    owners = (find(as_written(location)) or {}).get(ONLY_IN)
    return f"belongs to {either(owners)}, but the type is {location[len(WORKFLOW)]}" if owners else ""


def _is_option_of_user_code(location: FieldPath) -> bool:
    """Return whether a field is in the options of the user's own workflow. location: with the type."""
    user_defined = [name for name, kind in CLASSES.items() if issubclass(kind, FileWorkflow)]
    return any(location[:-1] == (*WORKFLOW, name, "options") for name in user_defined)


def unknown_field(path: FieldPath, model: type[BaseModel] = FederatedJob) -> str:
    """Return the message for an unknown field: the field that was probably meant, or else all fields."""
    name, parent = str(path[-1]), find(path[:-1], model) or {}
    names = list(parent.get("properties", ()))
    folded = {known.lower(): known for known in names}
    close = difflib.get_close_matches(name.replace("_", "").lower(), folded, n=1, cutoff=0.7)
    if close:
        return f"unknown field, did you mean {folded[close[0]]}?"
    elsewhere = [known for known, _, _ in fields(find((), model)) if known[-1] == name]
    elsewhere = [known for known in elsewhere if len(known) == min(map(len, elsewhere))]  # the least nested
    if len(elsewhere) == 1:
        return f"unknown field, did you mean {'.'.join(map(str, elsewhere[0])).replace('.[]', '[]')}?"
    return f"unknown field, expected one of {', '.join(names)}"
