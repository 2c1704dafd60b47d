"""Log formats: JSON for log collectors, one object a line; text for people, one line a message."""

from __future__ import annotations

import atexit
import itertools
import json
import logging
import sys
import threading
import time
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from typing import Any

from ..api.limits import SITE_LINES
from ..base.text.sanitize import lines, one_line

log = logging.getLogger(__name__)

_SECONDS = 10.0  # the period of `SITE_LINES`
_KNOWN = frozenset(logging.makeLogRecord({}).__dict__) | {"message", "asctime", "taskName"}


class JsonLines(logging.Formatter):
    """Formats a record as JSON: time, level, message, the fields given as `extra`, and the process's own fields.

    `line` counts from 1: a log that begins with another number has lost its beginning.
    """

    def __init__(self, facts: Callable[[], Mapping[str, Any]] = dict) -> None:
        super().__init__()
        self._facts = facts
        self._numbers = itertools.count(1)

    def format(self, record: logging.LogRecord) -> str:
        """Return one line of JSON."""
        line: dict[str, Any] = {
            "line": next(self._numbers),
            "time": datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds"),
            "level": record.levelname,
            "logger": record.name,
            "message": record.getMessage(),
        }
        line |= self._facts()
        line |= {key: value for key, value in record.__dict__.items() if key not in _KNOWN}
        if record.exc_info:
            line["error"] = self.formatException(record.exc_info)
        return json.dumps(line, default=str)


class TextLines(logging.Formatter):
    """Formats a message as one line, whatever sites and exceptions put into it. A traceback keeps its lines."""

    def formatMessage(self, record: logging.LogRecord) -> str:  # noqa: N802
        """Return the message, which may quote others, on one line."""
        record.message = one_line(record.message)
        return super().formatMessage(record)

    def formatException(self, ei: Any) -> str:  # noqa: N802
        """Return the traceback, sanitized."""
        return lines(super().formatException(ei))


class PerSite(logging.Filter):
    """Limits the lines about a site (`extra={"site": …}`) per ten seconds, then logs how many it suppressed.

    The same holds for each `condition`, and for all unknown callers together, marked by `peer`. Add it to
    handlers: a logger's filter does not see the records of its children. clock: monotonic seconds.
    """

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        super().__init__()
        self._clock = clock
        self._lock = threading.Lock()
        self._counts: dict[object, tuple[float, int]] = {}  # site -> start of its ten seconds, lines in them

    def filter(self, record: logging.LogRecord) -> bool:
        """Return whether to write the line. First log what was suppressed in periods that have ended."""
        if hasattr(record, "left_out"):
            return True
        with self._lock:
            left, passes = self._over(self._clock() - _SECONDS), self._counted(_whose(record))
        _tell(left)
        return passes

    def close(self) -> None:
        """Log what was suppressed until now, at the end of the process."""
        with self._lock:
            left = self._over(self._clock())
        _tell(left)

    def _over(self, until: float) -> dict[object, int]:
        """Remove the periods that began by `until`; return how many lines about each site were suppressed in them."""
        over = {}
        for site, (began, count) in list(self._counts.items()):
            if began <= until:
                del self._counts[site]
                over[site] = count - SITE_LINES.value
        return {site: number for site, number in over.items() if number > 0}

    def _counted(self, site: object) -> bool:
        if site is None:
            return True
        began, count = self._counts.get(site, (self._clock(), 0))
        self._counts[site] = (began, count + 1)
        return count < SITE_LINES.value


def _tell(left: Mapping[object, int]) -> None:
    for site, number in left.items():
        facts = {"site": site, "left_out": number}
        log.warning("suppressed %d lines about %s within %.0f s", number, site, _SECONDS, extra=facts)


def _bound(handler: logging.Handler) -> None:
    bound = PerSite()
    handler.addFilter(bound)
    atexit.register(bound.close)


def _whose(record: logging.LogRecord) -> object:
    site = getattr(record, "site", None) or getattr(record, "condition", None)
    return site or ("strangers" if hasattr(record, "peer") else None)


def as_text(level: int, form: str) -> None:
    """Log everything to stderr as text. form: format of a line, as in `logging`."""
    handler = logging.StreamHandler(sys.stderr)
    handler.setFormatter(TextLines(form))
    _bound(handler)
    logging.basicConfig(level=level, handlers=[handler])


def show_info(logger: logging.Logger) -> None:
    """Log what `logger` receives from INFO on to stderr, for as long as the program has no logging of its own."""
    handler = logging.StreamHandler(sys.stderr)
    handler.addFilter(lambda _: not logging.root.handlers)
    logger.handlers = logger.handlers or [handler]
    logger.setLevel(min(logger.getEffectiveLevel(), logging.INFO))


def as_json(logger: logging.Logger, facts: Callable[[], Mapping[str, Any]] = dict) -> None:
    """Log what `logger` receives to stderr as JSON, and nowhere else. facts: called for the fields of each line."""
    handler = logging.StreamHandler(sys.stderr)
    handler.setFormatter(JsonLines(facts))
    _bound(handler)
    logger.handlers[:], logger.propagate = [handler], False
    logger.setLevel(min(logger.getEffectiveLevel(), logging.INFO))
