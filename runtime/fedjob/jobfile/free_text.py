"""The values in a job that only its own code interprets, and which of them cannot be secrets.  PURE

These are variables, arguments and the options of a Custom workflow. Each has a path, such as `trainer.env.LR`,
`sites.north.args.0` or `workflow.customOptions.db.user`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from fedjob.api import JobSpec

_SECRET_NAME = re.compile(
    r"secret|pass(?!es|age|through)|credential|token(?!s|iz)|key(?![a-z])|auth(?!or(?!iz))|bearer|cookie|signature"
    r"|webhook|(access|security|unlock)[-_]?code|(pwd?|pin(code)?|otp)(?![a-z]|[-_]mem)"
    r"|(?<![a-z])(pat|dsn|salt|pepper|creds?|login|user(name)?)(?![a-z])|^-p$",
    re.IGNORECASE,
)
_BOOLEAN = re.compile("true|false|yes|no|on|off|none", re.IGNORECASE)
_NUMBER = re.compile(r"[-+]?(?P<whole>0|[1-9][0-9]*|(?=\.[0-9]))(\.[0-9]*)?(e[-+]?[0-9]{1,2})?", re.IGNORECASE)
_PIN_DIGITS = 4  # an integer of this length may be a PIN, an ID or a key
_ROUND_DIGITS = 2  # before the trailing zeros of a number such as 1500
_QUANTITY_DIGITS = 10
_QUANTITY_NAME = re.compile(
    r"^(n|num|max|min) |(^| )(seed|random state|steps?|epochs?|iters?|iterations|size|dims?|len|length|width|hidden"
    r"|layers|batch|tokens|samples|examples|rows|features|classes|warmup|interval|every|timeout)( |$)"
)
# Longer options with one dash may hold their value, as in -pWinter2026.
_OPTION = re.compile(r"--[a-z][a-z0-9_.-]{0,63}|-[a-zA-Z]|-lr|--")
_ASSIGNED_NAME = re.compile(r"\+{0,2}[a-z][a-z_]*(\.[a-z][a-z0-9_]*)*")  # as in Hydra's model.lr=0.1


@dataclass(frozen=True)
class FreeValue:
    """A value that may be a secret.

    name: of its variable or option; "" for a positional argument. prefix: the part of an argument up to its "=".
    """

    path: str
    name: str
    value: Any
    prefix: str = ""

    @property
    def has_secret_name(self) -> bool:
        """Whether its name announces a secret."""
        return _SECRET_NAME.search(self.name) is not None

    @property
    def is_harmless(self) -> bool:
        """Whether it is a boolean, or one or several numbers that cannot be a PIN, under a name that announces no secret."""
        text = str(self.value)
        if _BOOLEAN.fullmatch(text):
            return True
        items = text.strip("[]()").split(",")
        return all(_is_plain_number(item.strip(), self.name) for item in items) and not self.has_secret_name


def _is_plain_number(text: str, name: str) -> bool:
    """Return whether a text is a short or round number, a power of two, or a count whose name says so."""
    found = _NUMBER.fullmatch(text)
    if found is None:
        return False
    whole = found["whole"]
    if len(whole) < _PIN_DIGITS or len(whole.rstrip("0")) <= _ROUND_DIGITS:
        return True
    if len(whole) > _QUANTITY_DIGITS:
        return False
    words = " ".join(re.findall("[A-Z]?[a-z]+|[A-Z]+", name)).lower()
    return int(whole).bit_count() == 1 or _QUANTITY_NAME.search(words) is not None


def list_free_values(spec: JobSpec) -> dict[str, FreeValue]:
    """Return the free values of a job by their paths."""
    document = spec.model_dump(mode="json", by_alias=True, exclude_none=True)
    found = [
        *_list_variables("trainer.env", document["trainer"].get("env", ())),
        *_list_arguments("trainer.command", document["trainer"]["command"]),
        *_list_options("workflow.customOptions", "", document["workflow"].get("customOptions", {})),
    ]
    for site in document["sites"]:
        found += _list_variables(f"sites.{site['name']}.env", site.get("env", ()))
        found += _list_arguments(f"sites.{site['name']}.args", site.get("args", ()))
    return {each.path: each for each in found}


def _list_variables(path: str, variables: Sequence[Mapping[str, Any]]) -> Iterator[FreeValue]:
    for variable in variables:
        if "value" in variable:
            yield FreeValue(f"{path}.{variable['name']}", variable["name"], variable["value"])


def _list_arguments(path: str, words: Sequence[str]) -> Iterator[FreeValue]:
    """Yield the words that are not the name of an option."""
    option = ""
    for index, word in enumerate(words):
        name, equals, value = word.partition("=")
        is_secret_value = _SECRET_NAME.search(option) and not word.startswith("--")
        if is_secret_value:
            yield FreeValue(f"{path}.{index}", option, word)
        elif equals and value.strip("=") and (_OPTION.fullmatch(name) or _ASSIGNED_NAME.fullmatch(name)):
            yield FreeValue(f"{path}.{index}", name, value, prefix=f"{name}=")
        elif not _OPTION.fullmatch(word):
            yield FreeValue(f"{path}.{index}", option, word)
        option = word if word.startswith("-") and not equals and not _NUMBER.fullmatch(word) else ""


def _list_options(path: str, name: str, value: Any) -> Iterator[FreeValue]:
    if isinstance(value, dict):
        for key, member in value.items():
            yield from _list_options(f"{path}.{key}", f"{name}.{key}", member)
    elif isinstance(value, list):
        for index, member in enumerate(value):
            yield from _list_options(f"{path}.{index}", name, member)
    else:
        yield FreeValue(path, name, value)


def find_varied(spec: JobSpec, series: Sequence[Mapping[str, FreeValue]]) -> list[str]:
    """Return the paths of the text in a job that another one replaces. series: the free values of each job."""
    own = [each for each in list_free_values(spec).values() if not (each.is_harmless or each.has_secret_name)]
    return [each.path for each in own if any(_is_replaced(each, other) for other in series)]


def _is_replaced(value: FreeValue, others: Mapping[str, FreeValue]) -> bool:
    # An argument that has only moved, or a site that the other job lacks, is not varied.
    return value.path in others and all(other.value != value.value for other in _list_siblings(value, others))


def _list_siblings(value: FreeValue, others: Mapping[str, FreeValue]) -> list[FreeValue]:
    """Return the other job's value at the same path; for an item of a list, all items."""
    parent, _, last = value.path.rpartition(".")
    if not last.isdecimal():
        return [others[value.path]]
    return [other for path, other in others.items() if path.rpartition(".")[0] == parent]
