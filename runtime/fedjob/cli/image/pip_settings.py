"""This machine's settings for package indexes. The build gets them as secrets, which no layer keeps."""

from __future__ import annotations

import configparser
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from ...errors import ConfigError
from .text_files import decoded

SECRETS = ("variables", "cert", "client-cert", "netrc")
_OF_PIP = ("index-url", "extra-index-url", "trusted-host", "proxy", "timeout", "default-timeout", "retries")
_PROXIES = ("http_proxy", "https_proxy", "no_proxy")


def secrets(environment: Mapping[str, str], lines: Iterable[str]) -> dict[str, bytes]:
    """Return the content of each of SECRETS. lines: of requirement files, which may name variables as ${NAME}."""
    home = Path(environment.get("HOME", "/"))
    settings = _merge_settings(environment, home)
    variables = _build_pip_variables(environment, settings) | _look_up_named_variables(environment, lines)
    return {
        "variables": json.dumps(variables).encode(),
        "cert": _read_if_present(settings["cert"]),
        "client-cert": _read_if_present(settings.get("client-cert", "")),
        "netrc": _read_if_present(environment.get("NETRC") or str(home / ".netrc")),
    }


def _merge_settings(environment: Mapping[str, str], home: Path) -> dict[str, str]:
    """Return pip's settings. Its variables override its files, which override the variables of other tools."""
    settings = {
        "index-url": environment.get("UV_DEFAULT_INDEX") or environment.get("UV_INDEX_URL", ""),
        "cert": environment.get("REQUESTS_CA_BUNDLE") or environment.get("SSL_CERT_FILE", ""),
    }
    settings.update(_configured(environment, home))
    for name, value in environment.items():
        if name.startswith("PIP_"):
            setting = name.removeprefix("PIP_").lower().replace("_", "-")
            settings[setting] = value
    return settings


def _build_pip_variables(environment: Mapping[str, str], settings: Mapping[str, str]) -> dict[str, str]:
    """Return the variables with which pip reaches the same indexes and proxies inside the build."""
    variables = {f"PIP_{name.upper().replace('-', '_')}": settings[name] for name in _OF_PIP if settings.get(name)}
    variables |= {name: value for name, value in environment.items() if name.lower() in _PROXIES}
    # The build cannot see the folders of this machine.
    remote_links = [link for link in settings.get("find-links", "").split() if link.startswith("http")]
    if remote_links:
        variables["PIP_FIND_LINKS"] = " ".join(remote_links)
    return variables


def _look_up_named_variables(environment: Mapping[str, str], lines: Iterable[str]) -> dict[str, str]:
    """Return the variables that the lines name as ${NAME}. Raises ConfigError for one that is not set."""
    variables = {}
    for line in lines:
        for name in re.findall(r"\$\{([A-Z0-9_]+)\}", line):
            if not environment.get(name):
                raise ConfigError(f"the requirements use ${{{name}}}, which is not set; export it")
            variables[name] = environment[name]
    return variables


def _read_if_present(place: str) -> bytes:
    path = Path(place).expanduser()
    return path.read_bytes() if path.is_file() else b""


def _configured(environment: Mapping[str, str], home: Path) -> Iterator[tuple[str, str]]:
    """Yield the settings in pip's configuration files, the strongest last."""
    folders: list[str | Path] = ["/etc/xdg/pip", "/etc", home / ".pip", home / "Library/Application Support/pip"]
    folders += [Path(environment.get("XDG_CONFIG_HOME") or home / ".config", "pip"), environment.get("VIRTUAL_ENV", "")]
    paths = [*(Path(folder, "pip.conf") for folder in folders if folder), Path(environment.get("PIP_CONFIG_FILE", ""))]
    parser = configparser.RawConfigParser()
    for path in filter(Path.is_file, paths) if environment.get("PIP_CONFIG_FILE") != "/dev/null" else ():
        try:
            parser.read_string(decoded(path))
        except configparser.Error:  # its message would quote a line, maybe with a password
            raise ConfigError(f"{path}: not a valid configuration of pip; `pip config list` shows the fault") from None
    for section in filter(parser.has_section, ("global", "install")):
        yield from ((name.replace("_", "-"), value) for name, value in parser.items(section))
