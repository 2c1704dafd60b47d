"""Rounds of a patched Lightning trainer: each starts from the global model, and together they are one long `fit`."""

import collections

import lightning.pytorch as lightning
import numpy as np
import pytest
import torch
from lightning.pytorch import callbacks
from torch.optim import lr_scheduler
from torch.utils.data import BatchSampler, DataLoader, SubsetRandomSampler, WeightedRandomSampler, random_split

import fedjob
from fedjob import testing
from fedjob.api import FedAvg, Privacy
from fedjob.training.exchange import ModelExchange
from trainers.lightning_rounds import DATA, Net, Stream, forget, loader, run, trainer

pytestmark = pytest.mark.filterwarnings("ignore")
ROUNDS = 3


@pytest.fixture(autouse=True)
def _elsewhere(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)  # trainers write checkpoints


def reasons(job):
    return {each.reason for each in job.warnings}


def cosine(optimizer, of):
    return lr_scheduler.CosineAnnealingLR(optimizer, of.max_epochs)


def one_cycle(optimizer, of):
    return {
        "scheduler": lr_scheduler.OneCycleLR(optimizer, 0.1, int(of.estimated_stepping_batches)),
        "interval": "step",
    }


def halving(optimizer, _):
    return lr_scheduler.StepLR(optimizer, 1, 0.5)


def plateau(optimizer, _):
    scheduler = lr_scheduler.ReduceLROnPlateau(optimizer, "max", patience=0)
    return {"scheduler": scheduler, "monitor": "error", "strict": False}


class Split(lightning.LightningDataModule):
    """Draws from every generator, in every hook."""

    def prepare_data(self):
        """Draw."""
        self.held_out = int(np.random.randint(1, 3)) * 4

    def setup(self, **_):
        """Split."""
        self.train, self.other = random_split(DATA, [20 - self.held_out, self.held_out])

    def train_dataloader(self):
        """Take a part of the split, which depends on the epoch."""
        size = 8 + self.trainer.current_epoch % 2 * 4
        part, _ = random_split(self.train, [size, len(self.train) - size])
        return DataLoader(part, 4, shuffle=True)

    def val_dataloader(self):
        """Take the rest."""
        return DataLoader(self.other, 4)


class Pair(Net):
    """Two optimizers, each of which counts a step."""

    automatic_optimization = False

    def training_step(self, batch):
        """Step both."""
        for optimizer in self.optimizers():
            optimizer.zero_grad()
            self.manual_backward(super().training_step(batch))
            optimizer.step()

    def configure_optimizers(self):
        """Make one for each part."""
        return [torch.optim.Adam(part.parameters(), 0.02) for part in (self.backbone, self.head)]


class Annealed(Net):
    """Builds a layer late, and takes a factor from the start of each epoch."""

    def setup(self, **_):
        """Replace the head."""
        self.head = torch.nn.Linear(8, 1)

    def on_train_epoch_start(self):
        """Set the factor."""
        self.factor = 1 + self.current_epoch

    def training_step(self, batch):
        """Scale the loss."""
        return self.factor * super().training_step(batch)


class Thawing(Net):
    """Unfreezes its backbone in the second epoch."""

    def setup(self, **_):
        """Freeze."""
        self.backbone.requires_grad_(False).eval()

    def on_train_epoch_start(self):
        """Unfreeze."""
        if self.current_epoch == 1:
            self.backbone.requires_grad_(True).train()
            self.trainer.optimizers[0].add_param_group({"params": self.backbone.parameters(), "lr": 0.003})


class Memory(lightning.Callback):
    """A user's callback, whose state decides the learning rate."""

    def setup(self, *_, **__):
        """Start."""
        self.state = {"last": collections.deque(maxlen=3), "counts": np.zeros(2)}

    def on_train_batch_end(self, of, _, output, *__):
        """Remember the loss."""
        self.state["last"].append(float(output["loss"]))
        self.state["counts"] += 1
        of.optimizers[0].param_groups[0]["lr"] = 0.01 / float(sum(self.state["last"]) + self.state["counts"][0])

    def state_dict(self):
        """Return the state."""
        return self.state

    def load_state_dict(self, state):
        """Take the state."""
        self.state = state


def case(module=Net, schedule=None, data=loader, with_callbacks=list, **options):
    return module, schedule, data, with_callbacks, options if "max_steps" in options else {"max_epochs": 1, **options}


CASES = {
    "cosine": case(schedule=cosine, max_epochs=2),
    "one cycle, limited and accumulated": case(schedule=one_cycle, limit_train_batches=3, accumulate_grad_batches=2),
    "plateau, rarely validated": case(schedule=plateau, check_val_every_n_epoch=2, max_epochs=3),
    "double precision": case(precision="64-true"),
    "barebones": case(barebones=True),
    "progress bar": case(max_steps=3, enable_progress_bar=True, enable_checkpointing=True),
    "loader with a generator": case(data=lambda: loader(generator=torch.Generator().manual_seed(1))),
    "within epochs": case(schedule=halving, max_steps=4),
    "within epochs, unshuffled": case(schedule=one_cycle, data=lambda: loader(shuffle=False), max_steps=3),
    "within epochs, accumulated": case(max_steps=2, accumulate_grad_batches=2, val_check_interval=2),
    "within a stream": case(data=lambda: DataLoader(Stream(), 4), max_steps=4),
    "two optimizers": case(Pair, max_steps=3),
    "hooks of the module": case(Annealed, max_steps=4),
    "unfreezing": case(Thawing, max_steps=4),
    "split": case(data=Split),
    "reloaded": case(data=Split, schedule=plateau, reload_dataloaders_every_n_epochs=1),
    "reloaded within epochs": case(data=Split, reload_dataloaders_every_n_epochs=3, max_steps=5),
    "own callback": case(with_callbacks=lambda: [Memory()]),
    "EMA": case(with_callbacks=lambda: [callbacks.EMAWeightAveraging(decay=0.9)]),
    "SWA": case(schedule=cosine, with_callbacks=lambda: [callbacks.StochasticWeightAveraging(0.05, 0.4)], max_epochs=2),
    "finetuning": case(with_callbacks=lambda: [callbacks.BackboneFinetuning(1)]),
    "accumulation": case(schedule=one_cycle, with_callbacks=lambda: [callbacks.GradientAccumulationScheduler({1: 2})]),
    "monitors": case(
        with_callbacks=lambda: [
            callbacks.SpikeDetection(rtol=99.0),
            callbacks.Timer(),
            callbacks.OnExceptionCheckpoint("."),
        ],
        enable_checkpointing=True,
    ),
}


@pytest.mark.sample(6)
@pytest.mark.parametrize("how", ["one trainer", pytest.param("new trainers", marks=pytest.mark.nightly), "killed"])
@pytest.mark.parametrize("name", CASES)
def test_rounds_equal_one_long_fit(name, how):
    module, schedule, data, with_callbacks, options = CASES[name]

    def arguments(given):
        return (
            {"datamodule": given}
            if data is Split
            else {"train_dataloaders": given, "val_dataloaders": DataLoader(DATA, 10)}
        )

    lightning.seed_everything(0, verbose=False)
    whole, rounds = [], []
    alone = module(whole, schedule)
    limits = {key: value * ROUNDS for key, value in options.items() if key in ("max_epochs", "max_steps")}
    trainer(callbacks=with_callbacks(), **options | limits).fit(alone, **arguments(data()))

    def script():
        model = patched = given = None
        for number in range(ROUNDS + 1):
            if number == 0 or how == "killed":
                forget()
                lightning.seed_everything(number, verbose=False)
                model = module(rounds, schedule)
            if number == 0 or how != "one trainer":
                given, patched = data(), trainer(callbacks=with_callbacks(), **options)
                fedjob.patch(patched)
            assert fedjob.is_running()
            patched.validate(model, given if data is Split else DataLoader(DATA, 10), verbose=False)
            patched.fit(model, **arguments(given))
        assert not fedjob.is_running()

    job = run(script)
    assert rounds == whole
    assert [name for name, value in alone.state_dict().items() if not torch.equal(value, job.params[name])] == []
    assert not job.warnings


def loop(model, patched, *data, before=lambda: None, tasks=99):
    forget()
    fedjob.patch(patched)
    while (tasks := tasks - 1) >= 0 and fedjob.is_running():
        before()
        patched.fit(model, *data, DataLoader(DATA, 20))


@pytest.mark.sample(2)
@pytest.mark.parametrize("meddler", ["script", "checkpoint", "best checkpoint", "hook"])
def test_each_call_starts_from_the_global_model(meddler):
    scores, starts, ends = [], [], []

    class Watched(Net):
        def on_train_start(self):
            if meddler == "hook":
                self.head.reset_parameters()

        def on_train_epoch_start(self):
            starts.append(self.head.weight.clone())

        def on_train_end(self):
            ends.append(self.head.weight.clone())

    model, patched, data = Watched([]), trainer(max_epochs=1, enable_checkpointing=True), DataLoader(DATA, 20)
    patched.callbacks[-1] = callbacks.ModelCheckpoint(monitor="epoch")  # keeps the first
    initial = model.head.weight.clone()

    def meddle():
        if meddler == "script":
            model.head.reset_parameters()
        elif meddler == "checkpoint" and patched.checkpoint_callback.best_model_path:
            patched.validate(model, data, ckpt_path="best", verbose=False)

    def score():
        validated = patched.validate(model, data, verbose=False)[0]["error"]
        meddle()
        tested = patched.test(None if meddler == "best checkpoint" else model, data, verbose=False)[0]["error"]
        meddle()
        scores.append({validated, tested, float(patched.predict(model, data)[0])})
        meddle()

    job = run(lambda: loop(model, patched, loader(), before=score))
    assert scores == [{each.sites["a"].metrics["error"]} for each in job.history]
    assert len(set.union(*scores)) == ROUNDS + 1
    assert list(map(torch.equal, starts, [initial, *ends], strict=False)) == [True] * ROUNDS
    assert not reasons(job)


def test_a_checkpoint_that_a_hook_loads_in_each_round_fails_the_job():
    class Loading(Net):
        def on_train_epoch_start(self):
            self.load_state_dict(checkpoint)

    checkpoint = Net([]).state_dict()
    with pytest.raises(fedjob.JobFailed, match="replaced before the first step"):
        run(lambda: loop(Loading([]), trainer(max_epochs=1), loader()))


@pytest.mark.parametrize(("limits", "epochs"), [((2, 4, 6), 6), ((2, 1, 1), 4)], ids=["raised by a round", "changed"])
def test_rounds_follow_a_changed_limit(limits, epochs):
    patched, left = trainer(max_epochs=limits[0]), [*limits, limits[-1]]

    def set_limit():
        patched.fit_loop.max_epochs = left.pop(0)

    assert not run(lambda: loop(Net([]), patched, loader(), before=set_limit)).warnings
    assert patched.current_epoch == epochs


class Both(Net):
    """Takes a batch of each of two loaders."""

    def training_step(self, batch):
        """Add the losses."""
        return sum(self.loss(each) for each in batch.values())


@pytest.mark.sample(4)
@pytest.mark.parametrize(
    ("examples", "module", "data", "options"),
    [
        (20, Net, lambda: DataLoader(DATA, 6), {"max_epochs": 2}),
        (18, Net, lambda: DataLoader(DATA, 6, drop_last=True), {}),
        (10, Net, lambda: loader(sampler=SubsetRandomSampler(range(10))), {}),
        (20, Net, lambda: loader(sampler=WeightedRandomSampler([1] * 20, 40)), {}),
        (5, Net, lambda: DataLoader(DATA, batch_sampler=[[0, 1, 2], [3, 4]]), {}),
        (8, Net, lambda: DataLoader(DATA, None, sampler=BatchSampler(range(8), 5, drop_last=False)), {}),
        (8, Net, loader, {"limit_train_batches": 2}),
        (12, Net, loader, {"max_steps": 3}),
        (20, Pair, lambda: DataLoader(Stream(), 6), {"max_epochs": 2}),
        (26, Both, lambda: {"a": loader(), "b": DataLoader(torch.utils.data.Subset(DATA, range(6)), 3)}, {}),
    ],
)
def test_the_weight_is_the_number_of_examples_used(examples, module, data, options):
    job = run(lambda: loop(module([]), trainer(**{"max_epochs": 1, **options}), data()), rounds=1)
    assert [each.sites["a"].examples for each in job.history] == [examples] * 2


def test_a_short_batch_does_not_change_the_weighting_under_masks():
    def script():
        model = Net([])
        patched = trainer(max_steps=3)
        fedjob.patch(patched)
        data = DataLoader(DATA, 6 if fedjob.get_site_name() == "a" else 5)
        while fedjob.is_running():
            patched.fit(model, data, DataLoader(DATA, 20))

    forget()
    scripts = dict.fromkeys("abc", testing.Script(script))
    job = testing.run(FedAvg(rounds=2), None, scripts, privacy=Privacy(secure_aggregation="Masks"))
    assert [each.sites["a"].examples for each in job.history] == [18, 18]


class Skipping(Net):
    """Has no use for any batch."""

    def training_step(self, batch):
        """Skip it."""


@pytest.mark.parametrize(
    ("module", "data", "options"),
    [
        (Net, DataLoader(DATA, 32, drop_last=True), {}),
        (Net, DataLoader(DATA, 4), {"limit_train_batches": 0}),
        (Skipping, DataLoader(DATA, 4), {}),
    ],
)
def test_a_round_without_a_step_is_skipped(module, data, options):
    with pytest.raises(fedjob.JobFailed, match="took no step"):
        run(lambda: loop(module([]), trainer(max_epochs=1, **options), data), rounds=1)


def test_new_loaders_continue_a_stream_that_has_no_way_back():
    class Once(Stream):
        examples = iter(Stream())

        def __iter__(self):
            return self.examples

    def script():
        model, patched, stream = Net(seen), trainer(max_steps=2), Once()
        fedjob.patch(patched)
        while fedjob.is_running():
            patched.fit(model, DataLoader(stream, 2), loader())

    seen = []
    run(script)
    assert [each for _, examples, _ in seen for each in examples] == list(range(12))


def test_a_time_limit_is_that_of_one_round():
    seen = []
    run(lambda: loop(Net(seen), trainer(max_time={"microseconds": 1}), loader(shuffle=False)))
    assert [examples[0] for _, examples, _ in seen] == [0, 4, 8]


def test_the_best_checkpoint_outlives_the_process():
    made = []

    def script():
        for _ in range(ROUNDS + 1):
            made.append(callbacks.ModelCheckpoint(monitor="epoch"))
            patched = trainer(max_epochs=1, enable_checkpointing=True, callbacks=made[-1:], logger=True)
            loop(Net([]), patched, loader(), tasks=1)

    run(script)
    assert "epoch=0" in made[ROUNDS - 1].best_model_path


@pytest.mark.parametrize("schedule", [cosine, pytest.param(one_cycle, marks=pytest.mark.nightly)])
def test_resuming_applies_more_rounds_longer_rounds_and_a_new_rate(schedule):
    whole, rounds = [], []
    trainer(max_epochs=6).fit(Net(whole, schedule, 0.005), loader())

    def script():
        workflow = fedjob.client.joined().config.workflow
        workflow["rounds"] = 2  # what the site knows before the job is resumed
        loop(Net(rounds, schedule), trainer(max_epochs=1), loader(), tasks=2)
        workflow["rounds"] = 4
        loop(Net(rounds, schedule, 0.005), trainer(max_epochs=2), loader())

    run(script, rounds=4)
    assert [rates for *_, rates in rounds[10:]] == [rates for *_, rates in whole[10:]]


def test_a_tuner_works_with_a_patched_trainer():
    seen = []
    model, patched = Net(seen), trainer(max_steps=5)

    def script():
        fedjob.patch(patched)
        lightning.tuner.Tuner(patched).lr_find(
            model, loader(), num_training=15, attr_name="rate", early_stop_threshold=None
        )
        seen.clear()
        while fedjob.is_running():
            patched.fit(model, loader(), DataLoader(DATA, 20))

    run(script)
    assert [(epoch, rates) for epoch, _, rates in seen] == [(at // 5, [model.rate]) for at in range(15)]
    assert model.rate != 0.02


@pytest.mark.parametrize(
    "callback", [callbacks.ModelPruning("l1_unstructured"), callbacks.LearningRateFinder(), callbacks.BatchSizeFinder()]
)
def test_a_callback_without_a_meaning_in_rounds_is_refused(callback):
    with pytest.raises(ValueError, match=type(callback).__name__):
        fedjob.patch(trainer(max_epochs=1, callbacks=[callback]))


@pytest.mark.parametrize("schedule", [cosine, one_cycle])
def test_training_continues_from_the_state_of_an_earlier_release(schedule, monkeypatch):
    def train():
        lightning.seed_everything(0, verbose=False)
        seen = []

        def script():
            # A new process would have other random numbers.
            loop(Net(seen, schedule), trainer(max_epochs=2), loader(), before=lambda: torch.manual_seed(len(seen)))

        return run(script).file, seen

    def send_as_before(exchange, module, examples, steps, state):
        earlier = {name: state[name] for name in ("optimizers", "schedules", "precision", "progress")}
        send(exchange, module, examples, steps, earlier | {"random": [state["data"][0]["end"]["process"]]})

    expected = train()
    send = ModelExchange.send
    monkeypatch.setattr(ModelExchange, "send", send_as_before)
    assert train() == expected


class Unvalidated(Net):
    """Has no validation step."""

    validation_step = lightning.LightningModule.validation_step


@pytest.mark.parametrize(
    ("kind", "validation", "names"),
    [(Net, loader(), {"error"}), (Net, None, set()), (Unvalidated, None, set()), (Unvalidated, loader(), set())],
    ids=["step and data", "no data", "neither", "no step"],
)
def test_a_loop_that_only_fits_scores_the_final_model_if_it_can(kind, validation, names):
    def script():
        model, patched = kind([]), trainer(max_epochs=1)
        fedjob.patch(patched)
        while fedjob.is_running():
            patched.fit(model, loader(), validation)

    job = run(script, rounds=2)

    assert set(job.history[-1].sites["a"].metrics) == names
    assert not job.warnings


def test_fit_leaves_the_last_rounds_metrics_in_the_final_evaluation():
    errors = []

    def script():
        model, patched = Net([]), trainer(max_epochs=1)
        fedjob.patch(patched)
        while fedjob.is_running():
            patched.validate(model, loader(), verbose=False)
            patched.fit(model, loader(), loader())
            errors.append(patched.callback_metrics["error"].item())

    run(script, rounds=2)

    first, last, final = errors
    assert first != last == final
