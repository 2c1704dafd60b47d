"""`fit`, `validate`, `test` and `predict` of a patched trainer: each starts from the global model of the task.

The module receives it where Lightning would load a checkpoint: after `setup` and `configure_model`, which may build or
load layers, and before the optimizers are made.
"""

from __future__ import annotations

import atexit
import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from ... import client as api
from ...base.signatures import signature_of
from ...model import FLModel
from .. import random_state, weights
from ..exchange import ModelExchange
from ..patches import Patches, nothing, overridden
from ..repeated_metrics import add_metrics
from ..shards import ShardedExchange
from ..snapshot import Snapshot
from . import callbacks, switches
from .classes import is_a, package_of
from .evaluated_rows import EvaluatedRows
from .round import Left, Length, Round, write_counters
from .setup_hooks import SetupHooks

log = logging.getLogger("fedjob")
_NO_STEP = "fit() took no step: the training data is empty, a limit is 0, or training_step skipped every batch"
_METRIC_ATTRIBUTES = ("callback_metrics", "logged_metrics", "progress_bar_metrics")


class _Site:
    """What the trainers of a process share: a script may make a new one in each round."""

    def __init__(self, sharded: bool) -> None:
        self.exchange = ShardedExchange() if sharded else ModelExchange()
        self.client = client = self.exchange.client
        self.hooks = SetupHooks(client.config.work / f"lightning-setup-{client.ranks.rank}.pt")
        self.states = callbacks.CallbackStates(client.warn)
        self.left: Left | None = None
        self.has_trained = False
        self.fit_metrics: dict[str, dict[str, Any]] = {}  # by the trainer's attribute, after the latest round
        self._received: FLModel | None = None
        self._global: Snapshot | None = None  # until the training starts
        atexit.register(self.hooks.tear_down)

    def receive(self, module: Any, device: Any) -> FLModel | None:
        """Write the global model into a module, whatever it has held since the task began."""
        received = self.exchange.receive(module, device)
        if received is None:
            self._global = None
        elif received is not self._received or not isinstance(self.exchange, ShardedExchange):
            self._global = None  # free the old copy first
            self._global = Snapshot(module, received.params)
        elif self._global is not None:  # shards are scattered once for each task
            self._global.write(module)
        else:
            raise RuntimeError(
                "an earlier fit() of this round has failed and left the global model partly trained; let its error "
                "end the script, which then starts the round again"
            )
        self._received = received
        return received

    def undo_hooks(self, module: Any, release: bool = False) -> None:
        """Write the global model again if the hooks at the start of a run have changed it."""
        assert self._global is not None
        assert self._received is not None
        if changed := self._global.changed(module):
            buffers = {name.replace("_orig_mod.", "") for name, _ in module.named_buffers()}
            if not buffers.issuperset(changed):
                log.warning("a hook changed %s before the first batch; restoring the global model", changed[0])
            if self._received.current_round or not buffers.issuperset(changed):  # else, statistics of the data
                self._global.write(module)
        if release:
            self._global = None


_sites: dict[Any, _Site] = {}  # by client


class Tasks:
    """The methods that replace a trainer's own."""

    def __init__(self, trainer: Any, fresh_optimizer: bool = False) -> None:
        self._trainer, self._fresh_optimizer = trainer, fresh_optimizer
        self._length: Length | None = None
        self._limits: Length | None = None  # of the trainer at the latest `fit`
        self._own = {name: getattr(trainer, name) for name in ("fit", "validate", "test", "predict")}
        self._is_sharded = is_a(trainer.strategy, "ModelParallelStrategy")
        for closed in [each for each in _sites if each.closed]:
            atexit.unregister(_sites.pop(closed).hooks.tear_down)
        client = api.joined()
        self._site = _sites[client] = _sites.get(client) or _Site(self._is_sharded)
        self._exchange = self._site.exchange

    def validate(self, *args: Any, **options: Any) -> Any:
        """Score the global model before `fit`, for the metrics of the round; the module as it is after `fit`."""
        rows = EvaluatedRows(self._trainer)
        with Patches() as patches:
            patches.wrap(self._trainer.validate_loop, "_evaluation_step", rows.count_step)
            found, is_global = self._score("validate", args, options)
        if is_global:
            metrics = {name: value for each in found for name, value in each.items()}
            add_metrics(self._exchange, metrics, rows.by_metric(found))
        return found

    def test(self, *args: Any, **options: Any) -> Any:
        """Test the model that `validate` would score. The result stays at the site."""
        return self._score("test", args, options)[0]

    def predict(self, *args: Any, **options: Any) -> Any:
        """Predict with the model that `validate` would score. The result stays at the site."""
        return self._score("predict", args, options)[0]

    def fit(
        self, model: Any, train_dataloaders: Any = None, val_dataloaders: Any = None, datamodule: Any = None,
        ckpt_path: Any = None, **options: Any,
    ) -> None:  # fmt: skip
        """Train the global model for one round, and send the result."""
        trainer, site, client = self._trainer, self._site, self._site.client
        if callbacks.tunes(trainer):
            self._own["fit"](model, train_dataloaders, val_dataloaders, datamodule, ckpt_path, **options)
            return
        if ckpt_path is not None or trainer._checkpoint_connector._user_managed:
            raise ValueError(
                "fit(ckpt_path=…): the weights come from the server, and the state of the last round is kept"
            )
        length, rounds = self._round_length(), list[Round]()
        trainer.should_stop = False  # Lightning 2.4, which NeMo needs, keeps it from the last `fit`

        def start(received: FLModel | None, patches: Patches, unchanged: list[Any]) -> None:
            if received is None or client.get_task_name() == "validate":
                raise package_of(trainer).utilities.exceptions._TunerExitException  # ends `fit` in good order
            left, site.left = site.left, None
            undo = lambda: site.undo_hooks(trainer.lightning_module, release=True)  # noqa: E731
            rounds.append(
                Round(trainer, self._exchange, received, length, left, unchanged, undo, self._fresh_optimizer)
            )
            rounds[0].steer(patches)

        with self._steered(model, start, of_task=True, trains=True), overridden(client.scores, ignored=True):
            self._own["fit"](model, train_dataloaders, val_dataloaders, datamodule, **options)
        if rounds:
            site.fit_metrics = {name: dict(getattr(trainer, name)) for name in _METRIC_ATTRIBUTES}
            self._send(rounds[0])
            return
        if client.at_hand:
            if self._exchange.should_evaluate(has_data=trainer.enable_validation):
                data = train_dataloaders if is_a(train_dataloaders, "LightningDataModule") else datamodule
                self.validate(model, val_dataloaders, datamodule=data)
            self._exchange.send_metrics()
        # This call has cleared the trainer's metrics without training, and the script may go on to read them.
        for name, metrics in site.fit_metrics.items():
            getattr(trainer, name).update(metrics | getattr(trainer, name))

    def _round_length(self) -> Length:
        """Return the length of the next round, which follows the trainer's limits if the script has changed them."""
        limits = Length.of(self._trainer)
        if self._length is None or self._limits is None:
            self._length = limits
        elif limits != self._limits:
            epochs = _follow_limit(limits.epochs, self._limits.epochs, self._length.epochs)
            steps = _follow_limit(limits.steps, self._limits.steps, self._length.steps)
            self._length = Length(epochs, steps)
        self._limits = limits
        return self._length

    def _send(self, training: Round) -> None:
        trainer, site = self._trainer, self._site
        if steps := training.steps:
            training.warn_of_losses()
            examples, state = training.read()
            state["callbacks"] = site.states.read(trainer, training.number)
            site.left = training.left
            site.has_trained = True
            self._exchange.send(trainer.lightning_module, examples, steps, state)
        else:
            self._exchange.skip(_NO_STEP)
        callbacks.end_round(trainer)

    def _score(self, method: str, args: tuple[Any, ...], options: dict[str, Any]) -> tuple[Any, bool]:
        """Call a method that does not train. Return its result, and whether that is of the global model."""
        trainer, own = self._trainer, self._own[method]
        if callbacks.tunes(trainer):
            return own(*args, **options), False
        call = signature_of(own).bind(*args, **options)
        model = call.arguments.get("model")
        model = trainer.lightning_module if model is None else model
        of_checkpoint = call.arguments.get("ckpt_path") is not None or trainer._checkpoint_connector._user_managed
        at_hand = self._exchange.at_hand and model is not None
        is_global = at_hand and not of_checkpoint
        if is_global:
            call.arguments["model"] = model  # without one, Lightning loads the site's best checkpoint

        def start(received: FLModel | None, patches: Patches, _: list[Any]) -> None:
            if is_global and received is None:
                raise package_of(trainer).utilities.exceptions._TunerExitException
            if is_global:
                write_counters(trainer, self._exchange.state or {})
                loop = getattr(trainer, f"{method}_loop")
                patches.wrap(loop, "_on_predict_epoch_start" if method == "predict" else "_on_evaluation_epoch_start", undo)  # fmt: skip

        def undo(start_epoch: Any, *args: Any) -> None:
            self._site.undo_hooks(trainer.lightning_module)
            start_epoch(*args)

        before = Snapshot(model, weights.all_of(model)) if at_hand and of_checkpoint else None
        scores = overridden(self._site.client.scores, ignored=not is_global or method != "validate")
        try:
            with random_state.preserved(), scores, self._steered(model, start, of_task=is_global, trains=False):
                found = own(*call.args, **call.kwargs)
        finally:
            if before is not None:  # a checkpoint also replaces the tensors that do not travel
                before.write(model)
        if is_global and not self._exchange.at_hand:
            return [], False
        return found, is_global

    @contextmanager
    def _steered(self, model: Any, start: Callable[..., None], of_task: bool, trains: bool) -> Iterator[None]:
        """Steer one call of the trainer. start: called once the module has the model of the task, if it is of one."""
        trainer, site = self._trainer, self._site
        carried: dict[str, Any] = {}
        unchanged: list[Any] = []
        if self._is_sharded and of_task and trainer.lightning_module is not model:
            _shard(trainer, model)
        trainable = [each for each in model.parameters() if each.requires_grad] if of_task else []

        def before_setup(prepare_data: Any) -> None:
            callbacks.check(trainer.callbacks)  # now with those of `configure_callbacks`
            if not trains:
                patches.set(trainer, "callbacks", callbacks.for_scoring(trainer.callbacks))
            if site.has_trained:
                callbacks.expect_checkpoints(trainer.callbacks, patches)
            carried.update(site.states.before_setup(trainer))
            unchanged.extend(site.hooks.steer(trainer, until_set_up, patches))
            prepare_data()

        def after_setup(set_up_strategy: Any, _: Any) -> None:
            until_set_up.close()
            received = self._receive(trainable) if of_task else None
            site.states.restore(trainer, carried, self._exchange.state if received is not None else None)
            start(received, patches, unchanged)
            set_up_strategy(trainer)

        with Patches() as patches, Patches() as until_set_up:
            checkpoints = trainer._checkpoint_connector
            if of_task:  # Lightning also loads checkpoints unasked: after an exception, or under Slurm
                patches.set(checkpoints, "_select_ckpt_path", nothing)
            patches.set(checkpoints, "restore_callbacks", nothing)
            patches.set(checkpoints, "restore_datamodule", nothing)
            patches.wrap(trainer._data_connector, "prepare_data", before_setup)
            patches.wrap(trainer.strategy, "setup", after_setup)
            yield

    def _receive(self, trainable: list[Any]) -> FLModel | None:
        """Receive the model. trainable: before `setup`, which may freeze layers that training unfreezes later."""
        module = self._trainer.lightning_module
        if is_a(precision := self._trainer.precision_plugin, "HalfPrecision", "DoublePrecision"):
            precision.convert_module(module)  # so that the site offers the dtype that it will send
        frozen = switches.read(module)
        for each in trainable:
            each.requires_grad = True
        try:
            with random_state.preserved():
                return self._site.receive(module, self._trainer.strategy.root_device)
        finally:
            switches.write(module, frozen)


def _follow_limit(limit: int, former_limit: int, length: int) -> int:
    """Return the epochs or steps of a round under a trainer's new limit.

    In plain Lightning, limits count from the first `fit`. A script that raises one by a round's length therefore asks for
    one more round of that length.
    """
    return length if limit in (former_limit, former_limit + length) else limit


def _shard(trainer: Any, model: Any) -> None:
    """Shard a module and give it memory, as `fit` would, so that it can receive the global model before."""
    model.trainer, strategy = trainer, trainer.strategy
    strategy.connect(model)
    strategy.setup_environment()
    with strategy.tensor_init_context(), trainer.precision_plugin.module_init_context():
        model.configure_model()
    strategy.setup(trainer)
