"""Rounds of a Hugging Face trainer against one long training. `make nightly` repeats this with the previous version."""
# ruff: noqa: D101, D102, ARG002

import gc
import math
import random
import signal

import numpy as np
import pytest
import torch
from torch.utils.data import DataLoader, IterableDataset, SubsetRandomSampler
from transformers import EarlyStoppingCallback, Trainer, TrainerCallback, TrainingArguments
from transformers.trainer_callback import ExportableState

import fedjob
import fedjob.hf
from fedjob import testing
from fedjob.api.v1alpha1.workflows.fedavg import FedAvg
from fedjob.client import Client
from fedjob.errors import JobFailed
from fedjob.hf.callbacks import close_runs
from fedjob.training import random_state
from fedjob.training.exchange import ModelExchange

ROWS = [{"x": torch.tensor([float(number)]), "labels": torch.tensor([number % 3.0])} for number in range(10)]


class Net(torch.nn.Module):
    def __init__(self, read=None):
        super().__init__()
        with torch.random.fork_rng():
            torch.manual_seed(0)
            self.layers = torch.nn.Sequential(torch.nn.Linear(1, 8), torch.nn.Dropout(0.3), torch.nn.Linear(8, 1))
        self.read = [] if read is None else read

    def forward(self, x, labels):
        if self.training:
            self.read.append(x.flatten().tolist())
        logits = self.layers(x / 10)
        return {"loss": (logits - labels).square().mean(), "logits": logits}


class Stream(IterableDataset):
    def __init__(self, rows=ROWS):
        self.rows, self.opened = rows, 0

    def __iter__(self):
        self.opened += 1
        return iter(random.sample(self.rows, len(self.rows)))


class OwnLoader(Trainer):
    def get_train_dataloader(self):
        return DataLoader(self.train_dataset, 2, shuffle=True, generator=torch.Generator().manual_seed(1))


class Half(Trainer):
    def _get_train_sampler(self, *_):
        return SubsetRandomSampler(range(6))


class Events(TrainerCallback, ExportableState):
    """Its state is in its arguments and in its attributes."""

    def __init__(self, steps=0):
        self.steps, self.seen = steps, []

    def state(self):
        return {"args": {"steps": self.steps}, "attributes": {"seen": self.seen}}

    def on_step_end(self, *_, **__):
        self.steps += 1

    def on_epoch_begin(self, args, state, *_, **__):
        self.seen.append(["begin", state.global_step])

    def on_epoch_end(self, args, state, *_, **__):
        self.seen.append(["end", state.global_step])

    def on_save(self, args, state, *_, **__):
        self.seen.append(["save", state.global_step])


def noisy(rows):
    """Collate with random numbers, as masked language modelling does."""
    batch = torch.utils.data.default_collate(rows)
    return {**batch, "x": batch["x"] + torch.rand(1)}


@pytest.fixture(autouse=True)
def quick(monkeypatch, tmp_path):
    """Write to a folder of the test's, and save the collection with which accelerate starts each training."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(gc, "collect", lambda *_: 0)


@pytest.fixture
def warned(monkeypatch):
    found = []
    monkeypatch.setattr(Client, "warn", lambda _, reason, message: found.append((reason, message)))
    return found


def arguments(**options):
    usual = {"per_device_train_batch_size": 2, "save_strategy": "no", "learning_rate": 0.05, "num_train_epochs": 1}
    return TrainingArguments("out", use_cpu=True, disable_tqdm=True, **usual | {"report_to": []} | options)


def in_job(make, each_round=lambda trainer: trainer.train(), rounds=3, anew=False, **options):
    """Run a job with one site; return its result and last trainer. anew: nothing but the saved state outlives a round."""
    trainers = []

    def script():
        trainers.append(make())
        fedjob.patch(trainers[-1])
        while fedjob.is_running():
            if anew:
                trainers.append(make())
                fedjob.patch(trainers[-1])
            each_round(trainers[-1])

    return testing.run(FedAvg(rounds=rounds, options=options), None, {"a": testing.Script(script)}), trainers[-1]


def curve(trainer, key):
    return {each["step"]: each[key] for each in trainer.state.log_history if key in each}


PLATEAU = {"lr_scheduler_type": "reduce_lr_on_plateau", "lr_scheduler_kwargs": {"patience": 0, "threshold": 0.5}}
KINDS = {
    "epochs": ({"num_train_epochs": 1, "warmup_steps": 3, "lr_scheduler_type": "cosine"}, {}),
    "part of an epoch": ({"num_train_epochs": 0.5, "eval_strategy": "epoch", "save_strategy": "epoch"}, {}),
    "steps within an epoch": ({"max_steps": 3, "ignore_data_skip": True}, {"data_collator": noisy}),
    "one step": ({"max_steps": 1, "eval_on_start": True}, {"data_collator": noisy}),
    "accumulation": ({"max_steps": 2, "gradient_accumulation_steps": 2}, {}),
    "ratios": ({"max_steps": 4, "eval_strategy": "steps", "eval_steps": 0.4, "logging_steps": 0.25}, {}),
    "saved states": ({"max_steps": 4, "save_strategy": "steps", "save_steps": 5, "restore_callback_states_from_checkpoint": True}, {}),
    "plateau": ({"max_steps": 4, "eval_strategy": "epoch", "metric_for_best_model": "loss", **PLATEAU}, {}),
    "stream": ({"max_steps": 4}, {"data": Stream, "data_collator": noisy}),
    "stream that ends with a round": ({"max_steps": 5}, {"data": Stream}),
    "stream with accumulation": ({"max_steps": 3, "gradient_accumulation_steps": 2}, {"data": Stream}),
    "own loader": ({"max_steps": 4}, {"kind": OwnLoader}),
    "own sampler": ({"max_steps": 2}, {"kind": Half}),
}  # fmt: skip


@pytest.mark.sample(10)
@pytest.mark.parametrize("anew", [False, True], ids=["one trainer", "new trainers"])
@pytest.mark.parametrize("name", KINDS)
def test_rounds_equal_one_long_training(name, anew, warned):
    options, more = {"logging_steps": 3} | KINDS[name][0], dict(KINDS[name][1])
    kind, data = more.pop("kind", Trainer), more.pop("data", lambda: ROWS)

    def make(args, read):
        return kind(Net(read), args, train_dataset=data(), eval_dataset=ROWS, callbacks=[Events()], **more)

    def events(trainer):
        return next(each for each in trainer.callback_handler.callbacks if isinstance(each, Events)).state()

    limits = {limit: 3 * options[limit] for limit in ("max_steps", "num_train_epochs") if limit in options}
    whole = make(arguments(**options | limits), [])
    whole.train()
    shared, read = arguments(**options), []
    before = shared.to_dict()
    result, last = in_job(lambda: make(shared, read), lambda each: (each.evaluate(), each.train()), anew=anew)
    assert read == whole.model.read
    for key, value in whole.model.state_dict().items():
        assert np.array_equal(result.params[key], value), key
    assert events(last) == events(whole)
    for key in ("loss", "eval_loss", "learning_rate"):
        assert curve(last, key) == pytest.approx(curve(whole, key), abs=1e-3), key
    assert (last.state.epoch, last.state.best_metric) == (whole.state.epoch, whole.state.best_metric)
    assert shared.to_dict() == before
    assert warned == []


def test_training_continues_from_the_state_of_an_earlier_release(monkeypatch):
    def make():
        return Trainer(Net(), arguments(max_steps=4, warmup_steps=2), train_dataset=ROWS)

    def send_as_before(exchange, module, examples, steps, state):
        earlier = {name: state[name] for name in ("optimizers", "scaler", "trainer")}
        earlier |= {"schedule": state["schedules"][0], "random": [random_state.read()]}
        send(exchange, module, examples, steps, earlier)

    expected, send = in_job(make)[0].file, ModelExchange.send
    monkeypatch.setattr(ModelExchange, "send", send_as_before)
    assert in_job(make, anew=True)[0].file == expected


@pytest.mark.skipif(not hasattr(TrainingArguments, "enable_jit_checkpoint"), reason="new in transformers 5")
def test_a_checkpoint_on_sigterm_is_ignored(warned):
    before, during = signal.getsignal(signal.SIGTERM), []

    def train(trainer):
        during.append(signal.getsignal(signal.SIGTERM))
        trainer.train()

    in_job(lambda: Trainer(Net(), arguments(enable_jit_checkpoint=True), train_dataset=ROWS), train, rounds=1)
    assert during == [before]
    assert not warned


def test_a_checkpoint_that_a_callback_loads_in_each_round_fails_the_job():
    class Loading(TrainerCallback):
        def on_epoch_begin(self, *_, model, **__):
            model.load_state_dict(Net().state_dict())

    with pytest.raises(JobFailed, match="replaced before the first step"):
        in_job(lambda: Trainer(Net(), arguments(), train_dataset=ROWS, callbacks=[Loading()]))


def test_a_stream_is_not_read_again_within_a_process():
    stream = Stream()
    in_job(lambda: Trainer(Net(), arguments(max_steps=1), train_dataset=stream))
    assert stream.opened == 1


def test_data_of_another_size_gets_a_whole_epoch():
    sizes, read = iter([10, 6, 8]), []

    def train(trainer):
        trainer.train_dataset = ROWS[: next(sizes)]
        trainer.train()
        read.append(sorted(x for batch in trainer.model.read for x in batch))
        trainer.model.read.clear()

    in_job(lambda: Trainer(Net(), arguments()), train)
    assert read == [list(range(size)) for size in (10, 6, 8)]


@pytest.mark.parametrize(
    ("kind", "data", "options", "weights"),
    [
        (Half, ROWS, {}, [6, 6]),
        (Trainer, ROWS, {"num_train_epochs": 0.01}, [10, 10]),
        (Trainer, Stream(), {"max_steps": 2, "per_device_train_batch_size": 3}, [6, 4]),
        (Trainer, Stream(), {"max_steps": 12}, [10, 10]),
    ],
)
def test_the_weight_is_the_number_of_examples_in_use(kind, data, options, weights):
    result, _ = in_job(lambda: kind(Net(), arguments(**options), train_dataset=data), rounds=2)
    assert [record.sites["a"].examples for record in result.history] == weights


def test_a_round_without_a_step_does_not_count():
    args = arguments(max_steps=2, accelerator_config={"dispatch_batches": False})  # or accelerate raises
    with pytest.raises(JobFailed, match="took no step"):
        in_job(lambda: Trainer(Net(), args, train_dataset=Stream([])))


def test_early_stopping_ends_only_its_round_and_the_data_continues():
    options = {"eval_strategy": "steps", "eval_steps": 1, "metric_for_best_model": "loss"}
    never_better = EarlyStoppingCallback(early_stopping_patience=2, early_stopping_threshold=100.0)
    _, trainer = in_job(
        lambda: Trainer(Net(), arguments(**options), train_dataset=ROWS, eval_dataset=ROWS, callbacks=[never_better])
    )
    assert len(trainer.model.read) == 9
    assert sorted(x for batch in trainer.model.read[:5] for x in batch) == list(range(10))
    assert trainer.state.best_metric == min(curve(trainer, "eval_loss").values())


@pytest.mark.parametrize("anew", [False, True])
def test_a_new_learning_rate_applies_within_the_schedule(anew):
    rates = iter([0.1, 0.1, 0.001])

    def train(trainer):
        trainer.args.learning_rate = next(rates)
        trainer.train()

    _, trainer = in_job(
        lambda: Trainer(Net(), arguments(max_steps=2, logging_steps=1), train_dataset=ROWS), train, 3, anew
    )
    expected = [rate * (6 - step) / 6 for step, rate in enumerate([0.1] * 4 + [0.001] * 2)]
    assert list(curve(trainer, "learning_rate").values()) == pytest.approx(expected)
    assert {int(each["step"]) for each in trainer.optimizer.state.values()} == {6}


def test_every_number_of_every_evaluation_is_reported_unless_it_describes_a_row(warned):
    def make():
        metrics = {"survival_time": 2.0, "per_class": np.array([0.25, 0.75]), "report": "text"}
        args = arguments(eval_strategy="epoch", save_strategy="epoch")
        data = {"near": ROWS[:4], "far": ROWS[4:]}

        def compute_metrics(found):
            return {**metrics, "person": {"f1": 0.5}, "per_row": np.zeros(len(found.predictions))}

        return Trainer(Net(), args, train_dataset=ROWS, eval_dataset=data, compute_metrics=compute_metrics)

    def train(trainer):
        trainer.evaluate()
        trainer.evaluate(ROWS, metric_key_prefix="test")
        trainer.evaluate(ROWS[:3], metric_key_prefix="test")
        trainer.train()

    result, _ = in_job(make, train, rounds=2)
    kinds = ("loss", "survival_time", "per_class/0", "per_class/1", "person/f1")
    names = {form.format(kind) for form in ("eval_near_{}", "eval_far_{}", "test_{}", "test_{}_2") for kind in kinds}
    assert [set(record.sites["a"].metrics) for record in result.history] == [names] * 2
    assert {reason for reason, _ in warned} == {"ValuesDropped"}
    assert "eval_near_per_row" in warned[0][1]


@pytest.mark.parametrize(("data", "names"), [(ROWS, {"eval_loss"}), (None, set())], ids=["with data", "without data"])
def test_a_loop_that_only_trains_scores_the_final_model_if_it_can(data, names):
    result, _ = in_job(lambda: Trainer(Net(), arguments(), train_dataset=ROWS, eval_dataset=data), evaluate=True)

    assert set(result.history[-1].sites["a"].metrics) == names
    assert not result.warnings


@pytest.mark.parametrize("anew", [False, True])
def test_train_returns_the_last_rounds_metrics_in_the_final_evaluation(anew):
    losses = []

    def train(trainer):
        losses.append(trainer.train().metrics["train_loss"])

    in_job(lambda: Trainer(Net(), arguments(), train_dataset=ROWS), train, rounds=2, anew=anew, evaluate=True)

    first, last, final = losses
    assert first != last == final


def test_an_evaluation_in_half_precision_does_not_round_the_model():
    def run(**options):
        def make():
            return Trainer(Net(), arguments(**options), train_dataset=ROWS, eval_dataset=ROWS)

        return in_job(make, lambda each: (each.evaluate(), each.train()), rounds=2)[0].params

    torch.testing.assert_close(run(bf16_full_eval=True), run(), rtol=0, atol=0)


class Spoiler(TrainerCallback):
    def spoil(self, *_, model, **__):
        for each in model.parameters():
            each.data.add_(1.0)

    on_train_begin = on_evaluate = on_predict = spoil


def test_every_call_of_a_task_starts_from_the_global_model():
    def run(*callbacks):
        seen = []

        def make():
            return Trainer(Net(), arguments(), train_dataset=ROWS, eval_dataset=ROWS, callbacks=list(callbacks))

        def train(trainer):
            seen.append(trainer.evaluate()["eval_loss"])
            seen.append(trainer.predict(ROWS).metrics["test_loss"])
            seen.append(trainer.evaluate()["eval_loss"])
            trainer.train()

        return in_job(make, train, rounds=2)[0].file, seen

    assert run(Spoiler()) == run()


@pytest.mark.nightly
def test_mlflow_gets_one_run_with_every_step(tmp_path, monkeypatch):
    mlflow = pytest.importorskip("mlflow")
    monkeypatch.setenv("MLFLOW_ALLOW_FILE_STORE", "true")
    monkeypatch.setenv("MLFLOW_DISABLE_TELEMETRY", "true")
    monkeypatch.setenv("MLFLOW_TRACKING_URI", (tmp_path / "mlruns").as_uri())
    args = arguments(max_steps=2, logging_steps=1, report_to=["mlflow"])
    in_job(
        lambda: Trainer(Net(), args, train_dataset=ROWS, eval_dataset=ROWS),
        lambda each: (each.evaluate(), each.train()),
        evaluate=True,
    )
    close_runs()
    mlflow.flush_async_logging()
    [run] = mlflow.search_runs(search_all_experiments=True, output_format="list")
    assert run.info.status == "FINISHED"
    logged = mlflow.MlflowClient().get_metric_history(run.info.run_id, "loss")
    assert sorted(each.step for each in logged if math.isfinite(each.value)) == [1, 2, 3, 4, 5, 6]


@pytest.mark.parametrize("own", [{"num_train_epochs": 3}, {"max_steps": 50}], ids=str)
@pytest.mark.parametrize(
    ("local", "total"),
    [({"local_epochs": 1}, {"num_train_epochs": 3}), ({"local_steps": 2}, {"max_steps": 6})],
    ids=str,
)
def test_a_local_length_replaces_that_of_the_arguments(own, local, total):
    def make():
        trainer = Trainer(Net([]), arguments(**own), train_dataset=ROWS)
        fedjob.hf.patch(trainer, **local)
        return trainer

    whole = Trainer(Net([]), arguments(**total), train_dataset=ROWS)
    whole.train()
    result, last = in_job(make, lambda each: each.train())
    assert last.state.global_step == whole.state.global_step
    torch.testing.assert_close(result.params, whole.model.state_dict(), rtol=0, atol=0)


@pytest.mark.parametrize(
    "local",
    [{"local_epochs": 0}, {"local_epochs": "1"}, {"local_steps": 1.5}, {"local_steps": 1, "local_epochs": 1}],
    ids=str,
)
def test_an_invalid_local_length_is_named(local):
    with pytest.raises(ValueError, match=next(iter(local))):
        fedjob.hf.patch(Trainer(Net([]), arguments(), train_dataset=ROWS), **local)
