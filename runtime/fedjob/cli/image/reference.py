"""Names of images.  PURE"""

from __future__ import annotations

import re
from dataclasses import dataclass

from ...errors import ConfigError

_COMPONENT = r"[a-z0-9]+(?:(?:\.|__?|-+)[a-z0-9]+)*"
_HOST = r"localhost(?::\d{1,5})?|[A-Za-z0-9-]+(?:(?:\.[A-Za-z0-9-]+)+(?::\d{1,5})?|:\d{1,5})"
_REFERENCE = re.compile(rf"({_HOST})((?:/{_COMPONENT})+)(?::(\w[\w.-]{{0,127}}))?(@sha256:[0-9a-f]{{64}})?", re.ASCII)


@dataclass(frozen=True)
class Reference:
    """An image to push. repository: with its host."""

    host: str
    repository: str
    tag: str

    def __str__(self) -> str:
        return f"{self.repository}:{self.tag}"


def target(text: str) -> Reference:
    """Parse the name of an image to push. Raises ConfigError."""
    found = _parsed(text, "IMAGE")
    if found[4]:
        raise ConfigError(f"IMAGE: {text} has a digest, which the push determines; remove it")
    return Reference(found[1], found[1] + found[2], found[3] or "latest")


def checked_base(text: str, what: str) -> str:
    """Return the name of a base image. what: its origin, for messages. Raises ConfigError."""
    return _parsed(text, what)[0]


def _parsed(text: str, what: str) -> re.Match[str]:
    """Demand a registry: engines and nodes complete a short name to Docker Hub, where anybody may own it."""
    if not (found := _REFERENCE.fullmatch(text)):
        shown = text.rpartition("@")[2] if "@sha256:" not in text else text  # without a password
        raise ConfigError(
            f"{what}: got {shown}, expected REGISTRY/REPOSITORY[:TAG] in lower case, "
            "e.g. registry.example.com/team/digits:1"
        )
    return found
