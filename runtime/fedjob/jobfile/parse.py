"""Parsers for job files in YAML, JSON and TOML: plain values, each with its line number.

YAML is built from parser events instead of PyYAML's loader, for three reasons:
- A job file must mean the same here and on a cluster. Where YAML 1.1 and other parsers disagree (010, 1:30,
  0x10, dates, merge keys), the text is rejected or read as a string.
- Every value keeps its line number.
- Depth, size and aliases are checked before values are built.
"""

import json
import re
import tomllib
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any, NoReturn

import yaml

from fedjob.base.text.sanitize import one_line
from fedjob.jobfile import syntax_hints
from fedjob.jobfile.codes import find_parsed_codes, is_code
from fedjob.jobfile.empty_fields import value_at
from fedjob.jobfile.errors import JobFileError, Problem, Spot, shown
from fedjob.jobfile.quoting import advise_quotes
from fedjob.jobfile.schema import FieldPath, Schema, allowed, find, type_of
from fedjob.jobfile.toml_lines import toml_spots

MAX_FILE_BYTES = 1_048_576  # with aliases expanded
MAX_DEPTH = 32  # the deepest field is at level 7
MAX_DOTS = 256  # per key of a TOML file; generous, because dots inside strings count too
MAX_VALUES = 100_000  # 256 sites with 64 variables each take 66,000
MAX_DOCUMENTS = 256

Spots = dict[FieldPath, Spot]

_LOADER: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_STANDARD_TAGS = {f"tag:yaml.org,2002:{name}" for name in ("str", "map", "seq")} | {None, "!"}
_NULL = {"", "~", "null", "Null", "NULL"}
_TRUE = {"true", "True", "TRUE", "yes", "Yes", "YES", "on", "On", "ON"}
_FALSE = {"false", "False", "FALSE", "no", "No", "NO", "off", "Off", "OFF"}
_INT = re.compile(r"[-+]?(0|[1-9][0-9]*)")
# PyYAML reads 1e-3, without a decimal point, as a string; a cluster reads it as a number.
FLOAT = re.compile(
    r"[-+]?([0-9]+\.[0-9]*|\.[0-9]+|[0-9]+(?=[eE]))([eE][-+]?[0-9]+)?|[-+]?\.(inf|Inf|INF)|\.(nan|NaN|NAN)"
)
AMBIGUOUS = re.compile(r"[-+]?([0-9][0-9_]*|0[xX][0-9a-fA-F_]+|0o[0-7_]+|0[bB][01_]+|[0-9]+(:[0-9]+)+)")
_MARKER = re.compile(r"^(?=---(?:\s|$))", re.MULTILINE)
_TOML_INTEGER = re.compile(r"(?<![\w.\"'+-])[-+]?[0-9]\w{0,128}(?![\w.\"'])")


def read_yaml(text: str, source: str, path: FieldPath = ()) -> tuple[object, Spots]:
    """Return the only document in `text` and the position of each value. Raises JobFileError.

    path: of the document within a job, if it is only a part.
    """
    reader = _YamlReader(text, source)
    try:
        return reader.document(path), reader.spots
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark or error.context_mark
        if mark and "maximum nesting depth" in (error.problem or ""):  # libyaml reads ahead, and has its own limit
            raise JobFileError(source, [_too_deep(mark.line + 1)]) from None
        what = ", ".join(part for part in (error.context, error.problem) if part)
        if mark and _character(text, mark) == "\t":
            what = "found a tab; use spaces for indentation and before a value"
        line, column = (mark.line + 1, mark.column + 1) if mark else (None, None)
        if mark and (cause := syntax_hints.false_space_before(text, mark.line + 1)):
            what, line, column = cause
        raise JobFileError(source, [Problem(f"invalid YAML: {one_line(what)}", (), line, column)]) from None
    except yaml.YAMLError as error:  # an invalid character
        what = str(error).splitlines()[0] if str(error) else "invalid character"
        raise JobFileError(source, [Problem(f"invalid YAML: {one_line(what)}")]) from None


def split_documents(text: str, source: str) -> Iterator[str]:
    """Yield each document of a YAML file, after empty lines that keep the numbers of its own. Raises JobFileError."""
    parts = _MARKER.split(text)
    if len(parts) > MAX_DOCUMENTS:
        raise JobFileError(source, [Problem(f"more than {MAX_DOCUMENTS} documents")])
    lines = 0
    for part in parts:
        yield "\n" * lines + part
        lines += part.count("\n")


def _character(text: str, mark: Any) -> str:
    lines = text.splitlines()
    return lines[mark.line][mark.column : mark.column + 1] if mark.line < len(lines) else ""


def read_json(text: str, source: str) -> tuple[object, Spots]:
    """Return the document in `text` and the position of each value, where known. Raises JobFileError."""
    twice: list[str] = []

    def mapping(pairs: list[tuple[str, object]]) -> dict[str, object]:
        values = dict(pairs)
        if len(values) < len(pairs):
            twice.extend(name for name, times in Counter(name for name, _ in pairs).items() if times > 1)
        return values

    try:
        document = json.loads(text, object_pairs_hook=mapping)
    except json.JSONDecodeError as error:
        what = syntax_hints.in_json(text, error.pos) or error.msg
        raise JobFileError(source, [Problem(f"invalid JSON: {what}", (), error.lineno, error.colno)]) from None
    except RecursionError:
        raise JobFileError(source, [_too_deep()]) from None
    except ValueError:  # an integer of thousands of digits
        raise JobFileError(source, [Problem("number with thousands of digits")]) from None
    _check_size(document, source)
    try:
        # JSON is nearly a subset of YAML, which gives the lines and the path of a duplicate field.
        _, spots = read_yaml(text, source)
    except JobFileError as error:
        if twice:
            raise error if error.problems[0].path else _given_twice(source, sorted(twice)[0]) from None
        spots = {}
    if twice:
        raise _given_twice(source, sorted(twice)[0])
    _respell_codes(document, lambda: json.loads(text, parse_float=str, parse_int=str))
    return document, spots


def read_toml(text: str, source: str) -> tuple[object, Spots]:
    """Return the document in `text` and the lines of its tables and keys. Raises JobFileError."""
    _check_names(text, source)
    try:
        document = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        message, line, column = str(error), None, None
        if place := re.search(r" \(at line (\d+), column (\d+)\)$", message):
            message, line, column = message[: place.start()], int(place[1]), int(place[2])
            message = syntax_hints.false_space(text.split("\n")[line - 1][column - 1 : column]) or message
        raise JobFileError(source, [Problem(f"invalid TOML: {one_line(message)}", (), line, column)]) from None
    except RecursionError:
        raise JobFileError(source, [_too_deep()]) from None
    except ValueError as error:  # an impossible date, an integer of thousands of digits
        raise JobFileError(source, [Problem(f"invalid TOML: {one_line(str(error))}")]) from None
    _check_size(document, source)
    _respell_codes(document, lambda: tomllib.loads(text, parse_float=str))
    _check_integer_codes(document, text, source)
    return document, toml_spots(text)


def _respell_codes(document: object, read_spellings: Callable[[], object]) -> None:
    """Give codes their text back. read_spellings: parses the document again, with numbers as text."""
    paths = list(find_parsed_codes(document))
    if not paths:
        return
    spellings = read_spellings()
    for path in paths:
        value_at(document, path[:-1])[path[-1]] = value_at(spellings, path)


def _check_integer_codes(document: object, text: str, source: str) -> None:
    """Reject codes such as 18_25 and +1 in TOML, whose parser cannot keep the spelling of an integer."""
    paths = {str(value_at(document, path)): path for path in find_parsed_codes(document)}
    for spelling in _TOML_INTEGER.findall(text):
        try:
            parsed = str(int(spelling, 0))
        except ValueError:
            continue
        if parsed in paths and parsed != spelling:
            message = f"TOML reads {spelling} as {parsed}; put this code in quotes"
            raise JobFileError(source, [Problem(message, paths[parsed])])


def _check_names(text: str, source: str) -> None:
    """Reject keys with too many parts before parsing, because tomllib takes quadratic time for them."""
    for number, line in enumerate(text.split("\n"), 1):
        if any(part.count(".") > MAX_DOTS for part in line.split("=")):
            raise JobFileError(source, [_too_deep(number)])


READERS: dict[str, Callable[[str, str], tuple[object, Spots]]] = {
    ".yaml": read_yaml,
    ".yml": read_yaml,
    ".json": read_json,
    ".toml": read_toml,
}


def _given_twice(source: str, name: str) -> JobFileError:
    return JobFileError(source, [Problem(f"duplicate field {shown(name)}")])


def _too_deep(line: int | None = None) -> Problem:
    return Problem(f"nested more than {MAX_DEPTH} levels deep", (), line)


def _too_many(line: int | None = None) -> Problem:
    return Problem(f"more than {MAX_VALUES} values, with aliases expanded", (), line)


def _check_size(document: object, source: str) -> None:
    """Reject a document that is too deep or too large, without recursion."""
    level, depth, seen = [document], 0, 0
    while level:
        depth, seen = depth + 1, seen + len(level)
        if depth > MAX_DEPTH:
            raise JobFileError(source, [_too_deep()])
        if seen > MAX_VALUES:
            raise JobFileError(source, [_too_many()])
        level = [child for value in level for child in _children(value)]


def _children(value: object) -> Iterator[object]:
    if isinstance(value, dict):
        yield from value.values()
    elif isinstance(value, list):
        yield from value


def _instead_of(text: str, node: Schema | None) -> str:
    """Return what to write instead of an ambiguous number; quotes only if the field accepts the text."""
    if node is not None and type_of(node) == "string":
        return advise_quotes(node, None, text) or allowed(node)
    return "a plain decimal number, or text in quotes"


class _YamlReader:
    """Builds the values of one YAML document from parser events."""

    def __init__(self, text: str, source: str) -> None:
        self.spots: Spots = {}
        self._source = source
        self._events: Iterator[Any] = iter(yaml.parse(text, Loader=_LOADER))
        self._anchors: dict[str, tuple[object, int, int]] = {}  # the value, its number of values and bytes of text
        self._values = 0
        self._bytes = 0  # of the names and scalars so far, with aliases expanded
        self._room = MAX_FILE_BYTES - len(text.encode(errors="replace"))  # for the text that aliases repeat

    def document(self, path: FieldPath) -> object:
        """Return the value of the document, None for an empty text."""
        next(self._events)  # stream start
        if isinstance(next(self._events), yaml.StreamEndEvent):
            return None
        value = self._value(next(self._events), path, 1, None)
        next(self._events)  # document end
        after = next(self._events)
        if not isinstance(after, yaml.StreamEndEvent):
            self._fail("found a second document, expected only one job", (), after)
        return value

    def _value(self, event: Any, path: FieldPath, depth: int, key: Any) -> object:
        """Return the value that starts with `event`. key: the event of its key in a mapping, which gives its line."""
        text = event.value if isinstance(event, yaml.ScalarEvent) and event.implicit[0] else None
        self.spots[path] = Spot((key or event).start_mark.line + 1, text)
        values, size = self._values, self._bytes
        self._count(1, event)
        if isinstance(event, yaml.AliasEvent):
            return self._alias(event, path)
        if event.tag not in _STANDARD_TAGS:
            self._fail(f"tag {shown(event.tag)} is not supported", path, event)
        if depth > MAX_DEPTH:
            raise JobFileError(self._source, [_too_deep(event.start_mark.line + 1)])
        value: object
        match event:
            case yaml.ScalarEvent():
                value = self._scalar(event, path)
            case yaml.SequenceStartEvent():
                value = self._sequence(path, depth)
            case _:
                value = self._mapping(path, depth)
        if event.anchor is not None:
            self._anchors[event.anchor] = (value, self._values - values, self._bytes - size)
        return value

    def _count(self, values: int, event: Any) -> None:
        self._values += values
        if self._values > MAX_VALUES:
            raise JobFileError(self._source, [_too_many(event.start_mark.line + 1)])

    def _alias(self, event: Any, path: FieldPath) -> object:
        if event.anchor not in self._anchors:
            self._fail(f"alias *{event.anchor} refers to no complete value above it", path, event)
        value, values, size = self._anchors[event.anchor]
        self._count(values, event)
        self._bytes, self._room = self._bytes + size, self._room - size
        if self._room < 0:
            why = f"larger than {MAX_FILE_BYTES} bytes, with aliases expanded; put long text into one file or variable"
            self._fail(why, path, event)
        if any(find_parsed_codes(value, path)):
            self._fail(
                f"alias *{event.anchor} has numbers or booleans of another field; write out the codes", path, event
            )
        return value

    def _sequence(self, path: FieldPath, depth: int) -> list[object]:
        values: list[object] = []
        while not isinstance(event := next(self._events), yaml.SequenceEndEvent):
            values.append(self._value(event, (*path, len(values)), depth + 1, None))
        return values

    def _mapping(self, path: FieldPath, depth: int) -> dict[str, object]:
        values: dict[str, object] = {}
        while not isinstance(key := next(self._events), yaml.MappingEndEvent):
            name = self._name(key, path)
            if name in values:
                first = self.spots[*path, name].line
                self._fail(f"duplicate field, first on line {first}", (*path, name), key)
            values[name] = self._value(next(self._events), (*path, name), depth + 1, key)
        return values

    def _name(self, event: Any, path: FieldPath) -> str:
        if not isinstance(event, yaml.ScalarEvent) or event.tag not in _STANDARD_TAGS:
            self._fail("found a field name that is not a string", path, event)
        if event.implicit[0] and event.value == "<<":
            self._fail("merge key << is not supported; write out every field", path, event)
        if event.implicit[0] and (cause := syntax_hints.false_space_before(event.value, 1)):
            self._fail(cause[0], path, event)
        name = self._scalar(event, path)
        if not isinstance(name, str):
            self._fail(f"field name {one_line(event.value) or 'null'} is not a string; put it in quotes", path, event)
        return name

    def _scalar(self, event: Any, path: FieldPath) -> object:
        text: str = event.value
        self._bytes += len(text.encode(errors="replace"))
        if not event.implicit[0]:
            return text
        if text in _NULL:
            return None
        is_boolean = text in _TRUE or text in _FALSE
        needs_quotes = is_boolean or FLOAT.fullmatch(text) or AMBIGUOUS.fullmatch(text)
        if not needs_quotes or is_code(path):
            return text
        if is_boolean:
            return text in _TRUE
        if _INT.fullmatch(text) and len(text) <= 1000:
            return int(text)
        if FLOAT.fullmatch(text):
            return float(text.lower().replace(".inf", "inf").replace(".nan", "nan"))
        return self._fail(f"got {shown(text)[1:-1]}, expected {_instead_of(text, find(path))}", path, event)

    def _fail(self, message: str, path: FieldPath, event: Any) -> NoReturn:
        raise JobFileError(self._source, [Problem(message, path, event.start_mark.line + 1)])
