"""The warnings that a job has had, kept on disk. Added from any thread."""

from __future__ import annotations

import json
import logging
import threading
from collections import Counter
from pathlib import Path

from ...api.limits import SERVER_WARNINGS, SITE_WARNINGS, STATUS_WARNINGS
from ...base.files import atomic_write, remove_temporary
from ...telemetry.records import JobWarning, from_json, to_json
from ...telemetry.warnings import Text, bounded, checked, merged, varied

log = logging.getLogger(__name__)
WARNINGS_FILE = "warnings.json"


class Warnings:
    """Each warning once, with the sites that it is about. path: the file that keeps them for later processes."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._lock, self._writing = threading.Lock(), threading.Lock()
        self._sites: dict[Text, set[str]] = {}  # "": the job as a whole
        self._counts = Counter[str]()  # by site
        self._shown: tuple[tuple[JobWarning, ...], int] | None = None
        self._unsaved = False
        for found in _read(path):
            for site in found.sites or ("",):
                self._put((found.reason, found.message), site)
        self._unsaved = False

    def add(self, reason: str, message: str, site: str = "") -> None:
        """Add a warning of a site, or of the server. Raises ValueError as `checked` does."""
        text = checked(reason, message)
        if site:
            text = merged(text)
        with self._lock:
            if site in self._sites.get(text, ()):
                return
            kept = bounded(text, self._counts[site], SITE_WARNINGS.value if site else SERVER_WARNINGS.value)
            self._put(kept, site)
        _log(text, site)

    def set(self, reason: str, message: str, site: str) -> None:
        """Set the server's own warning about a site, in place of an earlier one with this reason."""
        text = checked(reason, message)
        with self._lock:
            if site in self._sites.get(text, ()):
                return
            self._remove(reason, site)
            self._put(text, site)
        _log(text, site)

    def has(self, reason: str) -> bool:
        """Return whether the server has given a warning with this reason about the whole job."""
        with self._lock:
            return any(text[0] == reason and "" in sites for text, sites in self._sites.items())

    def withdraw(self, reason: str) -> None:
        """Remove the server's warnings with this reason about the whole job, because they no longer apply."""
        with self._lock:
            self._remove(reason, "")

    def _remove(self, reason: str, site: str) -> None:
        for old in [old for old, sites in self._sites.items() if old[0] == reason and site in sites]:
            self._counts[site] -= 1
            self._sites[old].remove(site)
            if not self._sites[old]:
                del self._sites[old]
            self._shown, self._unsaved = None, True

    def _put(self, text: Text, site: str) -> None:
        if site not in self._sites.setdefault(text, set()):
            self._sites[text].add(site)
            self._counts[site] += 1
            self._shown, self._unsaved = None, True

    def _all(self) -> list[JobWarning]:
        return [JobWarning(*text, tuple(sorted(sites - {""}))) for text, sites in self._sites.items()]

    def shown(self) -> tuple[tuple[JobWarning, ...], int]:
        """Return the warnings for the status, oldest first, and the number of further ones."""
        with self._lock:
            if self._shown is None:
                chosen = varied(self._all(), STATUS_WARNINGS.value)
                self._shown = chosen, len(self._sites) - len(chosen)
            return self._shown

    def save(self) -> None:
        """Write new warnings to disk. If that fails, they stay in the status and the next call tries again."""
        with self._writing:
            with self._lock:
                if not self._unsaved:
                    return
                found, self._unsaved = self._all(), False
            try:
                remove_temporary(self._path)
                atomic_write(self._path, json.dumps([to_json(each) for each in found]).encode())
            except OSError:
                self._unsaved = True


def _log(text: Text, site: str) -> None:
    if site:
        log.warning("site %s: %s: %s", site, *text, extra={"site": site})
    else:
        log.warning("warning %s: %s", *text)


def _read(path: Path) -> list[JobWarning]:
    try:
        return [from_json(JobWarning, each) for each in json.loads(path.read_bytes())]
    except FileNotFoundError, NotADirectoryError:
        return []
    except (OSError, ValueError, TypeError, RecursionError) as e:
        log.warning("%s: cannot read the warnings of earlier processes: %s", path, e)
        return []
