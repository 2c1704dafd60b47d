"""A site's part in split learning: a holder whose script also gets a cut with each task."""

from __future__ import annotations

import uuid
from collections.abc import Callable, Sequence
from typing import override

from ...api.config import SiteConfig
from ...base.failure import Failure
from ...errors import ConfigError, RoundRestarted
from ...model import FLModel
from ...model.cut import Cut
from ...tensors.safetensors import Encoder
from ...transport.wire import wire_pb2 as wire
from ...workflows import peers
from ...workflows.algorithm import AnyAlgorithm
from ...workflows.decentralized.lockstep import INTERRUPTED, ROLL_CALL
from ..layer import Layer
from ..messages import declined, task_meta
from ..outbound.gate import Gate
from .crossing import Crossing
from .holder import Holder
from .keyring import Keyring
from .peer_link import Link
from .site_peers import SitePeers


class SplitHolder(Holder):
    """See `workflows.lockstep`."""

    def __init__(
        self, inner: Layer, gate: Gate, config: SiteConfig, open_peer_link: Callable[[], Link | None], keyring: Keyring
    ) -> None:
        super().__init__(inner, gate, config, open_peer_link, keyring)
        self._process, self._key = uuid.uuid4().hex, wire.Key()
        self._crossing: Crossing | None = None  # of the task with this key

    @override
    def start_workflow(self, algorithm: AnyAlgorithm) -> None:
        """Raise ConfigError for filters: a site's policy may rely on them, whatever a hub checks."""
        if self._config.filters:
            raise ConfigError("spec.model.exchange.filters: the activations of Split would bypass them; remove them")
        super().start_workflow(algorithm)
        SitePeers(self._line, self._config).serve(
            ROLL_CALL.name, lambda task, _: peers.Message(task.kind, task.round, meta={"process": self._process})
        )

    @override
    def prepare_task(self, task: wire.Task) -> wire.Task | None:
        """See `Holder.prepare_task`. Declines a task whose batches may have begun before."""
        if task.key != self._key:
            ours = task_meta(task).get("process") == self._process
            self._key = task.key
            self._crossing = Crossing(self._line, self._config, task, self._downloads, self._keyring) if ours else None
        if self._crossing and not self._crossing.over:
            return super().prepare_task(task)
        self._inner.submit(declined(task, Failure(INTERRUPTED, "the site has restarted", self._config.site)), ())
        self._inner.done(task.key)
        return None

    @override
    def begin_task(self, task: wire.Task, model: FLModel) -> None:
        """Give the script its way to the other half of the network."""
        model.cut = Cut(self._crossing, interleaved=self._options["bottoms"] == "Parallel")

    @override
    def submit(self, announce: wire.Announce, parts: Sequence[Encoder]) -> wire.Verdict:
        """See `Holder.submit`."""
        try:
            if self._crossing and not announce.declined:
                self._crossing.finish()
        except RoundRestarted as e:
            return wire.Verdict(reason="PastRound", message=str(e))
        return super().submit(announce, parts)
