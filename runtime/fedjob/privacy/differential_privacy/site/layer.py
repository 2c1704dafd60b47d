"""Differential privacy as a layer of the client: a script trains only within the job's ε, and only noise leaves."""

from __future__ import annotations

import logging
from collections.abc import Callable
from dataclasses import replace
from typing import override

from ....api.config import SiteConfig
from ....base.text.formatting import round_text
from ....client import messages
from ....client.layer import Layer, Offer
from ....client.messages import Announcement, Result
from ....client.outbound.gate import Gate
from ....client.outbound.private_training import PrivateTraining
from ....client.outbound.withheld import NO_OFFER
from ....errors import StateError
from ....model import PARTS, FLModel, ParamsType, values
from ....model.header import Header
from ....model.task_kinds import TRAIN
from ....tensors.safetensors import forms
from ....transport.wire import wire_pb2 as wire
from . import noised_results
from .noised_updates import NoisedUpdates

log = logging.getLogger("fedjob")


class Noiser(Layer):
    """The layer that noises each update once, stores it, and sends the same update if its task is repeated.

    gate: declines tasks with texts that hold for any data. warn: see `Client.warn`.
    find_training: returns the script's private training, once it has called `fedjob.private`.
    """

    def __init__(
        self,
        inner: Layer,
        gate: Gate,
        config: SiteConfig,
        warn: Callable[[str, str], None],
        find_training: Callable[[], PrivateTraining | None],
    ) -> None:
        assert config.noise is not None
        super().__init__(inner)
        self._gate = gate
        self._config = config
        self._noise = config.noise
        self._find_training = find_training
        self._updates = NoisedUpdates(config, warn)
        self._allowed: wire.Key | None = None  # the task that the script has, until it answers

    @override
    def restrict_offer(self, offer: Offer) -> Offer:
        """Refuse to offer a model. Once the script has had a task, even its frozen tensors may depend on its data."""
        return replace(offer, refusal=NO_OFFER, may_describe=offer.may_describe and self._updates.is_untouched)

    @override
    def prepare_task(self, task: wire.Task) -> wire.Task | None:
        """Let the script train only for a task that has no noised update yet, and only if ε is left for it."""
        if task.key.kind == TRAIN.name and task.key != self._allowed:
            if self._send_stored_update(task):
                return None
            if objection := self._updates.objection(task):
                self._gate.refuse(task.key, objection)
                return None
        self._allowed = task.key
        return task

    @override
    def begin_task(self, task: wire.Task, model: FLModel) -> None:
        """Note a training, so that it counts even if it ends without an update."""
        self._updates.begin(task.key.round if task.key.kind == TRAIN.name else None)

    @override
    def encode_result(self, result: Result) -> Announcement:
        """Return the noised update, or a result without tensors. Raises as `messages.encode` does, and StateError."""
        if result.is_of_training and isinstance(result.model, FLModel) and result.model.params is not None:
            return self._encode_update(result)
        self._updates.count()  # before the script's kept state is saved
        header, parts = messages.encode(result)
        return messages.announce(result.task, noised_results.declared(header, self._noise), parts)

    @override
    def end_task(self, task: wire.Task) -> None:
        """Check the task again if the server repeats it."""
        self._allowed = None

    def _send_stored_update(self, task: wire.Task) -> bool:
        """Answer a repeated task with its update, as a second noise would cost ε again. Return whether there is one."""
        stored = self._load_update(task)
        if stored is None:
            return False
        log.info("%s: sending the same noised update again", round_text(task.key.round))
        self._inner.submit(*stored)
        self._inner.done(task.key)
        return True

    def _encode_update(self, result: Result) -> Announcement:
        # What leaves is read back from the disk, so a repeated task gets exactly the same bytes.
        self._store_update(result)
        stored = self._load_update(result.task)
        if stored is None:
            raise StateError(f"{self._config.work}: the noised update was damaged on disk; the site trains again")
        return stored

    def _store_update(self, result: Result) -> None:
        """Noise an update, count its training, and store it with its header and the script's state."""
        model = result.model
        report = result.report_steps()
        parts = messages.flatten_parts(model, PARTS, self._config)
        result.forms["params"] = forms(parts["params"].layout)
        parts["params"] = messages.cast_params(result, parts["params"])

        digest = messages.model_digest(result.task)
        meta = messages.sendable_meta(model, self._config) | report
        header = Header(metrics=values.scores(model.metrics), meta=meta, params_type=ParamsType.DIFF, base=digest)
        header = noised_results.declared(header, self._noise)

        params_type = ParamsType(model.params_type or ParamsType.FULL)
        base = messages.open_base(self._config, digest)
        update = noised_results.noised(parts, params_type, base, result.config, self._find_training())
        self._updates.freeze(result.task, header.to_json(), update, model.keep)

    def _load_update(self, task: wire.Task) -> Announcement | None:
        stored = self._updates.frozen(task)
        if stored is None:
            return None
        header, update = stored
        return noised_results.leaving(task, header, update, self._config)
