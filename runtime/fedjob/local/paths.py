"""Paths of a local run: the directories in its run directory, and the data that the user names."""

from __future__ import annotations

import contextlib
import hashlib
import logging
import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path

from ..api import Site
from ..api.snapshot_orders import SNAPSHOT_FILE
from ..base.files import exists, expand_home
from ..base.text.formatting import names_text
from ..base.text.sanitize import hide_passwords
from ..errors import ConfigError
from ..results.series_folder import is_series
from .run import LocalDatabase, Run

SITES = "sites"
SNAPSHOTS = "snapshots"
SPOOLS = Path("state", "aggregators")
_OUTPUTS = "fedjob-outputs"
_URL = re.compile(r"[a-z][a-z0-9+]*://", re.I)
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


def parse_data(given: str | os.PathLike[str]) -> Path | LocalDatabase:
    """Return the file, directory or database that a user names as a dataset."""
    if isinstance(given, str) and _URL.match(given):
        return LocalDatabase(given)
    return expand_home(given)


def locate_data(run: Run, site: Site) -> Path | None:
    """Return the path of a site's data, None if it names none. Raises ConfigError if the path is missing."""
    if site.data is None:
        return None
    path = run.data.get(site.data)
    if site.query is not None:
        return _locate_snapshot(run, site, path)
    if isinstance(path, LocalDatabase):
        fix = "add `query: cohort.sql` beside its data"
        raise ConfigError(f"--data {site.data} is a database, but site {site.name} has no query; {fix}")
    if path is None:
        raise ConfigError(f"site {site.name} needs the data {site.data!r}; set its path with --data {site.data}=PATH")
    with usable(f"--data {site.data}={path}"):
        if exists(path):
            return path.resolve()
    raise ConfigError(f"--data {site.data}={path}: no such file or folder")


def _locate_snapshot(run: Run, site: Site, database: Path | LocalDatabase | None) -> Path:
    """Return the file with the result of a site's query. Sites with the same database and query share it."""
    if not isinstance(database, LocalDatabase):
        fix = f"name one with --data {site.data}=URL, such as sqlite:///FILE or postgresql://USER@HOST/DATABASE"
        raise ConfigError(f"site {site.name} has a query, so it needs a database; {fix}")
    parent = run.folder.parent if is_series(run.folder.parent) else run.folder
    key = hashlib.sha256(f"{hide_passwords(database.url)} {site.query}".encode(errors="backslashreplace"))
    return parent / SNAPSHOTS / key.hexdigest()[:16] / SNAPSHOT_FILE


def group_by_data(run: Run) -> dict[Path, list[str]]:
    """Return the sites that read each path, whatever their names for it."""
    readers: dict[Path, list[str]] = {}
    for site in run.job.spec.sites:
        if path := locate_data(run, site):
            readers.setdefault(path, []).append(site.name)
    return readers


def warn_of_shared_data(run: Run, readers: Mapping[Path, list[str]]) -> None:
    """Log each path that several sites read."""
    queries = {site.name: site.query for site in run.job.spec.sites}
    for path, sites in readers.items():
        if len(sites) > 1 and queries[sites[0]]:
            log.warning("data: %s have the same database and query, so they get the same rows", names_text(sites))
        elif len(sites) > 1:
            log.warning(
                "data: %s share %s; a template divides it, and your own script must do so itself",
                names_text(sites),
                path,
            )
