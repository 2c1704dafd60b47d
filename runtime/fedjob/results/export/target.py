"""Targets of an export, as the command line names them.  PURE"""

from __future__ import annotations

import re
from dataclasses import dataclass

from ...errors import ConfigError

# Names and tags: OCI distribution specification 1.1, "Pulling manifests".
_COMPONENT = r"[a-z0-9]+(?:(?:\.|__?|-+)[a-z0-9]+)*"
_HOST = r"(?:[A-Za-z0-9-]+(?:\.[A-Za-z0-9-]+)*|\[[0-9a-f:]+\])(?::\d{1,5})?"
_OCI = re.compile(rf"oci://({_HOST})/({_COMPONENT}(?:/{_COMPONENT})*):(\w[\w.-]{{0,127}})", re.ASCII)
_MLFLOW = re.compile(r"mlflow:(\w[\w .-]{0,255})")
# The names of Docker Hub. `docker login` uses the first, and the second serves the API.
_DOCKER_HUB = ("docker.io", "registry-1.docker.io", "index.docker.io", "registry.hub.docker.com")


@dataclass(frozen=True)
class OciTarget:
    """A tag in an OCI registry. host: with its port, if any."""

    host: str
    repository: str
    tag: str

    @property
    def address(self) -> str:
        """The host that serves the registry's API."""
        return _DOCKER_HUB[1] if _is_docker_hub(self.host) else self.host

    @property
    def login_names(self) -> tuple[str, ...]:
        """The names under which a login may be stored, the usual one first."""
        return tuple(dict.fromkeys((*_DOCKER_HUB, self.host))) if _is_docker_hub(self.host) else (self.host,)


@dataclass(frozen=True)
class MlflowTarget:
    """A registered model of MLflow."""

    name: str


@dataclass(frozen=True)
class DirectoryTarget:
    """A directory on this machine."""

    path: str


Target = OciTarget | MlflowTarget | DirectoryTarget


def parse_target(text: str) -> Target:
    """Return the target that `text` names. Raises ConfigError."""
    if text.partition("/")[0] in (".", "..") or text.startswith("/"):  # other paths look like mistyped references
        return DirectoryTarget(text)
    if found := _OCI.fullmatch(text):
        host, repository, tag = found.groups()
        official = _is_docker_hub(host) and "/" not in repository
        return OciTarget(host, f"library/{repository}" if official else repository, tag)
    if found := _MLFLOW.fullmatch(text):
        return MlflowTarget(found[1])
    if "@" in text:  # not repeated, as it may contain a password
        raise ConfigError('the target contains "@", expected no digest, alias or credentials in it; see --help')
    raise ConfigError(
        f"{text}: expected oci://HOST/REPOSITORY:TAG with a repository in lower case, "
        'mlflow:NAME with letters, digits, ".", "_" and "-", or a directory that starts with "./" or "/"'
    )


def _is_docker_hub(host: str) -> bool:
    return host.lower().removesuffix(":443") in _DOCKER_HUB
