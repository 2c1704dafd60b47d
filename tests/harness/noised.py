"""Simulated jobs under differential privacy, with all that leaves their sites."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from unittest import mock

import safetensors.numpy

from fedjob import FLModel, testing
from fedjob.api import Privacy
from fedjob.api.config import SiteConfig
from fedjob.local.simulation.site import Site
from fedjob.privacy.differential_privacy.site.noised_updates import FOLDER, RECORD
from fedjob.privacy.differential_privacy.spending import Spending, decoded
from fedjob.transport.wire import wire_pb2 as wire


def privacy(epsilon: float = 8, *, unit: str = "Site", clip: float = 1.0, **more: Any) -> Privacy:
    """Return `spec.privacy` with differential privacy."""
    return Privacy.model_validate({"differential": {"unit": unit, "epsilon": epsilon, "clip": clip}, **more})


def echo(got: FLModel) -> FLModel:
    """Return the received model."""
    return FLModel(params=got.params)


def record_path(config: SiteConfig) -> Path:
    """Return the file in which a site counts its trainings."""
    return (config.privacy_folder or config.work) / FOLDER / RECORD


def spending(config: SiteConfig) -> Spending:
    """Return what a site has counted."""
    return decoded(record_path(config).read_bytes()) if record_path(config).exists() else Spending()


@dataclass(frozen=True)
class Release:
    """An update on the wire. counted: trainings in the site's record at that moment."""

    site: str
    round: int
    header: str
    data: bytes
    counted: int

    @property
    def tensors(self) -> Any:
        """The tensors, by name."""
        return safetensors.numpy.load(self.data)


@dataclass
class Wire:
    """What has left the sites. texts: all messages, without tensors. settings: changes of a SiteConfig, by site."""

    settings: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    releases: list[Release] = field(default_factory=list)
    texts: list[bytes] = field(default_factory=list)
    sites: dict[str, Site] = field(default_factory=dict)

    def of(self, site: str) -> list[Release]:
        """Return the updates of a site."""
        return [each for each in self.releases if each.site == site]

    def sigma(self, site: str) -> float:
        """Return the standard deviation that is booked for the unit Site."""
        noise = self.sites[site].config.noise
        assert noise is not None
        return noise.multiplier * 2 * noise.clip


@contextlib.contextmanager
def tapped(**settings: Mapping[str, Any]) -> Iterator[Wire]:
    """Record what the sites of `testing.run` send."""
    found, configured = Wire(settings), testing._site_config
    start, submit, send_event, close = Site.start, Site.submit, Site.send_event, Site.close

    def config(server: Any, site: str) -> SiteConfig:
        return configured(server, site).model_copy(update=settings.get(site, {}))

    def started(self: Site, script: Any) -> None:
        found.sites[self.config.site] = self
        start(self, script)

    def submitted(self: Site, announce: wire.Announce, parts: Any) -> wire.Verdict:
        found.texts.append(announce.SerializeToString())
        for part in parts if announce.key.kind == "Train" else ():
            data, counted = bytes(part.read(0, part.layout.size)), spending(self.config).trainings
            found.releases.append(Release(self.config.site, announce.key.round, announce.header, data, counted))
        return submit(self, announce, parts)

    def told(self: Site, event: wire.Upward) -> None:
        found.texts.append(event.SerializeToString())
        send_event(self, event)

    def closed(self: Site, farewell: wire.Farewell | None = None) -> None:
        found.texts.append(farewell.SerializeToString() if farewell else b"")
        close(self, farewell)

    with (
        mock.patch.object(testing, "_site_config", config),
        mock.patch.multiple(Site, start=started, submit=submitted, send_event=told, close=closed),
    ):
        yield found
