"""Delivery of the final model to the sites that keep it.

A complete job's end is held back from each such site until it has answered the offer, or the server stops waiting. So
its script's loop ends with the model on disk, and a download survives what any other does. The result of the job is on
disk before, and no site can change it.
"""

from __future__ import annotations

import contextlib
import json
import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from ..model.held import MODEL, Held, read_held
from ..objects.files import atomic_write, remove_temporary
from ..objects.tensor_file import TensorFile
from ..wire import wire_pb2 as wire
from .membership import Member

Push = Callable[[wire.Downward], None]
_FILE = "deliveries.json"


@dataclass(frozen=True)
class Offer:
    """What sites get: a file of the server, or those that they hold, or the reason for neither.

    held: by site, else under MODEL. description: of the model, packed, for a held file.
    """

    file: TensorFile | None = None
    held: Mapping[str, Held] = field(default_factory=dict)
    description: str = ""
    reason: str = ""

    def message(self, site: str) -> wire.FinalModel:
        """Return the offer for a site."""
        if self.file is not None:
            return wire.FinalModel(digest=self.file.digest, size=self.file.size)
        own = self.held.get(site) or self.held[MODEL]
        return wire.FinalModel(digest=own.digest, size=own.size, held=True, description=self.description)


class Deliveries:
    """Which sites wait for the final model. Any thread may call it.

    wanting, held: kept in `folder` for a restarted server. failed: why sites that have answered lack the model.
    """

    def __init__(self, folder: Path, sites: Mapping[str, Member], changed: threading.Condition) -> None:
        self._path, self._sites, self._changed = folder / _FILE, sites, changed
        self.offer = Offer(reason="Late")
        self.failed: dict[str, str] = {}
        self._ends: dict[str, tuple[Push, wire.Downward]] = {}  # that are held back
        try:
            saved = json.loads(self._path.read_bytes())
            self.wanting, self.held = set(saved["sites"]) & sites.keys(), read_held(saved["held"])
        except (OSError, ValueError, KeyError, TypeError, AttributeError):  # sites tell again when they connect
            self.wanting, self.held = set(), {}

    def stream(self, site: str, push: Push, *, wants: bool) -> Push:
        """Return a site's new control stream, on which the offer takes the place of the job's end."""
        with self._changed:
            self._want(site, wants=wants)

        def passing(event: wire.Downward) -> None:
            if event.HasField("end"):
                event.end.rounds = len(self._sites[site].rounds)
                if wants and event.end.state == "Complete" and site in self.wanting:
                    if not self.offer.reason:
                        self._ends[site] = push, event
                        return push(wire.Downward(final_model=self.offer.message(site)))
                    event.end.no_model = self.offer.reason
            return push(event)

        return passing

    def hold(self, held: Mapping[str, Held]) -> None:
        """Record which files at the sites are the final model."""
        with self._changed:
            self.held = dict(held)
            self._save()

    def object(self, site: str, digest: str) -> TensorFile | None:
        """Return the final model if it has this digest, and was offered to the site."""
        file = self.offer.file
        offered = site in self._ends and not self._sites[site].revoked
        return file if offered and file is not None and file.digest == digest else None

    def settle(self, site: str, reason: str) -> None:
        """Stop waiting for a site, and tell it of the job's end if that has come. reason: why it lacks the model."""
        with self._changed:
            if reason and site in self.wanting:
                self.failed[site] = reason
            self._want(site, wants=False)
            if site in self._ends:
                push, end = self._ends.pop(site)
                end.end.no_model = reason
                push(end)
            self._changed.notify_all()

    def _want(self, site: str, *, wants: bool) -> None:
        if wants:
            self.failed.pop(site, None)
        if wants != (site in self.wanting):
            self.wanting ^= {site}
            self._save()

    def _save(self) -> None:
        with contextlib.suppress(OSError):  # a full disk must not keep a site from connecting
            remove_temporary(self._path)
            text = json.dumps({"sites": sorted(self.wanting), "held": self.held})
            atomic_write(self._path, text.encode(), durable=False)
