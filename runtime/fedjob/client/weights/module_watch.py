"""A site's part in keeping the global model whole: it compares frozen tensors, and sends or names those that change."""

from __future__ import annotations

import logging
import sys
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from ...api.defects import Defect
from ...api.globs import fits_name
from ...errors import RemoteProtocolError
from ...model import FLModel
from ...model.description import Description, listed, unpacked
from ...model.header import Header, read_header
from ...model.model_settings import ModelSettings
from ...model.task_kinds import DESCRIBE, OFFER
from ...telemetry.warnings import MODEL_NOT_LOADED
from ...tensors import precision
from ..messages import task_meta
from . import adapters, leaves, left_behind
from .frozen import FrozenTensors, Gather, is_module, tensors
from .keras_statistics import KerasStatistics
from .offered import OfferedTensors
from .optimizer_watch import OptimizerWatch

if TYPE_CHECKING:
    from ...api.config import SiteConfig
    from ...transport.wire import wire_pb2 as wire

_MERGED = (
    "the adapter is still merged into its base, so the global model has no effect; call merge_adapter() only after the "
    "last round, or on a copy of the model"
)
log = logging.getLogger("fedjob")


class ModuleWatch:
    """The module that the script trains, beside the global model. warn: takes a reason and a message."""

    def __init__(
        self, config: SiteConfig, warn: Callable[[str, str], None], report_defect: Callable[[Defect], None]
    ) -> None:
        self._config, self._warn = config, warn
        self._report_defect = report_defect
        self.chosen = precision.chooser(config.include) or (lambda _: True)
        self.frozen: FrozenTensors | None = None  # None until the script passes a module
        self.tokenizer: Any = None  # or processor, of a patched trainer
        self._settings: ModelSettings | None = None
        self.start = ""  # for `Description.start`
        self.recorded_start = ""  # in the description of the latest task
        self._offered = OfferedTensors()
        self._travelling: Collection[str] = ()
        self._own_loop = False  # the script chooses what it sends
        self._warned: set[str] = set()
        self._optimizers: OptimizerWatch | None = None  # until the round's result
        self._keras: KerasStatistics | None = None  # until the first round's result
        self._rounds = 0  # in which this process has trained
        self.steps_may_have_missed = False  # see `OptimizerWatch.may_have_missed`; of the latest result

    @property
    def grows(self) -> bool:
        """Whether the server adds tensors to the global model. They would bypass the job's filters, noise and masks."""
        config = self._config
        return config.traits.accepts_new_tensors and not (config.filters or config.noise or config.masking)

    @property
    def module(self) -> Any:
        """The watched module; None without one."""
        return self.frozen.module if self.frozen is not None else None

    @property
    def is_patched_trainer(self) -> bool:
        """Whether a patched trainer chooses what is sent."""
        return self.frozen is not None and not self._own_loop

    def watch(self, module: Any, gather: Gather = lambda each: each) -> FrozenTensors:
        """Watch this module from now on."""
        if self.frozen is None or not self.frozen.is_of(module):
            self.frozen = FrozenTensors(module, self._config.include, gather)
            if not self._own_loop:  # such a script may still pass the tensors as `keep`
                self._check_include(keep=None)
        return self.frozen

    def note_offer(self, offer: Any) -> None:
        """Remember the tensors of the script's offer, without keeping them in memory."""
        if not self.is_patched_trainer and not self._config.traits.trains_freely:
            self._offered = OfferedTensors(offer)

    def received_into(self, task: wire.Task, module: Any, received: FLModel) -> None:
        """Watch the module that a script's own loop has passed to `receive`, if any. Raises as `compare` does."""
        if is_module(module) and isinstance(received.params, Mapping) and not self._config.traits.exchanges_activations:
            self._own_loop = True
            self.watch(module)
            self.compare(task, received.params)

    def compare(self, task: wire.Task, travelling: Collection[str]) -> None:
        """Raise ValueError if the module's other tensors, or its adapter, are not those of the job's model."""
        assert self.frozen is not None
        self._travelling = tuple(travelling)
        known = _of_job(task)
        self.recorded_start = known.start
        if why := self.frozen.describe(travelling).mismatch(known):
            raise ValueError(why)
        self._check_labels(known.settings)
        if adapters.is_merged(self.module):
            self._report_defect(Defect(MODEL_NOT_LOADED, _MERGED))

    def _check_labels(self, settings: ModelSettings | None) -> None:
        """Report a shared classifier of transformers whose outputs mean other classes here than in the job's model."""
        assert self.frozen is not None
        traits = self._config.traits
        if settings is None or not traits.has_global_model or traits.trains_freely:
            return
        from .settings import explain_other_labels

        difference = explain_other_labels(self.module, settings)
        if not difference:
            return
        has_personal_layers = any(each.requires_grad for each in self.frozen.list_rest(self._travelling).values())
        if not has_personal_layers:
            self._report_defect(Defect("InputsDiffer", difference))

    def begin_training(self, exchanged: Collection[str]) -> None:
        """Record what this round trains. exchanged: the names in the global model."""
        if self.is_patched_trainer:
            return
        self._rounds += 1
        self._optimizers = OptimizerWatch()
        if self._rounds == 1:
            self._offered.follow(lambda name: name not in exchanged and self.chosen(name), exchanged)
            self._keras = None if self._config.traits.trains_freely else KerasStatistics()

    def outgoing(self, model: FLModel) -> FLModel:
        """Return a result of a script's own loop under the names of the global model; report what it leaves behind."""
        optimizers, self._optimizers = self._optimizers, None
        if self.is_patched_trainer or getattr(model, "params", None) is None:
            return model
        self.steps_may_have_missed = optimizers is not None and optimizers.may_have_missed(model.params)
        if optimizers is not None:
            self._check_offered(model, optimizers)
            if self._rounds == 1:
                self._check_optimizers(model, optimizers)
                self._check_keras(model)
        if self.frozen is None or not isinstance(model.params, Mapping):
            return model
        if optimizers is not None:
            self._check_module(model, optimizers)
        renamed = {own: name for name, own in self.frozen.own_names(self._travelling).items() if own != name}
        if renamed.keys().isdisjoint(model.params):
            return model
        return replace(model, params={renamed.get(name, name): value for name, value in model.params.items()})

    def keeps_tensors(self, result: FLModel) -> bool:
        """Return whether an update leaves tensors at the site that may be part of the model which the script scores."""
        traits = self._config.traits
        if result.params is None or not traits.has_global_model:
            return False
        if self.frozen is not None and self._config.include:
            rest = self.frozen.list_rest(self._travelling)
            learned = (name for name, each in rest.items() if each.requires_grad or name.endswith("running_mean"))
            if not all(map(self.chosen, learned)):
                return True
        return not self.is_patched_trainer and left_behind.may_keep_weights(result)

    def described(self, task: wire.Task, announce: wire.Announce, offered: Any = None) -> wire.Announce:
        """Return an offer or a result with the module's description, if the job has none yet."""
        if self.frozen is None or announce.declined or task.key.HasField("sender"):
            return announce
        names = [name for name in offered if self.chosen(name)] if isinstance(offered, Mapping) else self._travelling
        known, header = _of_job(task), read_header(announce.header)
        own = replace(self.frozen.describe(names), settings=self._find_settings(task, known), start=self.start)
        if isinstance(header, Header) and known.completed(own) != known:
            announce.header = header.described(self._restrict(own, task, known).packed()).to_json()
        return announce

    def _find_settings(self, task: wire.Task, known: Description) -> ModelSettings | None:
        """Return the settings of a Hugging Face model, if the job lacks them. A trainer completes them as it starts."""
        assert self.frozen is not None
        is_early = task.key.kind == OFFER.name and not self._config.traits.models_stay_at_sites
        is_known = known.settings is not None and not known.settings.missing
        only_evaluates = self._config.evaluate_only or self._config.job_only_evaluates
        if is_early or is_known or only_evaluates or "transformers" not in sys.modules:
            return None
        from .settings import find_settings

        self._settings = self._settings or find_settings(self.frozen.module, self.tokenizer)
        return self._settings

    def _restrict(self, own: Description, task: wire.Task, known: Description) -> Description:
        """Return a description with only the sketches that may leave. No noise or mask covers them."""
        config = self._config
        new = own.without(known.frozen)  # hashes alone would fail a comparison that the site has passed
        if config.noise or config.job_only_evaluates:
            return new.without_sketches().without(own.find_decomposed())
        offers_weights = task.key.kind == OFFER.name and not task_meta(task).get(DESCRIBE)
        if (config.masking or config.withhold_metrics) and not offers_weights:
            return new.with_needed_sketches()
        return own

    def warn_once(self, reason: str, message: str) -> None:
        """Warn, unless this process has for the same reason."""
        if reason not in self._warned:
            self._warned.add(reason)
            self._warn(reason, message)

    # --------------------------------------------------------------------------------- tensors beside the global model

    def report_changed(self, what: str, names: Collection[str]) -> None:
        """Report tensors outside the global model whose values training has changed. what: precedes their names."""
        if self._config.noise is None:
            self._report_unexchanged(what, names)
        elif names:  # the finding depends on the data, and has no noise
            log.warning("%s: %s", what, listed(list(names)))

    def _report_unexchanged(self, what: str, names: Collection[str]) -> None:
        if names:
            self._report_defect(Defect("TensorsNotExchanged", f"{what}: {listed(list(names))}", names=tuple(names)))

    def _check_offered(self, result: FLModel, optimizers: OptimizerWatch) -> None:
        """Report the tensors that the script has offered and trained, and that the initial model lacks."""
        offered = self._offered
        if not offered.follows_any:
            return
        if self.module is not None and offered.names <= tensors(self.module).keys():
            return  # see `_check_module`

        if self._config.noise is None:
            lost = left_behind.find_lost(offered.find_changed(), offered.find_replaced(), result, offered.names)
        else:
            # Whether values change depends on the data, so every array counts that may be trained.
            followed = offered.list_tensors().items()
            trained = {name: each for name, each in followed if not leaves.is_tensor(each) or optimizers.trains(each)}
            lost = left_behind.find_lost(trained, offered.list_released(), result, offered.names)
        self._report_unexchanged("the script trains offered tensors that spec.model.initial lacks", lost)

    def _check_optimizers(self, result: FLModel, optimizers: OptimizerWatch) -> None:
        lost = optimizers.left_behind(result.params, result.keep, self.module, self.chosen)
        self._report_unexchanged("the model's optimizer also trains parameters that the site does not send", lost)

    def _check_keras(self, result: FLModel) -> None:
        statistics, self._keras = self._keras, None
        if statistics is not None:
            what = "the script must send model.weights instead of trainable_weights, as training also changes"
            self.report_changed(what, statistics.find_lost(result, self.chosen))

    def _check_module(self, result: FLModel, optimizers: OptimizerWatch) -> None:
        """Report the tensors of the watched module that training changes, and that the global model lacks."""
        assert self.frozen is not None
        rest = self.frozen.list_rest(self._travelling)
        if self._config.noise is None:
            names = self.frozen.changed(self._travelling) if rest else []
        else:  # whether values change depends on the data
            names = [name for name, each in rest.items() if optimizers.trains(each)]
        # Integers, such as the batch counter of a BatchNorm, do not take part in a prediction.
        trained = {name: rest[name] for name in names if self.chosen(name) and rest[name].is_floating_point()}
        lost = left_behind.find_unsaved(trained, result.keep)
        self._report_unexchanged("training changes tensors that the global model lacks", lost)
        if self._rounds == 1:
            self._check_include(result.keep)

    def _check_include(self, keep: Any) -> None:
        """Report what a pattern such as `*lora_*` leaves behind, although the adapter is of no use without it."""
        if not precision.choosing(self._config.include):
            return
        own, drawn = tensors(self.module), set(map(id, adapters.drawn(self.module)))
        unread = adapters.replaced(own)
        needed = [n for n, each in own.items() if (id(each) in drawn or ".modules_to_save." in n) and n not in unread]
        unwanted = [pattern[1:] for pattern in self._config.include if pattern.startswith("!")]
        left = {n: own[n] for n in needed if not self.chosen(n) and not any(fits_name(each, n) for each in unwanted)}
        self._report_unexchanged(
            "spec.model.exchange.include omits tensors that are not in the base model's checkpoint",
            left_behind.find_unsaved(left, keep),
        )


def _of_job(task: wire.Task) -> Description:
    header = read_header(task.header) if task.header and not task.key.HasField("sender") else None
    try:
        return unpacked(header.description) if isinstance(header, Header) and header.description else Description()
    except ValueError as e:
        raise RemoteProtocolError(f"invalid task from the server: {e}") from e
