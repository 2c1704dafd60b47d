"""Paths of a local run: the directories in its run directory, and the data that the user names."""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Iterator, Mapping
from pathlib import Path

from ..api import Site
from ..base.files import exists
from ..base.text.formatting import names_text
from ..errors import ConfigError
from .run import Run

SITES = "sites"
SPOOLS = Path("state", "aggregators")
_OUTPUTS = "fedjob-outputs"
log = logging.getLogger("fedjob.local")


@contextlib.contextmanager
def usable(what: str) -> Iterator[None]:
    """Turn the system's errors about a user's path into a ConfigError that names `what`."""
    try:
        yield
    except (OSError, ValueError, RuntimeError) as e:  # ValueError: NUL in the path; RuntimeError: circular links
        raise ConfigError(f"{what}: {getattr(e, 'strerror', None) or e}") from e


def locate_outputs(run: Run, site: str) -> Path:
    """Return the directory of a site's outputs."""
    return run.folder / SITES / site / _OUTPUTS


def locate_data(run: Run, site: Site) -> Path | None:
    """Return the path of a site's data, None if it names none. Raises ConfigError if the path is missing."""
    if site.data is None:
        return None
    path = run.data.get(site.data)
    if path is None:
        raise ConfigError(f"site {site.name} needs the data {site.data!r}; set its path with --data {site.data}=PATH")
    with usable(f"--data {site.data}={path}"):
        if exists(path):
            return path.resolve()
    raise ConfigError(f"--data {site.data}={path}: no such file or folder")


def group_by_data(run: Run) -> dict[Path, list[str]]:
    """Return the sites that read each path, whatever their names for it."""
    readers: dict[Path, list[str]] = {}
    for site in run.job.spec.sites:
        if path := locate_data(run, site):
            readers.setdefault(path, []).append(site.name)
    return readers


def warn_of_shared_data(readers: Mapping[Path, list[str]]) -> None:
    """Log each path that several sites read."""
    for path, sites in readers.items():
        if len(sites) > 1:
            log.warning(
                "data: %s share %s; a template divides it, and your own script must do so itself",
                names_text(sites),
                path,
            )
