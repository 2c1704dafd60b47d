"""Jobs with secure aggregation in memory, and an observer who keeps all that any server has ever received."""

from __future__ import annotations

import json
from collections import defaultdict
from dataclasses import dataclass, field

import numpy as np

from fedjob import FLModel
from fedjob.api import Privacy
from fedjob.local.simulation.site import Site

MASKS = Privacy(secure_aggregation="Masks")
SIZE = 64
MODEL = {"w": np.zeros(SIZE, np.float32)}


def examples(site):
    return 10 * (ord(site) - ord("a") + 1)


def update(site, number):
    return np.random.default_rng([ord(site), number]).standard_normal(SIZE).astype(np.float32)


def clients(sites):
    def client(site):
        def train(model):
            params = {"w": update(site, model.current_round).reshape(model.params["w"].shape)}
            return FLModel(params=params, params_type="DIFF", meta={"num_examples": examples(site)})

        return train

    return {site: client(site) for site in sites}


def assert_plain_mean(result):
    """Assert that the model is what plain FedAvg makes of the updates of the sites that the history names."""
    expected = np.zeros(SIZE)
    for record in result.history:
        sites = record.contributors
        expected += np.average([update(s, record.round).astype(float) for s in sites], 0, [*map(examples, sites)])
    assert np.linalg.norm(result.params["w"] - expected) <= 1e-7 * np.linalg.norm(expected)


@dataclass
class Observer:
    """sent: all bytes. uploads: (site, roster) -> its masked uploads. opened: round -> roster -> sites that answered."""

    sent: bytearray = field(default_factory=bytearray)
    uploads: dict = field(default_factory=lambda: defaultdict(set))
    opened: dict = field(default_factory=lambda: defaultdict(lambda: defaultdict(set)))

    def watch(self, monkeypatch):
        """Observe all sites in memory."""
        submit = Site.submit

        def observed(site, announce, parts):
            self._note(site.config.site, announce, parts)
            return submit(site, announce, parts)

        monkeypatch.setattr(Site, "submit", observed)
        return self

    def forget(self):
        """Begin another job."""
        self.__init__()

    def _note(self, site, announce, parts):
        named = {p.name: bytes(each.read(0, p.size)) for p, each in zip(announce.parts, parts, strict=True)}
        self.sent += b"".join(named.values())
        roster = json.loads(announce.header or "{}").get("meta", {}).get("roster")
        if "masked" in named:
            self.uploads[site, roster].add(named["masked"])
        if announce.key.kind == "Open" and "shares" in named:
            self.opened[announce.key.round][roster].add(site)

    def assert_safe(self):
        """Assert one opened roster a round, one upload for each roster, and fresh masks for every other."""
        assert all(len(rosters) == 1 for rosters in self.opened.values())
        assert all(len(uploads) == 1 for uploads in self.uploads.values())
        # The first word is a masked zero, so it is the mask itself.
        first = [data[8 + int.from_bytes(data[:8], "little") :][:8] for (data,) in self.uploads.values()]
        assert len(set(first)) == len(first)
        assert bytes(8) not in first
