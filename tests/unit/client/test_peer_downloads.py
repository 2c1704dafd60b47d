"""What a site in a cluster needs of direct downloads: patience with a new pod, and its own account of them."""

from __future__ import annotations

import time
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from fedjob import FLModel, testing
from fedjob.api import Exchange, Filter
from fedjob.api.config import SiteConfig
from fedjob.api.v1alpha1.workflows.split import Split, SplitOptions
from fedjob.api.v1alpha1.workflows.swarm import Swarm, SwarmOptions
from fedjob.client.peers.held_files import HeldFiles
from fedjob.client.peers.peer_link import PeerLink
from fedjob.errors import TransportError
from fedjob.model.held import Held
from fedjob.telemetry.counters import ClientCounters
from fedjob.tensors.tree import in_memory
from fedjob.trust.security import certificates, spiffe
from fedjob.trust.security.sealing import sealed_size
from harness.drifting import START, THREE
from harness.peer_files import downloaded, serving

from ..conftest import run_over_wire


def test_a_site_outwaits_a_network_that_rejects_it_at_first(monkeypatch: pytest.MonkeyPatch) -> None:
    download, first = testing.Site.download, dict[object, float]()

    def rejecting(site: testing.Site, *arguments: Any) -> Any:
        if time.monotonic() < first.setdefault(site, time.monotonic()) + 0.1:
            raise TransportError("connection refused")
        return download(site, *arguments)

    monkeypatch.setattr(testing.Site, "download", rejecting)
    monkeypatch.setattr(testing.Site, "redial_seconds", 0.1)
    assert {each.relayed for each in testing.run(Swarm(rounds=1), START, THREE).history[0].transfers} == {False}


def test_both_sites_count_the_bytes_of_a_direct_download(tmp_path: Path) -> None:
    life: dict[str, Any] = {"now": datetime.now(UTC), "lifetime": timedelta(days=1)}
    authority = certificates.create_authority("job", **life)
    a, b = (certificates.issue(authority, authority.site(site), **life) for site in "ab")
    config = SiteConfig.model_construct(uid="job", trust_domain=spiffe.TRUST_DOMAIN, sites=("a", "b"), peer_port=0)  # type: ignore[call-arg]
    files, sender, receiver = HeldFiles(tmp_path), ClientCounters(), ClientCounters()
    file = files.add(in_memory({"w": np.arange(300_000, dtype=np.float32)}))
    with closing(PeerLink(config, lambda: a, sender)) as link:
        downloaded(PeerLink(config, lambda: b, receiver), link.listen(serving(files)), Held(file.digest, file.size))
    size = sealed_size(file.size)
    assert (sender.bytes_up, sender.bytes_down, receiver.bytes_up, receiver.bytes_down) == (size, 0, 0, size)


@pytest.mark.parametrize("peers", ["Direct", "Relay"])
def test_both_sites_count_the_batches_of_split_learning(
    peers: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def bottom(model: FLModel) -> FLModel:
        model.cut.call(np.zeros(100_000, np.uint8))
        return FLModel(params=model.params)

    def top(model: FLModel) -> FLModel:
        with model.cut as cut:
            for batch in cut.batches():
                batch.reply(np.zeros(1))
        return FLModel(params=model.params)

    counters = [ClientCounters(), ClientCounters()]
    monkeypatch.setattr("fedjob.client.connection.ClientCounters", counters.copy().pop)
    workflow, start = Split(rounds=1, options=SplitOptions(peers=peers)), {"w": START["w"], "top.w": START["w"]}
    run_over_wire(tmp_path, workflow, start, {"a": bottom, "top": top})
    assert {(c.bytes_up > 100_000, c.bytes_down > 100_000) for c in counters} == {(True, False), (False, True)}


def test_an_update_is_clipped_before_another_site_gets_it() -> None:
    workflow = Swarm(rounds=1, options=SwarmOptions(peers="Direct"))
    exchange = Exchange(params="Diff", filters=(Filter(clip=0.01),))
    assert 0 < np.linalg.norm(testing.run(workflow, START, THREE, exchange=exchange).params["w"] - START["w"]) <= 0.01
