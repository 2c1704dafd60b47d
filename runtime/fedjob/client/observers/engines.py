"""Makes the master weights of a DeepSpeed engine follow the global model, on every rank."""

from __future__ import annotations

import weakref
from typing import Any, override

from ...api.config import SiteConfig
from ...model import FLModel
from ...transport.wire import wire_pb2 as wire
from ..observer import Observer
from ..weights import zero, zero_support
from ..weights.engines import find_engine
from ..weights.module_watch import ModuleWatch
from ..weights.optimizer_watch import watch_steps


class EngineRefresh(Observer):
    """Acts just before the first step after `receive`, so it does not matter how the script has loaded the model."""

    def __init__(self, config: SiteConfig, module_watch: ModuleWatch) -> None:
        self._config = config
        self._module_watch = module_watch
        self._stepped = weakref.WeakSet[Any]()  # optimizers, since the last `receive`

    @override
    def on_receive_into(self, task: wire.Task, module: Any, model: FLModel) -> None:
        """Describe partitioned frozen tensors now, while every rank takes part."""
        if zero.find_partitioned(module):
            names = list(model.params)
            self._module_watch.watch(zero.choose_module(module, names), zero.gather).describe(names)

    @override
    def on_hand_over(self, model: FLModel, *, is_in_place: bool, may_wait: bool) -> None:
        """Wait for the next step of each optimizer."""
        self._stepped.clear()
        if zero.is_loaded():
            watch_steps(self)

    def note_step(self, optimizer: Any) -> None:
        """Refresh the master weights on which an optimizer is about to step. Raises ValueError if it cannot."""
        if optimizer in self._stepped:
            return
        self._stepped.add(optimizer)
        if (engine := find_engine(optimizer)) is None:
            return
        zero_support.check_engine(engine)
        if (noise := self._config.noise) is not None and noise.unit == "Record":
            raise zero_support.refusal("engine and spec.privacy.differential.unit Record", "use the unit Site")
        if engine.zero_optimization_stage():
            for parameter in engine.module.parameters():
                zero.refresh_master(parameter)
        elif hasattr(engine.optimizer, "refresh_fp32_params"):
            engine.optimizer.refresh_fp32_params()
