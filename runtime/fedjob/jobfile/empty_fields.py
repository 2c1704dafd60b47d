"""Fields without a value. They count as unset, which can turn a protection off unnoticed.  PURE"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from fedjob.jobfile.errors import Problem, Spot
from fedjob.jobfile.schema import FieldPath

UNSET = "has no value, so it counts as unset; give it a value, or remove it"
_PRIVACY: FieldPath = ("spec", "privacy")
_FREE_FORM: FieldPath = ("spec", "workflow", "customOptions")  # null is a value there
_NEVER_BLANK = {
    _PRIVACY: "a mapping; remove the field to train without these protections",
    (*_PRIVACY, "differential"): "a mapping with unit and epsilon; remove the field to train without noise",
}
PROTECTIONS: tuple[FieldPath, ...] = (*_NEVER_BLANK, (*_PRIVACY, "secureAggregation"), (*_PRIVACY, "metrics"))
"""The fields without which a protection is off."""


def null_paths(value: object, path: FieldPath = ()) -> Iterator[FieldPath]:
    """Yield the path of each field that is null, at any depth."""
    if isinstance(value, dict):
        for name, member in value.items():
            if member is None:
                yield (*path, name)
            else:
                yield from null_paths(member, (*path, name))
    elif isinstance(value, list | tuple):
        for position, member in enumerate(value):
            yield from null_paths(member, (*path, position))


def value_at(document: object, path: FieldPath) -> Any:
    """Return the value at `path`, None if there is none."""
    for step in path:
        match document, step:
            case dict(), str():
                document = document.get(step)
            case list(), int() if step < len(document):
                document = document[step]
            case _:
                return None
    return document


def errors(document: object, spots: Mapping[FieldPath, Spot]) -> Iterator[Problem]:
    """Yield the blank fields of a job that would switch its protection off, as when their lines are commented out."""
    for path in _blank_paths(document, spots):
        if path in _NEVER_BLANK:
            yield problem_at(f"got nothing, expected {_NEVER_BLANK[path]}", path, spots)


def warnings(document: object, spots: Mapping[FieldPath, Spot]) -> Iterator[Problem]:
    """Yield the other blank fields of a valid job, and its privacy settings that are null or empty.

    Outside `spec.privacy`, an explicit null is how programs write an unset field.
    """
    privacy = value_at(document, _PRIVACY)
    for path in dict.fromkeys([*_blank_paths(document, spots), *null_paths(privacy, _PRIVACY)]):
        if path[: len(_FREE_FORM)] != _FREE_FORM:
            yield problem_at(UNSET, path, spots)
    if privacy == {} and not any(spot.source for path, spot in spots.items() if path[:-1] == _PRIVACY):
        yield problem_at("is empty, so it protects nothing; fill it in, or remove it", _PRIVACY, spots)


def problem_at(message: str, path: FieldPath, spots: Mapping[FieldPath, Spot]) -> Problem:
    """Return a problem with the position of its field, if that is known."""
    spot = spots.get(path, Spot(None))
    return Problem(message, path, spot.line, source=spot.source)


def _blank_paths(document: object, spots: Mapping[FieldPath, Spot]) -> list[FieldPath]:
    """Return the fields that have nothing after their colon, or after the = of an override."""
    return [path for path, spot in spots.items() if spot.text == "" and value_at(document, path) is None]
