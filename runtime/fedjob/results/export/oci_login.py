"""Credentials for an OCI registry, from where `docker login` and compatible tools keep them."""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import product
from pathlib import Path

import docker.auth
import docker.errors

from ...errors import ConfigError


@dataclass(frozen=True)
class Login:
    """A user name with a password, or an OAuth refresh token."""

    username: str
    password: str = field(repr=False)
    identity_token: str = field(repr=False)


def find_login(names: Sequence[str]) -> Login | None:
    """Return the first login under a name of a registry. Raises ConfigError for a damaged file or a failing helper."""
    for path, host in product(_files(), names):
        try:
            entry = docker.auth.load_config(str(path)).resolve_authconfig(host) if path.is_file() else None
        except (docker.errors.DockerException, OSError, RuntimeError, ValueError) as e:
            raise ConfigError(f"{path}: cannot read the login for {host}: {e}") from e
        if entry:
            found = {key.lower(): value for key, value in entry.items()}  # credential helpers capitalize
            return Login(found.get("username", ""), found.get("password", ""), found.get("identitytoken", ""))
    return None


def _files() -> list[Path]:
    if named := os.environ.get("REGISTRY_AUTH_FILE"):
        return [Path(named)]
    of_docker = Path(os.environ.get("DOCKER_CONFIG") or Path.home() / ".docker", "config.json")
    of_podman = Path(os.environ.get("XDG_RUNTIME_DIR") or Path.home() / ".config", "containers", "auth.json")
    return [of_docker, of_podman]
