"""After a power failure at a site, no noised update has left that its record does not count."""

from __future__ import annotations

import contextlib
from pathlib import Path

import numpy as np
import pytest

from fedjob.api import FedAvg
from fedjob.api.config import SiteConfig
from fedjob.client.outbound import kept_state
from fedjob.privacy.differential_privacy.noise import gaussian
from fedjob.privacy.differential_privacy.settings import noise_of
from fedjob.privacy.differential_privacy.site.noised_results import leaving
from fedjob.privacy.differential_privacy.site.noised_updates import NoisedUpdates
from fedjob.tensors.tree import in_memory
from fedjob.transport.wire import wire_pb2 as wire
from harness.noised import privacy, spending
from power.conftest import PowerDisk

pytestmark = pytest.mark.security


def site(folder: Path) -> SiteConfig:
    workflow, noise = FedAvg(rounds=2).model_dump(), noise_of(privacy(), 2, None)
    return SiteConfig.model_construct(work=folder / "site", workflow=workflow, noise=noise, int8_diff=True)


def send(config: SiteConfig, number: int) -> bytes:
    """Answer the task of a round as a new process does; return the bytes that leave."""
    updates = NoisedUpdates(config, lambda *warning: pytest.fail(str(warning)))
    key = wire.Key(kind="Train", round=number)
    task = wire.Task(key=key, parts=[wire.Part(name="params", digest=str(number))], counted=number)
    if updates.frozen(task) is None:
        assert not updates.objection(task)
        updates.freeze(task, "{}", in_memory({"w": gaussian(1024).reshape(32, 32)}), {"round": np.array(number)})
    frozen = updates.frozen(task)
    assert frozen is not None
    (part,) = leaving(task, *frozen, config)[1]
    return bytes(part.read(0, part.layout.size))


def test_a_power_failure_at_any_change_costs_no_round_and_changes_no_released_byte(power: PowerDisk) -> None:
    config = site(power.folder)
    for number in range(2):
        send(config, number)
    for cut in range(power.fail_at(-1) + 1):
        power.new()
        power.fail_at(cut)
        left: list[bytes] = []
        with contextlib.suppress(OSError):
            left.extend(send(config, number) for number in range(2))
        power.power_back(("nothing", "names", "some")[cut % 3], cut)
        counted = spending(config).trainings
        assert counted >= len(left), cut
        after = {number: send(config, number) for number in range(max(counted - 1, 0), 2)}
        assert all(data == after.get(number, data) for number, data in enumerate(left)), cut
        assert spending(config).trainings == 2, cut
        assert kept_state.load(config.work, 2) == {"round": 1}, cut
