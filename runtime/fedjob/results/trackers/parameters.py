"""A job's spec as flat parameters, without what may be a secret.  PURE

More people can read a tracker than a job. Of variables, arguments and custom options it gets only short numbers,
booleans and what the job lists in `trackedParameters`. Code is identified by a digest.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from ...api import FederatedJob, JobSpec
from ...api.globs import fits_name
from ...jobfile.free_text import FreeValue, list_free_values
from .points import JOB

HIDDEN = "(hidden)"
Parameters = dict[str, Any]  # text, numbers and booleans

# Other fields are about the cluster, or say who submitted the job.
_OF_JOB = ("workflow", "trainer", "model", "privacy")
_OF_SITE = ("required", "data", "dataVersion", "examples", "args", "env")
_PROGRAM = re.compile(r"python[0-9.]*|torchrun|accelerate|Rscript|julia|bash|sh|fedjob|[\w/-]{1,60}\.(py|R|jl|sh)")
_QUOTED = re.compile(r"""['"].*['"]""", re.DOTALL)
_NUMERIC_ARGUMENT = re.compile(r"((?P<name>\w+)\s*=\s*)?(?<![\w.])(?P<value>[0-9][\w.]*([-+][0-9]+)?)")


def parameters(job: FederatedJob) -> dict[str, Parameters]:
    """Return the parameters of the job's run and of each site's."""
    spec = job.spec.model_dump(mode="json", by_alias=True, exclude_none=True)
    hidden = _find_hidden(job.spec)
    of_job = _flat("", {key: spec[key] for key in _OF_JOB if key in spec}, hidden)
    found = {JOB: {**of_job, "sites": len(spec["sites"])}}
    for site in spec["sites"]:
        found[site["name"]] = _flat(
            f"sites.{site['name']}.", {key: site[key] for key in _OF_SITE if key in site}, hidden
        )
    return found


def _find_hidden(spec: JobSpec) -> dict[str, str]:
    """Return the text that stands in for each value that a tracker does not get, by its path."""
    listed = spec.tracked_parameters or ()
    values = list_free_values(spec).values()
    hidden = {each.path: each.prefix + HIDDEN for each in values if not _is_shown(each, listed)}
    initial = spec.model.initial
    if initial and initial.object and "model.initial.object" not in listed:
        hidden["model.initial.object"] = _hide_arguments(initial.object)
    return hidden


def _hide_arguments(call: str) -> str:
    """Return a call, such as `net:Net(3, url='…')`, without its text and without numbers that may be secrets."""

    def hide(found: re.Match[str]) -> str:
        value = FreeValue("", found["name"] or "", found["value"])
        return found[0] if value.is_harmless else found[0].removesuffix(value.value) + HIDDEN

    return _NUMERIC_ARGUMENT.sub(hide, _QUOTED.sub(HIDDEN, call))


def _is_shown(value: FreeValue, listed: Sequence[str]) -> bool:
    if value.is_harmless or value.path in listed or value.name in listed:
        return True
    if value.has_secret_name:  # a pattern is not enough to publish it
        return False
    is_program = value.path.startswith("trainer.command.") and _PROGRAM.fullmatch(value.prefix + str(value.value))
    return bool(is_program) or any(_is_within(value.path, pattern) for pattern in listed)


def _is_within(path: str, pattern: str) -> bool:
    return fits_name(pattern, path) or fits_name(f"{pattern}.*", path)


def _flat(prefix: str, fields: Mapping[str, Any], hidden: Mapping[str, str]) -> Parameters:
    leaves = (leaf for key, member in fields.items() for leaf in _leaves(prefix + key, member, hidden))
    return {path.removeprefix(prefix): value for path, value in leaves}


def _leaves(path: str, value: Any, hidden: Mapping[str, str]) -> Iterator[tuple[str, Any]]:
    if value in (None, [], {}):
        return
    is_of_site = path.startswith("sites.")
    if path == "trainer.env" or (is_of_site and path.endswith(".env")):
        for each in value:  # a reference has no value
            variable = f"{path}.{each['name']}"
            yield variable, hidden.get(variable, each.get("value", HIDDEN))
    elif path == "trainer.files":
        yield path, "sha256:" + hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()
    elif isinstance(value, dict):
        for key, member in value.items():
            yield from _leaves(f"{path}.{key}", member, hidden)
    elif isinstance(value, list) and any(isinstance(member, dict | list) for member in value):
        for index, member in enumerate(value):
            yield from _leaves(f"{path}.{index}", member, hidden)
    elif isinstance(value, list):
        separator = " " if is_of_site or path == "trainer.command" else ", "
        yield path, separator.join(str(hidden.get(f"{path}.{index}", member)) for index, member in enumerate(value))
    else:
        yield path, hidden.get(path, value)
