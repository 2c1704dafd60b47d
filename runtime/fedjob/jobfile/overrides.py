"""Overrides: single fields of a job file that the command line or a notebook changes, as `workflow.rounds=3`.  PURE"""

import difflib
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from fedjob.base.text.formatting import names_text
from fedjob.jobfile.empty_fields import value_at
from fedjob.jobfile.errors import JobFileError, Problem, Spot, shown, unknown_field
from fedjob.jobfile.parse import read_yaml
from fedjob.jobfile.schema import FieldPath, Schema, allowed, find, type_of

_STEP = re.compile(r'\.?(?:\["(?P<quoted>[^"]*)"\]|\[(?P<bracketed>[^\]"]+)\]|(?P<word>[^.\[]+))')


class Override(NamedTuple):
    """A field to change.

    field: its path, as `workflow.rounds`, `sites.hospital-a.data` or `trainer.env.LR`; `spec.` may be left out.
    value: YAML. A field that takes text takes it as it stands, so that `0.05` needs no quotes.
    origin: what the user knows it by, for messages.
    """

    field: str
    value: str
    origin: str = "--set"


def parse_override(text: str) -> Override:
    """Return the override in `FIELD=VALUE`. Raises JobFileError."""
    field, separator, value = text.partition("=")
    if not separator or not field:
        raise JobFileError("--set", [Problem(f"got {shown(text)}, expected FIELD=VALUE, e.g. workflow.rounds=3")])
    return Override(field, value)


def overridden(
    document: object, spots: Mapping[FieldPath, Spot], overrides: Iterable[Override]
) -> tuple[object, Mapping[FieldPath, Spot]]:
    """Return the document with the overrides, in their order, and the positions of its values.

    Raises JobFileError for a field that does not exist, with the closest one that does.
    """
    for override in overrides:
        path, name = _located(document, override)
        node = find(path) or {}
        value: object
        if _is_variable(node):
            name = (value_at(document, path) or {"name": name})["name"]
            value = {"name": name, "value": _parsed(override, find((*path, "value")) or {}, path)}
        else:
            value = _parsed(override, node, path)
        document = _without(document, path) if value is None else _replaced(document, path, value)
        others = {known: spot for known, spot in spots.items() if known[: len(path)] != path}
        is_blank = value is None and not override.value.strip()  # as with a shell variable that is not set
        spots = {**others, path: Spot(None, "" if is_blank else None, override.origin)}
    return document, spots


def _located(document: object, override: Override) -> tuple[FieldPath, str]:
    """Return the path of a field, with the position of each list entry, and its last step as the user wrote it."""
    name, _ = _first(override.field, override)
    path: FieldPath = () if name in (find(()) or {})["properties"] else ("spec",)
    rest = override.field
    while rest:
        node, inner = find(path) or {}, value_at(document, path)
        if "items" in node:
            name, rest = _first(rest, override)
            path = (*path, _position(inner, name, rest, path, override))
        elif "properties" in node:
            name, rest = _first(rest, override)
            path = (*path, name)
            if name not in node["properties"]:
                raise _wrong(unknown_field(path), path, override)
        elif "additionalProperties" in node:  # of names to text, so that dots belong to the name
            name, rest = _first(rest, override) if rest.startswith("[") else (rest.removeprefix("."), "")
            path = (*path, name)
        else:
            raise _wrong(f"has no field {rest.removeprefix('.')}, expected {allowed(node)}", path, override)
    return path, name


def _first(rest: str, override: Override) -> tuple[str, str]:
    """Return the first step of a path, and the rest."""
    match = _STEP.match(rest)
    if match is None:
        raise _wrong(f"got the field {shown(override.field)}, expected a path such as workflow.rounds", (), override)
    return match[str(match.lastgroup)], rest[match.end() :]


def _position(entries: object, name: str, rest: str, path: FieldPath, override: Override) -> int:
    """Return the position of a list entry, given by its name or position; for a new variable, the one after the last.

    rest: the path within the entry.
    """
    known = entries if isinstance(entries, list) else []
    names = [str(entry["name"]) if isinstance(entry, Mapping) and "name" in entry else "" for entry in known]
    if name in names:
        return names.index(name)
    if name.isdecimal() and int(name) < len(known):
        return int(name)
    if _is_variable(find((*path, 0))) and not rest and not name.isdecimal():
        return len(known)
    raise _wrong(f"no entry {name}, {_hint(name, names)}", path, override)


def _hint(name: str, names: Sequence[str]) -> str:
    """Return which entry was probably meant, or else all. names: of the entries, "" for one without."""
    if not names:
        return "the list is empty"
    known = [each for each in names if each] or [str(position) for position in range(len(names))]
    close = difflib.get_close_matches(name, known, n=1)
    return f"did you mean {close[0]}?" if close else f"expected one of {names_text(known)}"


def _is_variable(node: Schema | None) -> bool:
    """Return whether a list entry is an environment variable, whose name stands for its value."""
    return node is not None and {"name", "value"} <= set(node.get("properties", ()))


def _parsed(override: Override, node: Schema, path: FieldPath) -> object:
    text = override.value
    if type_of(node) == "string" and text != "null" and not text.startswith(("'", '"')):
        return text
    try:
        return read_yaml(text, override.origin, path)[0]
    except JobFileError as error:
        raise _wrong(error.problems[0].message, path, override) from None


def _replaced(document: object, path: FieldPath, value: object) -> object:
    """Return the document with another value at `path`. Copies what it changes, as YAML's aliases share values."""
    if not path:
        return value
    step, rest = path[0], path[1:]
    inner = _replaced(value_at(document, (step,)), rest, value)
    match document, step:
        case dict() | None, str():
            return {**(document or {}), step: inner}
        case list() | None, int():
            entries = document or []
            return [*entries[:step], inner, *entries[step + 1 :]]
    return document  # of the wrong type, as validation will say


def _without(document: object, path: FieldPath) -> object:
    """Return the document without the field at `path`, which then has its default. An entry of a list has none."""
    if isinstance(path[-1], int):
        return _replaced(document, path, None)
    if not isinstance(parent := value_at(document, path[:-1]), dict):
        return document
    return _replaced(document, path[:-1], {name: value for name, value in parent.items() if name != path[-1]})


def _wrong(message: str, path: FieldPath, override: Override) -> JobFileError:
    return JobFileError(override.origin, [Problem(message, path)])
