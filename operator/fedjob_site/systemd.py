"""The user unit of a site, and the service's messages to systemd."""

from __future__ import annotations

import contextlib
import os
import re
import shlex
import socket
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from fedjob.base.files import atomic_write, make_folder

from .config import Config
from .home import DEFAULT_NAME, Home, find_default_home

START_SECONDS: Final = 600
WATCHDOG_SECONDS: Final = 120
PYTHON_VARIABLES: Final = ("LD_LIBRARY_PATH", "PYTHONPATH")  # needed before the service can read site.yaml
_FROM_SETTINGS: Final = "# From site.yaml:"
_ASSIGNMENT: Final = re.compile(r'^Environment="(\w+)=(.*)"$', re.MULTILINE)
_ANSWER_SECONDS: Final = 60.0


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


def ask(*command: str) -> str | None:
    """Return the output of one of systemd's commands, None if it fails."""
    try:
        done = subprocess.run(command, input=b"", capture_output=True, timeout=_ANSWER_SECONDS, check=True)
    except OSError, subprocess.SubprocessError:
        return None
    return os.fsdecode(done.stdout)


def find_variables(home: Home, config: Config) -> dict[str, str]:
    """Return the variables that the service gets from its unit, from `systemctl edit` and from its settings."""
    if not is_running():
        return dict(config.file.environment)
    shown = ask("systemctl", "--user", "show", "--property=Environment", "--value", name_unit(home)) or ""
    loaded = {name: value for name, _, value in (word.partition("=") for word in shlex.split(shown))}
    written = _parse_assignments(_read_unit(home))
    edited = dict(loaded.items() - written.items())
    return find_inherited(home, config) | edited | config.file.environment


def find_inherited(home: Home, config: Config) -> dict[str, str]:
    """Return the variables that release 0.4 has copied from a shell to the unit, and that the settings do not replace."""
    written = _parse_assignments(_read_unit(home).partition(_FROM_SETTINGS)[0])
    return {name: value for name, value in written.items() if name not in config.file.environment}


def write_unit(home: Home, config: Config) -> bool:
    """Bring the unit's file up to date. Return whether an existing one has changed. Raises OSError."""
    before = _read_unit(home)
    text = describe_unit(home, config.file.environment, find_inherited(home, config))
    if text == before:
        return False
    make_folder(name_unit_file(home).parent)
    atomic_write(name_unit_file(home), text.encode())
    return bool(before)


def describe_unit(home: Home, environment: Mapping[str, str], inherited: Mapping[str, str]) -> str:
    """Return the text of a site's unit. environment: of its settings. inherited: see `find_inherited`."""
    command = (sys.executable, "-P", "-m", "fedjob_site.service", str(home.path))
    for_python = {name: environment[name] for name in PYTHON_VARIABLES if name in environment}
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
        *_list_assignments(inherited),
        *([_FROM_SETTINGS, *_list_assignments(for_python)] if for_python else []),
        "Restart=always",
        "RestartSec=10",
        f"TimeoutStartSec={START_SECONDS}",
        f"WatchdogSec={WATCHDOG_SECONDS}",
        "# Containers outlive a restart of the service, and one that runs out of memory does not stop it.",
        "KillMode=process",  # for supervisors without a scope: those of release 0.4, or if systemd has refused one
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


def _read_unit(home: Home) -> str:
    try:
        return name_unit_file(home).read_text(encoding="utf-8")
    except FileNotFoundError:
        return ""


def _list_assignments(variables: Mapping[str, str]) -> list[str]:
    return [f"Environment={_quote(f'{name}={value}')}" for name, value in variables.items()]


def _parse_assignments(unit: str) -> dict[str, str]:
    return {name: _unescape(value) for name, value in _ASSIGNMENT.findall(unit)}


def _unescape(text: str) -> str:
    return re.sub(r"\\.|%%", lambda found: "\n" if found[0] == "\\n" else found[0][1], text)


def _quote(word: str) -> str:
    escaped = word.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n").replace("%", "%%")
    return f'"{escaped}"'
