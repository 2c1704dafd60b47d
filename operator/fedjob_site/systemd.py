"""The user unit of a site, and the service's messages to systemd."""

from __future__ import annotations

import contextlib
import os
import re
import socket
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from .home import DEFAULT_NAME, Home, find_default_home

WATCHDOG_SECONDS: Final = 120
# What engines and Slurm take from the shell in which `join` has tried them. A unit starts with almost nothing.
_KEPT_VARIABLES: Final = re.compile(
    r"PATH|LD_LIBRARY_PATH|PYTHONPATH|SLURM_CONF\w*|DOCKER_(HOST|CONTEXT|CONFIG)|CONTAINERS_\w+|REGISTRY_AUTH_FILE"
    r"|APPTAINER_(DOCKER_\w+|AUTH_FILE|CONFIGDIR)|XDG_(CONFIG|DATA)_HOME|SSL_CERT_(FILE|DIR)|(?i:(https?|no)_proxy)"
)


def is_running() -> bool:
    """Return whether this machine was booted with systemd."""
    return Path("/run/systemd/system").is_dir()


def name_unit(home: Home) -> str:
    """Return the name of a site's unit, without `.service`."""
    if home.path == find_default_home():
        return DEFAULT_NAME
    return f"{DEFAULT_NAME}-{re.sub('[^A-Za-z0-9_.-]', '_', home.path.name)}"


def name_unit_file(home: Home) -> Path:
    """Return the file of a site's unit."""
    configuration = Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config")
    return configuration / "systemd" / "user" / f"{name_unit(home)}.service"


def describe_unit(home: Home, environment: Mapping[str, str]) -> str:
    """Return the text of a site's unit. environment: that of `join`."""
    command = (sys.executable, "-P", "-m", "fedjob_site.service", str(home.path))
    kept = [f"{name}={value}" for name, value in sorted(environment.items()) if _KEPT_VARIABLES.fullmatch(name)]
    lines = [
        "# Written by `fedjob-site join` and `fedjob-site apply`. For your own settings, use `systemctl --user edit`.",
        "[Unit]",
        "Description=fedjob site",
        "# Login nodes share a home folder, and only one may run the site.",
        f"ConditionHost={socket.gethostname()}",
        "StartLimitIntervalSec=0",
        "",
        "[Service]",
        "Type=notify",
        f"ExecStart={' '.join(_quote(word).replace('$', '$$') for word in command)}",
        *(f"Environment={_quote(each)}" for each in kept),
        "Restart=always",
        "RestartSec=10",
        "TimeoutStartSec=600",
        f"WatchdogSec={WATCHDOG_SECONDS}",
        "# Containers outlive a restart of the service, and one that runs out of memory does not stop it.",
        "KillMode=process",
        "OOMPolicy=continue",
        "Delegate=yes",
        "",
        "[Install]",
        "WantedBy=default.target",
    ]
    return "".join(f"{line}\n" for line in lines)


def notify(*lines: str) -> None:
    """Tell systemd of the service's state, if it has started the service."""
    address = os.environ.get("NOTIFY_SOCKET")
    if address:
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as connection:
            connection.sendto("\n".join(lines).encode(), socket.MSG_DONTWAIT, re.sub("^@", "\0", address))


def _quote(word: str) -> str:
    escaped = word.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n").replace("%", "%%")
    return f'"{escaped}"'
