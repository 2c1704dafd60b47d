"""Names of images."""

from __future__ import annotations

import re

from fedjob.base.text.sanitize import one_line
from fedjob.trust.policy.allow_list import repository_of
from fedjob_operator.controllers.sitejob.mirrors import in_full

from .engine import EngineError

PULL_SECONDS = 4 * 3600.0
_COMPONENT = r"[a-z0-9]+(?:(?:\.|__?|-+)[a-z0-9]+)*"
_REFERENCE = re.compile(
    rf"[a-z0-9][a-z0-9.-]*(:\d{{1,5}})?(/{_COMPONENT})+(?P<tag>:\w[\w.-]{{0,127}})?(?P<digest>@sha256:[0-9a-f]{{64}})?",
    re.ASCII,
)


def qualify(name: str) -> str:
    """Return a name with its registry, and with either a digest or a tag. Raises EngineError if it is invalid.

    Engines would otherwise read a name such as dir:/home as a path, or look a short name up in other registries than
    the policy assumes.
    """
    repository = repository_of(name)
    full_repository = in_full(repository)
    found = _REFERENCE.fullmatch(full_repository + name.removeprefix(repository))
    if found is None:
        raise EngineError(f"{one_line(name, 200)}: invalid reference format")
    return full_repository + (found["digest"] or found["tag"] or ":latest")


def is_moving(qualified: str) -> bool:
    """Return whether to pull an image before each run, as Kubernetes does."""
    return qualified.endswith(":latest")


def pin(name: str, digest: str) -> str:
    """Return a name with a digest instead of its tag."""
    return f"{repository_of(name)}@{digest}"


def name_by_digest(name: str, digest: str) -> str:
    """Return a name whose tag spells a digest. Such a tag proves nothing, so no lookup may rely on it."""
    return f"{repository_of(name)}:{digest.replace(':', '-')}"
