"""Targets of an export, as the command line names them.  PURE"""

from __future__ import annotations

import re
from dataclasses import dataclass

from ...base.text.sanitize import cut
from ...errors import ConfigError

# Names and tags: OCI distribution specification 1.1, "Pulling manifests".
_COMPONENT = r"[a-z0-9]+(?:(?:\.|__?|-+)[a-z0-9]+)*"
_HOST = r"(?:[A-Za-z0-9-]+(?:\.[A-Za-z0-9-]+)*|\[[0-9a-f:]+\])(?::\d{1,5})?"
_OCI = re.compile(rf"oci://({_HOST})/({_COMPONENT}(?:/{_COMPONENT})*):(\w[\w.-]{{0,127}})", re.ASCII)
_MLFLOW = re.compile(r"mlflow:(\w[\w .-]{0,255})")
_S3 = re.compile(r"s3://([A-Za-z0-9][\w.-]{1,253}[A-Za-z0-9])(?:/(.*))?", re.ASCII | re.DOTALL)
_PREFIX_BYTES = 768  # of the 1,024 of a key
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
class S3Target:
    """A prefix in a bucket of S3. prefix: without a slash at either end; "" for the whole bucket."""

    bucket: str
    prefix: str

    @property
    def url(self) -> str:
        """The target as users write it."""
        return f"s3://{self.bucket}/{self.prefix}".removesuffix("/")

    def key(self, name: str) -> str:
        """Return the key of a file of the export."""
        return f"{self.prefix}/{name}" if self.prefix else name


@dataclass(frozen=True)
class DirectoryTarget:
    """A directory on this machine."""

    path: str


Target = OciTarget | MlflowTarget | S3Target | DirectoryTarget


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
    if found := _S3.fullmatch(text):
        return S3Target(found[1], _check_prefix((found[2] or "").removesuffix("/")))
    if "@" in text:  # not repeated, as it may contain a password
        raise ConfigError('the target contains "@", expected no digest, alias or credentials in it; see --help')
    raise ConfigError(
        f"{text}: expected oci://HOST/REPOSITORY:TAG with a repository in lower case, s3://BUCKET/PREFIX, "
        'mlflow:NAME with letters, digits, ".", "_" and "-", or a directory that starts with "./" or "/"'
    )


def _check_prefix(prefix: str) -> str:
    is_plain = not {"", ".", ".."} & set(prefix.split("/")) and prefix.isprintable()
    if prefix and not (is_plain and len(prefix.encode()) <= _PREFIX_BYTES):
        raise ConfigError(
            f"the prefix {cut(prefix, 100)!r} is invalid, expected at most {_PREFIX_BYTES} bytes of printable text "
            'without "//", "." or ".." as a part'
        )
    return prefix


def _is_docker_hub(host: str) -> bool:
    return host.lower().removesuffix(":443") in _DOCKER_HUB
