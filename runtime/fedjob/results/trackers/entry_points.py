"""Finding and loading the trackers that other packages have registered."""

from __future__ import annotations

import traceback
from importlib.metadata import EntryPoint, entry_points
from pathlib import Path

from ...errors import ConfigError
from .plugin import Settings, Tracker

_GROUP = "fedjob.trackers"


def find_plugin(name: str) -> EntryPoint:
    """Return the entry point of a tracker, without importing it. Raises ConfigError."""
    installed = entry_points(group=_GROUP)
    found = {each.value: each for each in installed.select(name=name)}
    if not found:
        known = ", ".join(sorted(installed.names)) or "none"
        raise ConfigError(f"the tracker plugin {name} is not installed (found: {known}); install its package")
    if len(found) > 1:
        raise ConfigError(f"several packages provide the tracker {name}: {', '.join(sorted(found))}; keep only one")
    return found.popitem()[1]


def open_plugin(name: str, settings: Settings) -> Tracker:
    """Return a plugin's writer. Raises ConfigError if it cannot be loaded, and whatever its constructor raises."""
    entry = find_plugin(name)
    try:
        kind = entry.load()
    except (Exception, SystemExit) as e:
        raise ConfigError(f"cannot import {entry.value}: {type(e).__name__}: {e}") from e
    if not (isinstance(kind, type) and issubclass(kind, Tracker)):
        raise ConfigError(f"{entry.value} is not a subclass of {Tracker.__module__}.Tracker")
    return kind(settings)


def locate_error(error: Exception) -> str:
    """Return an exception with its type, after the line at which fedjob's call to a plugin has failed."""
    own = Path(__file__).parents[2]
    frames = (each for each in traceback.extract_tb(error.__traceback__) if not Path(each.filename).is_relative_to(own))
    place = next((f"{Path(frame.filename).name}:{frame.lineno}: " for frame in frames), "")
    return f"{place}{type(error).__name__}: {error}"
