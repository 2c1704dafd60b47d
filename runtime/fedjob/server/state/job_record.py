"""The job's record on disk: its result, departed and revoked sites, and the initial model, for a restarted server.

One small file, replaced as a whole. Each change is on disk before any site is told of it. A run's own
identity is in `run.json`, which `fedjob run` writes; running time is in the checkpoint, with the state that
it belongs to.
"""

from __future__ import annotations

import json
import threading
from collections.abc import Iterable, Mapping
from dataclasses import asdict
from pathlib import Path
from typing import Any

from blake3 import blake3

from ...api.result import Absence, JobResult
from ...base.failure import Values
from ...base.files import atomic_write, remove_temporary
from ...base.text.formatting import version_text
from ...errors import StateError
from ...telemetry.records import InitialModel, from_json, to_json
from . import legacy

VERSION = 1
FILE = "job.json"
_TERMINATION_BYTES = 4096
_MOST_CHARACTERS = 2000


class JobRecord:
    """The record in `folder`, as one attempt of the job sees it. Thread-safe.

    Raises StateError, naming the file, if it is damaged or of another version. Changes raise OSError if it
    cannot be written.
    """

    def __init__(self, folder: Path, attempt: int) -> None:
        self._path = folder / FILE
        self._attempt = attempt
        self._lock = threading.Lock()
        self.origin: InitialModel | None = None  # for the lineage; None if a site has offered the model
        self._initial, self._departed, self._end, self._revoked = self._read()

    @property
    def initial_model(self) -> str:
        """Digest of the initial model, from which the final one takes excluded tensors; "" if it takes none."""
        return self._initial

    @property
    def departed(self) -> Mapping[str, Absence]:
        """Sites that will not return in this attempt, and why. A new attempt begins with none."""
        return self._departed

    @property
    def revoked(self) -> frozenset[str]:
        """Sites that the hub has revoked, in this attempt or an earlier one."""
        return self._revoked

    def result(self, job: str) -> JobResult | None:
        """Return how this attempt ended; None if it has not. job: the job's text.

        A complete job stays complete in later attempts, unless it was changed. A failed one runs again.
        """
        if not self._end:
            return None
        valid = self._end["attempt"] == self._attempt
        if valid or (self._end["state"] == "Complete" and self._end["job"] == _digest(job)):
            return _result(self._end)
        return None

    def begin(self, initial_model: str) -> None:
        """Record the digest of the initial model."""
        with self._lock:
            self._write(initial_model, self._departed, self._end)

    def begin_from(self, origin: InitialModel) -> None:
        """Record where the initial model comes from."""
        with self._lock:
            self.origin = origin
            self._write(self._initial, self._departed, self._end)

    def depart(self, site: str, why: Absence) -> None:
        """Record that a site has departed."""
        with self._lock:
            self._write(self._initial, {**self._departed, site: why}, self._end)

    def rejoin(self, site: str) -> None:
        """Record that a site has returned, if it had departed."""
        with self._lock:
            if site in self._departed:
                departed = {name: why for name, why in self._departed.items() if name != site}
                self._write(self._initial, departed, self._end)

    def revoke(self, sites: Iterable[str]) -> None:
        """Record all revoked sites. Their departures are forgotten: an approval restarts their scripts."""
        with self._lock:
            revoked = frozenset(sites)
            departed = {name: why for name, why in self._departed.items() if name not in revoked}
            self._revoked = revoked
            self._write(self._initial, departed, self._end)

    def conclude(self, result: JobResult, job: str) -> None:
        """Record how this attempt ended. job: the job's text."""
        with self._lock:
            end = {"attempt": self._attempt, "job": _digest(job), **asdict(result)}
            self._write(self._initial, self._departed, end)

    def _write(self, initial: str, departed: Mapping[str, Absence], end: Mapping[str, Any]) -> None:
        sites = {site: {"reason": why.reason, "message": why.message} for site, why in departed.items()}
        gone = {"attempt": self._attempt, "sites": sites}
        text = {"version": VERSION, "initialModel": initial, "departed": gone, "end": end}
        if self._revoked:
            text["revoked"] = sorted(self._revoked)
        if self.origin:
            text["origin"] = to_json(self.origin)
        remove_temporary(self._path)
        atomic_write(self._path, json.dumps(text).encode())
        self._initial, self._departed, self._end = initial, departed, end

    def _read(self) -> tuple[str, Mapping[str, Absence], Mapping[str, Any], frozenset[str]]:
        try:
            saved = legacy.upgrade_job_record(self._parse_file(), self._path.parent)
            gone = saved["departed"]
            end = saved["end"]
            sites = gone["sites"] if gone["attempt"] == self._attempt else {}
            departed = {str(site): Absence(str(why["reason"]), str(why["message"])) for site, why in sites.items()}
            if end:
                _result(end)
                end["attempt"], end["job"]
            if not isinstance(revoked := saved.get("revoked", []), list):
                raise TypeError("revoked is not a list")
            self.origin = from_json(InitialModel, saved["origin"]) if "origin" in saved else None
            return str(saved["initialModel"]), departed, end, frozenset(map(str, revoked))
        except (ValueError, KeyError, TypeError, AttributeError, OverflowError, RecursionError) as e:
            raise StateError(f"{self._path}: damaged: {e!r}") from e

    def _parse_file(self) -> dict[str, Any] | None:
        try:
            saved: dict[str, Any] = json.loads(self._path.read_bytes())
        except FileNotFoundError:
            return None
        if saved["version"] != VERSION:
            raise StateError(f"{self._path}: {version_text(saved['version'], VERSION)}")
        return saved


def _result(end: Mapping[str, Any]) -> JobResult:
    values = {str(name): int(value) for name, value in end["values"].items()}
    return JobResult(end["state"], end["reason"], end["message"], values)


def _digest(job: str) -> str:
    return blake3(job.encode()).hexdigest()


def termination_message(
    reason: str, message: str, figures: Mapping[str, object] | None = None, values: Values | None = None
) -> bytes:
    """Return reason and message as JSON, cut to 4 KiB. The kubelet would keep only the end of a longer message.

    figures: further keys, of at most 2 KiB. values: of the job's failure.
    """
    further = dict(figures or {})
    if values:
        further["values"] = values
    most = _MOST_CHARACTERS
    while True:
        said = {"reason": reason[:most], "message": message[:most], **further}
        text = json.dumps(said, ensure_ascii=False).encode(errors="replace")
        if len(text) <= _TERMINATION_BYTES:
            return text
        most = most * 3 // 4
