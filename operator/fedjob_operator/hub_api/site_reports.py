"""The status of a SiteJob in another cluster, as the hub stores it.  PURE

A site may report whatever it likes. Only known fields of the right types are kept, in printable text.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

from fedjob.api import SiteJobStatus
from fedjob.base.text.sanitize import one_line

from ..resources.observed import Raw, stamp

_COUNTS = ("attempt", "run", "restarts")
_TEXTS = {"lastTermination": 4096, "withdrawal": 1024, "certificateIssuer": 64, "trustBundle": 64}  # sizes in bytes
_USAGE = ("cpuSeconds", "gpuSeconds", "job")
_CONDITION = ("type", "status", "reason", "message", "lastTransitionTime")
_MAX_CONDITIONS = 16
_MAX_MESSAGE = 4096


def status(site_job: Raw, told: Mapping[str, Any], latest: datetime) -> dict[str, Any]:
    """Return the status of the hub's SiteJob. told: that of the site's. Raises ValueError if it is malformed.

    latest: when a certificate of the site may expire, as rotations of the CA wait for it.
    """
    generation = site_job["metadata"]["generation"]
    found = _only(told, (*_COUNTS, "keepsState"))
    found |= {field: _text(text, _TEXTS[field]) for field, text in _only(told, tuple(_TEXTS)).items()}
    if told.get("usage") is not None:
        found["usage"] = _only(told["usage"], _USAGE)
    if told.get("certificateNotAfter") is not None:
        found["certificateNotAfter"] = stamp(min(_time(told["certificateNotAfter"]), latest))
    conditions = [{**one, "observedGeneration": generation} for one in _conditions(told.get("conditions") or [])]
    found |= {"observedGeneration": generation, "conditions": conditions}
    return SiteJobStatus.model_validate(found).model_dump(mode="json", exclude_none=True)


def _conditions(given: Any) -> list[dict[str, Any]]:
    """Return the first condition of each type: the API server rejects a status that repeats one."""
    if not isinstance(given, list | tuple):
        raise ValueError("expected a list of conditions")  # noqa: TRY004 - from a site's message
    found: dict[str, dict[str, Any]] = {}
    for one in (_only(each, _CONDITION) for each in given[:_MAX_CONDITIONS]):
        one["message"] = _text(one.get("message", ""), _MAX_MESSAGE)
        one["lastTransitionTime"] = stamp(_time(one.get("lastTransitionTime")))
        found.setdefault(_text(one.get("type"), _MAX_MESSAGE), one)
    return list(found.values())


def _text(given: Any, most: int) -> str:
    if not isinstance(given, str):
        raise ValueError(f"found {type(given).__name__}, expected text")  # noqa: TRY004 - from a site's message
    return one_line(given, most)


def _time(given: Any) -> datetime:
    found = datetime.fromisoformat(_text(given, 64))
    if found.tzinfo is not None:
        with contextlib.suppress(OverflowError):
            return found.astimezone(UTC)
    raise ValueError("expected a time with a zone, such as 2026-01-31T12:00:00Z")


def _only(given: Any, fields: tuple[str, ...]) -> dict[str, Any]:
    if not isinstance(given, Mapping):
        raise ValueError(f"expected an object with {', '.join(fields)}")  # noqa: TRY004 - from a site's message
    return {field: given[field] for field in fields if given.get(field) is not None}
