"""Two sites with patched trainers against FedAvg by hand: optimizers and callbacks must not undo the global model."""
# ruff: noqa: D102, ARG002

import gc

import lightning.pytorch as lightning
import pytest
import torch
import transformers
from torch.utils.data import DataLoader

import fedjob
from fedjob import testing
from fedjob.api import Exchange, FedAvg
from harness.optimizers import Lookahead, Masters, MastersInGroups, ScheduleFree
from trainers.lightning_rounds import QUIET

pytestmark = pytest.mark.filterwarnings("ignore")
ROUNDS, STEPS = 3, 2
SITES = {"a": ([1.0, 0.5], 0.0), "b": ([2.0, -1.0], 3.0)}
TRAINERS = ["lightning", "hugging face", "hugging face with the script's optimizer"]


@pytest.fixture(autouse=True)
def _quick(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(gc, "collect", lambda *_: 0)


class Net(lightning.LightningModule):
    """Starts at zero, where copies of the weights look like any other state. offset: is not registered."""

    def __init__(self, optimize=None):
        super().__init__()
        self.weight, self.bias = torch.nn.Parameter(torch.zeros(2)), torch.nn.Parameter(torch.zeros(1))
        self.optimize, self.offset = optimize, torch.zeros(1)

    def forward(self, x, labels):
        return {"loss": (x @ self.weight + self.bias + self.offset - labels).square().mean()}

    def training_step(self, batch):
        return self(**batch)["loss"]

    def configure_optimizers(self):
        optimizer = self.optimize(self)
        return {"optimizer": optimizer, "lr_scheduler": {"scheduler": decay(optimizer), "interval": "step"}}


def decay(optimizer):
    return torch.optim.lr_scheduler.LambdaLR(optimizer, lambda step: 0.9**step)


def rows(site):
    x, label = SITES[site]
    return [{"x": torch.tensor(x), "labels": torch.tensor(label)}] * STEPS


def momentum(parameters):
    return torch.optim.SGD(parameters, 0.05, momentum=0.5)


def plain(parameters):
    return torch.optim.SGD(parameters, 0.05)


def federate(kind, optimize, callback=None, sites=SITES, exchange=Exchange(), **options):
    """Run a job. optimize: makes the optimizer for a model. callback: makes one for the trainer."""

    class Trainer(transformers.Trainer):
        def create_optimizer(self, model=None):
            self.optimizer = self.optimizer or optimize(self.model)
            return self.optimizer

        def create_scheduler(self, num_training_steps, optimizer=None):
            self.lr_scheduler = self.lr_scheduler or decay(self.optimizer.optimizer)
            return self.lr_scheduler

    def with_lightning(site):
        model, callbacks = Net(optimize), [callback()] if callback else []
        trainer = lightning.Trainer(max_epochs=1, accelerator="cpu", callbacks=callbacks, **QUIET)
        fedjob.patch(trainer, **options)
        while fedjob.is_running():
            trainer.fit(model, DataLoader(rows(site)))

    def with_hugging_face(site):
        model, callbacks = Net(optimize), [callback()] if callback else []
        arguments = transformers.TrainingArguments(
            "out", num_train_epochs=1, per_device_train_batch_size=1, max_grad_norm=0, save_strategy="no",
            report_to=[], use_cpu=True, disable_tqdm=True,
        )  # fmt: skip
        own = None if kind == "hugging face" else optimize(model)
        optimizers = own, own and decay(own)
        trainer = Trainer(model, arguments, train_dataset=rows(site), optimizers=optimizers, callbacks=callbacks)
        fedjob.patch(trainer, **options)
        while fedjob.is_running():
            trainer.train()

    script = with_lightning if kind == "lightning" else with_hugging_face
    scripts = {site: testing.Script(lambda site=site: script(site)) for site in sites}
    return testing.run(FedAvg(rounds=ROUNDS), None, scripts, exchange=exchange)


def by_hand(optimizer_of, fresh, sites=SITES):
    """Return the result of FedAvg. The learning rate decays over the whole job."""
    models = {site: Net() for site in sites}
    optimizers, weights = {}, Net().state_dict()
    for number in range(ROUNDS):
        for site, model in models.items():
            model.load_state_dict(weights)
            if fresh or site not in optimizers:
                optimizers[site] = optimizer_of(model.parameters())
            for step, row in enumerate(rows(site), number * STEPS):
                optimizers[site].param_groups[0]["lr"] = 0.05 * 0.9**step
                model.zero_grad()
                model(**row)["loss"].backward()
                optimizers[site].step()
        weights = {name: sum(each.state_dict()[name] for each in models.values()) / len(models) for name in weights}
    return weights


def warnings_of(job):
    return {(each.reason, each.message) for each in job.warnings}


@pytest.mark.sample(2)
@pytest.mark.parametrize("kind", TRAINERS)
@pytest.mark.parametrize("masters", [Masters, MastersInGroups])
def test_master_weights_follow_the_global_model_and_momentum_continues(kind, masters):
    job = federate(kind, lambda model: masters(model.parameters(), 0.05, momentum=0.5))
    torch.testing.assert_close(job.params, by_hand(momentum, fresh=False))
    assert warnings_of(job) == set()


@pytest.mark.sample(1)
@pytest.mark.parametrize("kind", TRAINERS)
def test_slow_weights_start_from_the_global_model(kind):
    job = federate(kind, lambda model: Lookahead(plain(model.parameters()), 1))
    torch.testing.assert_close(job.params, by_hand(lambda each: Lookahead(plain(each), 1), fresh=True))
    assert warnings_of(job) == set()


@pytest.mark.parametrize("kind", TRAINERS)
def test_an_optimizer_that_cannot_follow_starts_afresh_and_is_named(kind):
    job = federate(kind, lambda model: ScheduleFree(model.parameters(), 0.05))
    torch.testing.assert_close(job.params, by_hand(lambda each: ScheduleFree(each, 0.05), fresh=True))
    [(reason, message)] = warnings_of(job)
    assert reason == "OptimizerReset"
    assert "the optimizer ScheduleFree starts afresh in each round" in message


@pytest.mark.sample(2)
@pytest.mark.parametrize("kind", TRAINERS)
@pytest.mark.parametrize(
    "optimizer_of", [lambda each: ScheduleFree(each, 0.05), lambda each: Lookahead(plain(each), 3)]
)
def test_a_single_site_continues_any_optimizer(kind, optimizer_of):
    job = federate(kind, lambda model: optimizer_of(model.parameters()), sites=["b"])
    torch.testing.assert_close(job.params, by_hand(optimizer_of, fresh=False, sites=["b"]), rtol=0, atol=1e-7)
    assert warnings_of(job) == set()


@pytest.mark.sample(3)
@pytest.mark.parametrize("kind", TRAINERS)
@pytest.mark.parametrize(
    "optimizer_of",
    [
        lambda each: torch.optim.Adam(each, 0.05),
        lambda each: MastersInGroups(each, 0.05, momentum=0.5),
        lambda each: ScheduleFree(each, 0.05),
    ],
)
def test_a_fresh_optimizer_continues_only_the_schedule(kind, optimizer_of):
    job = federate(kind, lambda model: optimizer_of(model.parameters()), fresh_optimizer=True)
    torch.testing.assert_close(job.params, by_hand(optimizer_of, fresh=True))
    assert warnings_of(job) == set()


@pytest.mark.nightly
def test_a_wrapper_with_its_own_format_continues():
    class Nested(Masters):
        def state_dict(self):
            return {("inner", 0): super().state_dict()}

        def load_state_dict(self, state_dict):
            super().load_state_dict(state_dict["inner", 0])

    job = federate("lightning", lambda model: Nested(model.parameters(), 0.05, momentum=0.5))
    torch.testing.assert_close(job.params, by_hand(momentum, fresh=False))


def with_offset(model):
    return plain([*model.parameters(), model.offset.requires_grad_()])


@pytest.mark.parametrize("kind", TRAINERS[:2])
def test_a_trained_tensor_outside_the_state_dict_is_named(kind):
    with pytest.raises(fedjob.JobFailed, match=r"TensorsNotExchanged: .*SGD trains .* state dict: offset"):
        federate(kind, with_offset)


@pytest.mark.nightly
def test_a_group_that_training_adds_is_named():
    class Adding(lightning.Callback):
        def on_train_batch_start(self, trainer, model, _, number):
            if number == 1:
                trainer.optimizers[0].add_param_group({"params": [model.offset.requires_grad_()], "initial_lr": 0.05})
                scheduler = trainer.lr_scheduler_configs[0].scheduler
                scheduler.base_lrs.append(0.05)
                scheduler.lr_lambdas.append(scheduler.lr_lambdas[0])

    with pytest.raises(fedjob.JobFailed, match=r"TensorsNotExchanged: .*offset"):
        federate("lightning", lambda model: plain(model.parameters()), Adding)


def test_tensors_that_the_job_keeps_local_get_no_warning():
    assert warnings_of(federate("lightning", with_offset, exchange=Exchange(include=["weight"]))) == set()


class Averaging(lightning.Callback, transformers.TrainerCallback):
    """Keeps an average of the weights over all rounds. swaps: after each step, training continues from it."""

    def __init__(self, swaps):
        self.swaps, self.average = swaps, torch.zeros(2)

    def on_step_end(self, *_, model, **__):
        self.average.lerp_(model.weight.detach(), 0.5)
        if self.swaps:
            model.weight.data.copy_(self.average)

    def on_train_batch_end(self, trainer, model, *_):
        self.on_step_end(model=model)

    def on_train_end(self, *_, **__):
        pass


@pytest.mark.parametrize("kind", TRAINERS[:2])
@pytest.mark.parametrize("swaps", [False, True])
def test_a_callback_that_swaps_in_earlier_weights_is_named(kind, swaps):
    def run():
        return federate(kind, lambda model: plain(model.parameters()), lambda: Averaging(swaps))

    if swaps:
        with pytest.raises(fedjob.JobFailed, match=r"ModelNotLoaded: .* the callback Averaging replaced weight"):
            run()
    else:
        assert warnings_of(run()) == set()


def test_state_that_a_gpu_saved_loads_without_one(monkeypatch):
    expected = federate("lightning", lambda model: momentum(model.parameters()), exchange=Exchange(include=["weight"]))
    monkeypatch.setattr(torch.serialization, "location_tag", lambda _: "cuda:7")
    job = federate("lightning", lambda model: momentum(model.parameters()), exchange=Exchange(include=["weight"]))
    assert job.file == expected.file
