"""The records in a state directory of an earlier release, in today's form. The files are read, and never changed."""

from __future__ import annotations

import json
import logging
from pathlib import Path
from typing import Any

from ...api.result import JobResult
from ...base import earlier_messages
from ...base.failure import Failure
from ...base.text.formatting import version_text
from ...errors import StateError

_VERSION = 1  # of conclusion.json
log = logging.getLogger(__name__)


def upgrade_best_record(saved: dict[str, Any]) -> dict[str, Any]:
    """Give a score to a `best.json` that has only the value. The sites behind that score stay unknown."""
    return {"score": {"value": saved.get("value", 0.0)}, **saved}


def upgrade_job_record(saved: dict[str, Any] | None, folder: Path) -> dict[str, Any]:
    """Complete the contents of `job.json`, which are None without that file. Raises StateError.

    fedjob 0.1 kept three other files. 0.2.0 wrote `job.json` beside them without reading them.
    """
    if saved is None:
        saved = {"initialModel": "", "departed": _read_departures(folder), "end": _read_conclusion(folder)}
    end = dict(saved["end"])
    if end and "values" not in end:
        end["values"] = earlier_messages.read_values(end["reason"], end["message"])
    return {**saved, "initialModel": saved["initialModel"] or _read_initial_digest(folder), "end": end}


def _read_initial_digest(folder: Path) -> str:
    try:
        return (folder / "initial.digest").read_bytes().decode(errors="replace")
    except FileNotFoundError:
        return ""


def _read_departures(folder: Path) -> dict[str, Any]:
    path = folder / "departures.json"
    try:
        saved = json.loads(path.read_bytes())
        sites = {site: vars(_read_departure(text)) for site, text in saved["left"].items()}
        return {"attempt": saved["attempt"], "sites": sites}
    except FileNotFoundError:
        pass
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as e:  # only costs some waiting
        log.warning("%s: damaged: %r; ignoring it", path, e)
    return {"attempt": 0, "sites": {}}


def _read_departure(text: str) -> Failure:
    return Failure("JobOver", text) if text == "the job is over" else earlier_messages.read_failure(text)


def _read_conclusion(folder: Path) -> dict[str, Any]:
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
