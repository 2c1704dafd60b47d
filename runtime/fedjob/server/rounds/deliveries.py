"""Delivery of the final model to the sites that keep it.

A complete job's end is held back from each such site until it has answered the offer, or the server stops waiting. So
its script's loop ends with the model on disk, and a download survives what any other does. The result of the job is on
disk before, and no site can change it.
"""

from __future__ import annotations

import contextlib
import json
import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from ...base.files import atomic_write, remove_temporary
from ...model.held import MODEL, Held, read_held
from ...transport.objects.tensor_file import TensorFile
from ...transport.wire import wire_pb2 as wire
from .membership import Member
from .monitor import Monitor
from .site_table import Push, SiteTable

ABSENT = "Absent"  # why a site lacks the model: it was not connected
_FILE = "deliveries.json"


@dataclass(frozen=True)
class Offer:
    """What sites get: a file of the server, or those that they hold, or the reason for neither.

    held: by site, else under MODEL. description: of the model, packed, for a held file.
    own_files: by site, in place of `file`. tables: by site, as JSON; they accompany the job's end.
    """

    file: TensorFile | None = None
    held: Mapping[str, Held] = field(default_factory=dict)
    description: str = ""
    reason: str = ""
    own_files: Mapping[str, TensorFile] = field(default_factory=dict)
    tables: Mapping[str, str] = field(default_factory=dict)

    def file_for(self, site: str) -> TensorFile | None:
        """Return the server's file that a site may download."""
        return self.own_files.get(site, self.file)

    def reason_for(self, site: str) -> str:
        """Return why a site gets no model; "" if it gets one."""
        return self.reason or ("Unavailable" if self.own_files and site not in self.own_files else "")

    def message(self, site: str) -> wire.FinalModel:
        """Return the offer for a site."""
        if (file := self.file_for(site)) is not None:
            return wire.FinalModel(digest=file.digest, size=file.size)
        own = self.held.get(site) or self.held[MODEL]
        return wire.FinalModel(digest=own.digest, size=own.size, held=True, description=self.description)


class Deliveries:
    """Which sites wait for the final model. Any thread may call it.

    These sites and `held` are kept in `folder` for a restarted server.
    """

    def __init__(self, folder: Path, sites: SiteTable, monitor: Monitor) -> None:
        self._path = folder / _FILE
        self._sites = sites
        self._monitor = monitor
        self.offer = Offer(reason="Late")
        self.missing_sites = 0  # that the result lacks; a site is not told their names
        self._failed: dict[str, str] = {}  # why sites that have answered lack the model
        self._ends: dict[str, tuple[Push, wire.Downward]] = {}  # that are held back
        self._wanting, self.held = self._load()

    def _load(self) -> tuple[set[str], dict[str, Held]]:
        try:
            saved = json.loads(self._path.read_bytes())
            return set(saved["sites"]) & set(self._sites.names), read_held(saved["held"])
        except OSError, ValueError, KeyError, TypeError, AttributeError:  # sites tell again when they connect
            return set(), {}

    def stream(self, site: str, push: Push, *, wants: bool) -> Push:
        """Return a site's new control stream, on which the offer takes the place of the job's end."""
        with self._monitor.locked():
            self._want(site, wants=wants)

        def passing(event: wire.Downward) -> None:
            if event.HasField("end"):
                event.end.rounds = len(self._sites.snapshot_of(site).rounds)
                if wants and event.end.state == "Complete" and site in self._wanting:
                    event.end.missing_sites = self.missing_sites
                    if not self.offer.reason_for(site):
                        self._ends[site] = push, event
                        return push(wire.Downward(final_model=self.offer.message(site)))
                    event.end.no_model = self.offer.reason_for(site)
                    event.end.tables = self.offer.tables.get(site, "")
            return push(event)

        return passing

    def waiting_sites(self) -> list[str]:
        """Return the sites that want the final model and have not answered its offer, sorted."""
        with self._monitor.locked():
            return sorted(self._wanting)

    def hold(self, held: Mapping[str, Held]) -> None:
        """Record which files at the sites are the final model."""
        with self._monitor.locked():
            self.held = dict(held)
            self._save()

    def object(self, site: str, digest: str) -> TensorFile | None:
        """Return the final model if it has this digest, and was offered to the site."""
        file = self.offer.file_for(site)
        offered = site in self._ends and site not in self._sites.revoked
        return file if offered and file is not None and file.digest == digest else None

    def settle(self, site: str, reason: str) -> None:
        """Stop waiting for a site, and tell it of the job's end if that has come. reason: why it lacks the model."""
        with self._monitor.locked():
            if reason and site in self._wanting:
                self._failed[site] = reason
            self._want(site, wants=False)
            if site in self._ends:
                push, end = self._ends.pop(site)
                end.end.no_model = reason
                push(end)
            self._monitor.notify()

    def await_sites(self, deadline: float, lost_seconds: float) -> dict[str, str]:
        """Wait until each site has the model or is given up, then withdraw the offer; return why sites lack the model.

        deadline: on the monitor's clock. lost_seconds: for which a site may be disconnected.
        """
        with self._monitor.locked():
            while self._wanting and not (self.offer.reason or self._monitor.stopping):
                next_due = self._give_up_overdue(deadline, lost_seconds)
                self._monitor.wait_after_end(max(next_due - self._monitor.now(), 0.0))
            if self.offer.reason == "Unavailable":
                self._failed |= dict.fromkeys(self._wanting, "Unavailable")
            if not self._monitor.stopping:
                self.offer = Offer(reason=self.offer.reason or "Late", tables=self.offer.tables)
            return dict(self._failed)

    def _give_up_overdue(self, deadline: float, lost_seconds: float) -> float:
        """Settle the waiting sites whose time is up; return the earliest time at which any of them was or is due."""
        sites = [self._sites.snapshot_of(name) for name in self._wanting]
        due = {site.name: min(_absent_at(site, lost_seconds), deadline) for site in sites}
        for site in sites:
            if reason := self.offer.reason_for(site.name):
                self.settle(site.name, reason)
                due[site.name] = self._monitor.now()
            elif due[site.name] <= self._monitor.now():
                self.settle(site.name, _overdue_reason(site))
        return min(due.values())

    def _want(self, site: str, *, wants: bool) -> None:
        if wants:
            self._failed.pop(site, None)
        if wants != (site in self._wanting):
            self._wanting ^= {site}
            self._save()

    def _save(self) -> None:
        with contextlib.suppress(OSError):  # a full disk must not keep a site from connecting
            remove_temporary(self._path)
            text = json.dumps({"sites": sorted(self._wanting), "held": self.held})
            atomic_write(self._path, text.encode(), durable=False)


def _absent_at(site: Member, lost_seconds: float) -> float:
    """Return when a site counts as absent."""
    if site.stream is not None:
        return math.inf
    return site.gone_since + (0.0 if site.has_dropped_out else lost_seconds)


def _overdue_reason(site: Member) -> str:
    """Return why a site whose time is up lacks the model; "" for a revoked one, which is not meant to have it."""
    if site.revoked:
        return ""
    return "TimedOut" if site.stream else ABSENT
