"""What runs at a simulated site: a script with the real client."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from typing import override

from ... import client as api
from ...api.config import Ranks, SiteConfig
from ...client.inputs import recording
from ...client.link.uplink import Uplink
from ...client.observer import Observer
from ...client.observers.repeated_update import RepeatedUpdateCheck
from ...errors import RoundRestarted
from ...model import FLModel, read_mark
from ...model.task_kinds import TRAIN
from ...transport.wire.wire_pb2 import Task
from .network import Network
from .site import Site


class Decline(Exception):  # noqa: N818
    """Raised by a client to decline a task."""


@dataclass(frozen=True)
class Script:
    """A whole training script as a function: it calls `fedjob.init`, `receive` and `send`, or `fedjob.patch`.

    A crash of its site starts it again. All scripts share the globals of this process, such as random number generators.
    Each has its own thread settings of PyTorch, such as grad mode, autocast and the default device.
    """

    main: Callable[[], object]


def answering(function: Callable[[FLModel], FLModel]) -> Script:
    """Return the script that answers each task with a function."""

    def main() -> None:
        client = SimulatedClient.current()
        client.allow_fixed_weights()
        while (model := client.receive()) is not None:
            model.meta = {**(model.meta or {}), "task": client.kind}
            read_mark.mark_read(model)  # a function that stands in for training may return fixed weights
            try:
                client.send(function(model))
            except (Decline, RoundRestarted) as e:
                client.skip(str(e))

    return Script(main)


class SimulatedClient(api.Client):
    """The client of a site in memory. trained: counts the training tasks that it receives, by site and round."""

    def __init__(self, site: Site, network: Network, trained: Counter[tuple[str, int]]) -> None:
        self._site = site
        self._work = _Work(site.config.site, network, trained)
        super().__init__()

    @property
    def kind(self) -> str:
        """The kind of the task that it has received last."""
        return self._work.kind

    def allow_fixed_weights(self) -> None:
        """Let the site send the same update in every round."""
        observers = self._session.observers
        observers[:] = [each for each in observers if not isinstance(each, RepeatedUpdateCheck)]

    @staticmethod
    def current() -> SimulatedClient:
        """Return the client of the calling script."""
        client = api.joined()
        assert isinstance(client, SimulatedClient)
        return client

    def _read_settings(self, *_: object) -> tuple[SiteConfig, Ranks]:
        return self._site.config, Ranks()

    def _join(self) -> None:
        site = self._site
        uplink = Uplink(site, site.key, open_peer_link=lambda: site, credentials=lambda: None, end=lambda: None)
        self._become_first_rank(uplink)
        self._session.observe(self._work)


class _Work(Observer):
    """Counts the tasks that a site receives, and lets simulated time pass for each. kind: of the latest one."""

    def __init__(self, site: str, network: Network, trained: Counter[tuple[str, int]]) -> None:
        self._site = site
        self._network = network
        self._trained = trained
        self.kind = ""

    @override
    def on_download(self, task: Task, seconds: float, *, is_complete: bool) -> None:
        if is_complete:
            self.kind = task.key.kind
            self._trained[self._site, task.key.round] += self.kind == TRAIN.name
            self._network.work(self._site)


def run_script(script: Script, site: Site, network: Network, trained: Counter[tuple[str, int]]) -> None:
    """Run a script as the process of a site."""
    with SimulatedClient(site, network, trained) as client:
        api._simulated.set(client)
        recording.start_simulated()
        script.main()
