"""A job's spec as flat parameters, without what may be a secret.  PURE

More people can read a tracker than a job. Free text, such as variables and arguments, is kept only where it looks like
a hyperparameter; code is identified by a digest.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from ...api import FederatedJob
from .points import JOB

HIDDEN = "(hidden)"
Parameters = dict[str, Any]  # text, numbers and booleans

# Other fields are about the cluster, or say who submitted the job.
_OF_JOB = ("workflow", "trainer", "model", "privacy")
_OF_SITE = ("required", "data", "dataVersion", "examples", "args", "env")
_SECRET_NAME = re.compile(
    r"secret|passw|passphrase|credential|token(?!s|iz)|key(?![a-z])|auth(?!or(?!iz))|bearer|cookie|signature|webhook"
    r"|(?<![a-z])(pass|pwd?|pin|pat|dsn|salt|pepper|creds?|login|user(name)?)(?![a-z])|^-p$",
    re.IGNORECASE,
)
_PLAIN = re.compile(r"[\w./,+\[\]()-]{0,100}")
_RANDOM = re.compile(r"[^\W_]{20}")  # keys and tokens have long runs of letters and digits
_UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}", re.IGNORECASE)


def parameters(job: FederatedJob) -> dict[str, Parameters]:
    """Return the parameters of the job's run and of each site's."""
    spec = job.spec.model_dump(mode="json", by_alias=True, exclude_none=True)
    found = {JOB: {**_flat({key: spec[key] for key in _OF_JOB if key in spec}), "sites": len(spec["sites"])}}
    for site in spec["sites"]:
        found[site["name"]] = _flat({key: site[key] for key in _OF_SITE if key in site})
    return found


def _flat(fields: Mapping[str, Any]) -> Parameters:
    return {path: value for key, member in fields.items() for path, value in _leaves(key, member)}


def _leaves(path: str, value: Any) -> Iterator[tuple[str, Any]]:
    if value in (None, [], {}):
        return
    if path in ("trainer.env", "env"):
        for each in value:  # a reference has no value
            yield f"{path}.{each['name']}", _shown(each["name"], each.get("value", HIDDEN))
    elif path in ("trainer.command", "args"):
        yield path, " ".join(_arguments(value))
    elif path == "trainer.files":
        yield path, "sha256:" + hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()
    elif isinstance(value, dict):
        for key, member in value.items():
            yield from _leaves(f"{path}.{key}", member)
    elif isinstance(value, list) and any(isinstance(member, dict | list) for member in value):
        for index, member in enumerate(value):
            yield from _leaves(f"{path}.{index}", member)
    else:
        shown = [_field(path, member) for member in (value if isinstance(value, list) else [value])]
        yield path, ", ".join(map(str, shown)) if isinstance(value, list) else shown[0]


def _field(path: str, value: Any) -> Any:
    if not path.startswith("workflow.customOptions."):
        return value
    return value if _shown(path, str(value)) != HIDDEN else HIDDEN


def _arguments(words: Sequence[str]) -> Iterator[str]:
    flag = ""
    for word in words:
        name, equals, value = word.partition("=")
        if _SECRET_NAME.search(flag) and not word.startswith("--"):
            yield HIDDEN
        elif equals and _shown("", name) == name:
            yield f"{name}={_shown(name, value)}"
        else:
            yield _shown("", word)
        flag = word if word.startswith("-") and not equals else ""


def _shown(name: str, value: str) -> str:
    plain = _PLAIN.fullmatch(value) and not _RANDOM.search(value) and not _UUID.search(value)
    return value if plain and not _SECRET_NAME.search(name) else HIDDEN
