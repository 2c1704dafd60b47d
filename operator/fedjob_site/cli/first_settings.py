"""The site.yaml that `join --data` writes: one image, and a person approves every job."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from pydantic import ValidationError

from fedjob.api.v1alpha1.policy import DEFAULT_WORKFLOWS
from fedjob.errors import ConfigError
from fedjob.jobfile.load import dumped
from fedjob.trust.policy.allow_list import repository_of

from ..config import DataFolder

_WORKFLOWS: Final = (*DEFAULT_WORKFLOWS, "Statistics", "Regression", "Alone")  # no site gets another's own model
_EXPECTED: Final = {
    "name": 'a NAME of up to 63 lower-case letters, digits and "-"',
    "path": 'a DIR without any of , : " % \\',
}


def describe(datasets: Sequence[str], image: str) -> str:
    """Return the text of the settings. datasets: each as NAME=DIR. Raises ConfigError."""
    data = [_parse_dataset(given) for given in datasets]
    names = [entry["name"] for entry in data]
    if repeated := [name for name in names if names.count(name) > 1]:
        raise ConfigError(f"--data: {repeated[0]} is given twice; give each directory its own name")
    rule = {
        "name": "reviewed",
        "images": [{"repository": repository_of(image)}],
        "workflows": list(_WORKFLOWS),
        "inlineCode": "Allow",
        "anyEnv": True,
        "approval": "Manual",
        "data": names,
    }
    return dumped({"engine": "Podman", "data": data, "policy": {"rules": [rule]}})


def _parse_dataset(given: str) -> dict[str, str]:
    name, _, folder = given.partition("=")
    if not folder:
        raise ConfigError(f"--data: got {given!r}, expected NAME=DIR, such as cohort=/srv/cohort")
    expanded = os.path.expanduser(folder)  # noqa: PTH111 - Path raises an error for an unknown user
    entry = {"name": name, "path": str(Path(expanded).absolute())}
    try:
        DataFolder.model_validate(entry)
    except ValidationError as e:
        field = str(e.errors()[0]["loc"][0])
        raise ConfigError(f"--data: got {entry[field]!r}, expected {_EXPECTED[field]}") from None
    return entry
