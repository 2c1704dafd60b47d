"""What runs at a simulated site: a script with the real client."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass

from .. import client as api
from ..config import Ranks, SiteConfig
from ..errors import RoundRestarted
from ..model import FLModel
from ..model.task_kinds import TRAIN
from ..wire.wire_pb2 import Task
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
        client = api.joined()
        while (model := client.receive()) is not None:
            model.meta = {**(model.meta or {}), "task": SimulatedClient.current().kind}
            try:
                client.send(function(model))
            except (Decline, RoundRestarted) as e:
                client.skip(str(e))

    return Script(main)


class SimulatedClient(api.Client):
    """The client of a site in memory. trained: counts the training tasks that it receives, by site and round."""

    def __init__(self, site: Site, network: Network, trained: Counter[tuple[str, int]]) -> None:
        self._site, self._network, self._trained = site, network, trained
        self.kind = ""  # of the task that it has received last
        super().__init__()

    @staticmethod
    def current() -> SimulatedClient:
        """Return the client of the calling script."""
        client = api.joined()
        assert isinstance(client, SimulatedClient)
        return client

    def _settings(self, *_: object) -> tuple[SiteConfig, Ranks]:
        return self._site.config, Ranks()

    def _join(self) -> None:
        self._attach(self._site, lambda: self._site, self._site.key, lambda: None)

    def _took(self, phase: str, seconds: float) -> None:
        super()._took(phase, seconds)
        if phase == "download" and self._model is not None and self._task is not None:
            self._begin(self._task)

    def _begin(self, task: Task) -> None:
        self.kind = task.key.kind
        self._trained[self.config.site, task.key.round] += self.kind == TRAIN.name
        self._network.work(self.config.site)


def run_script(script: Script, site: Site, network: Network, trained: Counter[tuple[str, int]]) -> None:
    """Run a script as the process of a site."""
    with SimulatedClient(site, network, trained) as client:
        api._simulated.set(client)
        script.main()
