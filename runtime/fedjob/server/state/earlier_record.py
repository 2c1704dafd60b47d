"""The three files in which fedjob 0.1 kept what `job.json` has now. They are read, and never changed."""

from __future__ import annotations

import json
import logging
from pathlib import Path
from typing import Any

from ...api.result import Absence, JobResult
from ...base import earlier_messages
from ...base.text.formatting import version_text
from ...errors import StateError

_VERSION = 1  # of conclusion.json
log = logging.getLogger(__name__)


def initial_model(folder: Path) -> str:
    """Return the digest in `initial.digest`, or ""."""
    try:
        return (folder / "initial.digest").read_bytes().decode(errors="replace")
    except FileNotFoundError:
        return ""


def departed(folder: Path, attempt: int) -> dict[str, Absence]:
    """Return the sites that `departures.json` names for an attempt."""
    path = folder / "departures.json"
    try:
        saved = json.loads(path.read_bytes())
        return {site: _absence(why) for site, why in saved["left"].items()} if saved["attempt"] == attempt else {}
    except FileNotFoundError:
        return {}
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as e:  # only costs some waiting
        log.warning("%s: damaged: %r; ignoring it", path, e)
        return {}


def _absence(why: str) -> Absence:
    departure = earlier_messages.read_departure(why)
    return Absence(departure.reason, departure.message)


def end(folder: Path) -> dict[str, Any]:
    """Return `conclusion.json` as the entry `end` of `job.json`; empty without one. Raises StateError."""
    path = folder / "conclusion.json"
    try:
        saved = json.loads(path.read_bytes())
        if saved["version"] != _VERSION:
            raise StateError(f"{path}: {version_text(saved['version'], _VERSION)}")
        JobResult(saved["state"], saved["reason"], saved["message"])
        return {name: saved[name] for name in ("attempt", "job", "state", "reason", "message")}
    except FileNotFoundError:
        return {}
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as e:
        raise StateError(f"{path}: damaged: {e!r}") from e
