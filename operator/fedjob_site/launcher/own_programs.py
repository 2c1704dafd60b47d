"""Containers with fedjob's own code, which has no image on a machine, as plain processes.  PURE"""

from __future__ import annotations

import sys
from collections.abc import Mapping
from typing import Final

from fedjob_operator import names
from fedjob_operator.controllers.audit import archive_job

from ..engines.engine import Bind, Invocation
from .pod_spec import Container

OWN_ROLES: Final = (archive_job.ROLE, names.QUERY, names.ERASER)
"""The roles of the pods that have no other container."""


def describe_process(
    container: Container, binds: list[Bind], *options: str, secrets: Mapping[str, str] | None = None
) -> Invocation:
    """Return a container's Python command with the machine's paths, and with further options and variables."""

    def translate(word: str) -> str:
        bind = next((bind for bind in binds if f"{word}/".startswith(f"{bind.target}/")), None)
        return word if bind is None else f"{bind.source}{word.removeprefix(bind.target)}"

    _, *arguments = container.command
    variables = {"OPENBLAS_NUM_THREADS": "1", **(secrets or {})}  # a login node limits an account's threads
    return Invocation((sys.executable, "-P", *map(translate, arguments), *options), variables)
