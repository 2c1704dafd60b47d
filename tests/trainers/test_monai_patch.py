"""`fedjob.patch` with MONAI's SupervisedTrainer, and the example that trains and exports a bundle."""

from __future__ import annotations

import copy
import json
import runpy
import shutil
import subprocess
import sys
from functools import partial

import nibabel as nib
import numpy as np
import pytest
import torch
from ignite.engine import Events
from monai.bundle import ConfigWorkflow
from monai.data import DataLoader, IterableDataset, SmartCacheDataset
from monai.engines import SupervisedTrainer
from monai.handlers import (
    CheckpointLoader,
    CheckpointSaver,
    EarlyStopHandler,
    LrScheduleHandler,
    SmartCacheHandler,
    ValidationHandler,
)
from monai.inferers import sliding_window_inference
from safetensors.torch import load_file

import fedjob
from fedjob import api, testing
from harness.tiers import ROOT
from trainers.monai_job import build, draw_cases, new_network

pytestmark = pytest.mark.timeout(600)

EXAMPLE = ROOT / "examples" / "monai-bundle"
SITES = ("north", "south", "west")
EVALUATED = {"evaluate": True}
at_night = partial(pytest.param, marks=pytest.mark.nightly)


def take_part(make, *, restarts=False, **options):
    """Return a script that trains with the trainer that `make` returns. restarts: a new one for each task."""

    def main():
        trainer = make()
        generator = torch.get_rng_state()
        fedjob.patch(trainer, **options)
        while fedjob.is_running():
            torch.set_rng_state(generator)  # simulated sites share it
            trainer.run()
            if restarts:
                trainer = make()
                fedjob.patch(trainer, **options)

    return testing.Script(main)


def run(makers, rounds=3, *, restarts=False, workflow=api.FedAvg, options=EVALUATED, **settings):
    """Run a job. makers: site -> a function that returns its trainer."""
    scripts = {site: take_part(make, restarts=restarts) for site, make in makers.items()}
    return testing.run(workflow(rounds=rounds, options=options), None, scripts, **settings)


def plain(**options):
    return build(**options)[0]


def two_sites(make=plain):
    return {"a": partial(make, seed=0), "b": partial(make, seed=1, rows=9, validation_rows=3)}


def assert_same(one, other):
    torch.testing.assert_close(dict(one), dict(other), rtol=0, atol=0)


def compute_error(params, *seeds_and_rows):
    """Return the mean squared error of some weights on the validation rows of some sites."""
    network = new_network().eval()
    network.load_state_dict(params)
    cases = [case for seed, rows in seeds_and_rows for case in draw_cases(rows, seed + 100)]
    images, labels = (torch.stack([case[key] for case in cases]) for key in ("image", "label"))
    return (network(images) - labels).square().mean().item()


# ---------------------------------------------------------------------------------------------- one long training


def with_scaler(epochs):
    trainer = plain(epochs=epochs)
    trainer.amp = True  # MONAI's own scaler is disabled on a CPU

    @trainer.on(Events.STARTED)
    def use_cpu_scaler():
        trainer.scaler = torch.amp.GradScaler("cpu", init_scale=2.0**127, growth_interval=3)  # it overflows at first

    return trainer


def with_plateau(epochs):
    trainer, evaluator = build(epochs)
    plateau = torch.optim.lr_scheduler.ReduceLROnPlateau(trainer.optimizer, "max", patience=1, threshold=10)
    LrScheduleHandler(plateau, step_transform=lambda engine: engine.state.metrics["mse"]).attach(evaluator)
    ValidationHandler(1, evaluator, exec_at_start=True).attach(trainer)
    return trainer


class Decay:
    """A handler whose effect depends on its state, and on the length of the whole training."""

    calls = 0

    def __call__(self, engine):
        """Set the weight decay."""
        self.calls += 1
        engine.optimizer.param_groups[0]["weight_decay"] = self.calls / engine.state.max_epochs

    def state_dict(self):
        """Return the count."""
        return {"calls": self.calls}

    def load_state_dict(self, state):
        """Set the count."""
        self.calls = state["calls"]


def with_own_handler(epochs):
    trainer = plain(epochs=epochs)
    trainer.add_event_handler(Events.EPOCH_STARTED(every=2), Decay())
    return trainer


def with_accumulation(epochs):
    trainer = plain(epochs=epochs)
    trainer.accumulation_steps = 3
    return trainer


def with_workers(epochs):
    return plain(epochs=epochs, num_workers=1, multiprocessing_context="fork")


@pytest.mark.parametrize("restarts", [True, at_night(False)])
@pytest.mark.parametrize(
    "make",
    [plain, with_scaler, with_plateau, *map(at_night, (with_own_handler, with_accumulation, with_workers))],
)
def test_rounds_train_like_one_run(make, restarts):
    whole = make(epochs=6)
    whole.run()
    script = take_part(partial(make, epochs=100), restarts=restarts, local_epochs=2)
    result = testing.run(api.FedAvg(rounds=3, options=EVALUATED), None, {"a": script})
    assert_same(result.params, whole.network.state_dict())
    assert not result.warnings


@pytest.mark.nightly
@pytest.mark.parametrize("processes", [1, 2])
def test_a_killed_site_continues(same_in_rounds, processes):
    run = same_in_rounds("monai_job.py", processes, epochs=2)
    assert {record.sites["a"].examples for record in run.history} == {12}


@pytest.mark.nightly
def test_persistent_workers_do_not_tell_a_restart():
    make = partial(plain, num_workers=1, persistent_workers=True, multiprocessing_context="fork")
    assert run({"a": make}).file == run({"a": make}, restarts=True).file


@pytest.mark.nightly
def test_a_first_result_that_does_not_count_leaves_no_state():
    trainer = plain()
    delays = {"a": 150.0}
    trainer.add_event_handler(Events.COMPLETED, lambda: delays.clear())
    makers = {"a": lambda: trainer, "b": plain}
    workflow = partial(api.FedAvg, quorum=1, round_timeout_seconds=100)
    result = run(makers, 2, workflow=workflow, faults=testing.Faults(slow=delays))
    assert result.trained["a", 0] == result.trained["a", 1] == 1
    assert {int(state["step"]) for state in trainer.optimizer.state.values()} == {4}


@pytest.mark.nightly
def test_a_fresh_optimizer_keeps_its_schedule():
    trainer = plain()
    testing.run(api.FedAvg(rounds=3), None, {"a": take_part(lambda: trainer, fresh_optimizer=True)})
    assert {int(state["step"]) for state in trainer.optimizer.state.values()} == {4}
    assert trainer.optimizer.param_groups[0]["lr"] == pytest.approx(0.05 * 0.7**4)


# ------------------------------------------------------------------------------------------------------ handlers


@pytest.mark.parametrize("restarts", [True, at_night(False)])
def test_a_checkpoint_supplies_only_the_initial_model(tmp_path, restarts):
    pretrained = plain(epochs=5, seed=7, rows=30)
    pretrained.run()
    torch.save({"model": pretrained.network.state_dict(), "trainer": pretrained.state_dict()}, tmp_path / "model.pt")

    def with_loaders(**options):
        trainer, evaluator = build(**options)
        CheckpointLoader(tmp_path / "model.pt", {"model": trainer.network, "trainer": trainer}).attach(trainer)
        CheckpointLoader(tmp_path / "model.pt", {"model": trainer.network}).attach(evaluator)
        return trainer

    def preloaded(**options):
        trainer = plain(**options)
        trainer.network.load_state_dict(pretrained.network.state_dict())
        return trainer

    result, expected = run(two_sites(with_loaders), restarts=restarts), run(two_sites(preloaded))
    assert result.file == expected.file
    assert [each.metrics for each in result.history] == [each.metrics for each in expected.history]


@pytest.mark.nightly
def test_weights_that_a_handler_loads_at_the_start_are_undone(caplog):
    def with_reset(**options):
        trainer = plain(**options)
        own = copy.deepcopy(trainer.network.state_dict())
        trainer.add_event_handler(Events.STARTED, lambda: trainer.network.load_state_dict(own))
        return trainer

    assert run(two_sites(with_reset)).file == run(two_sites()).file
    assert "a handler changed 0.weight" in caplog.text


@pytest.mark.parametrize("restarts", [True, at_night(False)])
def test_early_stopping_ends_one_round_and_checkpoints_are_local(tmp_path, restarts):
    epochs = []

    def make():
        trainer, evaluator = build(epochs=10)
        EarlyStopHandler(1, lambda _: 0.0, trainer).attach(evaluator)
        CheckpointSaver(tmp_path, {"model": trainer.network}, save_interval=1).attach(evaluator)
        trainer.add_event_handler(Events.COMPLETED, lambda: epochs.append(trainer.state.epoch))
        return trainer

    run({"a": make}, restarts=restarts)
    assert epochs == [4, 8, 12]  # two validations each
    assert {path.name for path in tmp_path.iterdir()} == {f"model_epoch={epoch}.pt" for epoch in range(2, 13, 2)}


def test_an_error_in_a_step_reaches_the_script():
    trainer = plain()
    trainer.loss_function = lambda *_: 1 / 0
    with pytest.raises(ZeroDivisionError):
        run({"a": lambda: trainer})


# ---------------------------------------------------------------------------------------------- tasks and workflows


def test_metrics_are_those_of_the_global_model():
    sites = two_sites(partial(plain, epochs=2))
    after_one, after_two = run(sites, 1), run(sites | {"c": partial(plain, seed=2)}, 2, evaluate_only=["c"])
    _, second, final = after_two.history
    assert second.metrics["mse"] == pytest.approx(compute_error(after_one.params, (0, 5), (1, 3)))
    assert final.metrics["mse"] == pytest.approx(compute_error(after_two.params, (0, 5), (1, 3)))
    assert after_two.external[0].metrics["mse"] == pytest.approx(compute_error(after_two.params, (2, 5)))
    assert {site: each.examples for site, each in second.sites.items()} == {"a": 12, "b": 9}


def test_a_job_without_rounds_only_evaluates():
    initial = plain(seed=9).network.state_dict()
    trainer = plain()
    result = testing.run(api.FedAvg(rounds=0), initial, {"a": take_part(lambda: trainer)})
    assert result.history[-1].metrics["mse"] == pytest.approx(compute_error(initial, (0, 5)))
    assert not trainer.optimizer.state


@pytest.mark.nightly
def test_a_site_that_only_evaluates_needs_an_evaluator():
    def make():
        own = plain()
        optimizer = torch.optim.SGD(own.network.parameters())
        return SupervisedTrainer("cpu", 1, own.data_loader, own.network, optimizer, own.loss_function)

    with pytest.raises(ValueError, match="attach an evaluator"):
        run({"a": plain, "b": make}, 1, evaluate_only=["b"])


@pytest.mark.nightly
def test_a_site_without_data_skips_its_rounds():
    sites = {"a": plain, "b": partial(plain, rows=0, validation_rows=0)}
    workflow = partial(api.FedAvg, quorum=1)
    assert_same(run(sites, workflow=workflow).params, run({"a": plain}).params)


def test_a_cross_site_evaluation_does_not_train():
    trainers = {site: make() for site, make in two_sites().items()}
    makers = {site: lambda trainer=trainer: trainer for site, trainer in trainers.items()}
    result = run(makers, 1, workflow=api.CrossSiteEvaluation, options={})
    assert [trainer.state.iteration for trainer in trainers.values()] == [4, 3]
    assert len({cell.metrics["mse"] for cell in result.history[-1].details.matrix}) == 6


@pytest.mark.nightly
def test_excluded_layers_stay_at_the_site_over_restarts():
    exchange = api.Exchange(include=["*", "!1.*"])
    result = run(two_sites(), exchange=exchange)
    restarted = run(two_sites(), exchange=exchange, restarts=True)
    assert set(result.params) == {"0.weight", "0.bias", "3.weight", "3.bias"}
    assert (result.file, result.history[-1].metrics) == (restarted.file, restarted.history[-1].metrics)


def test_fedprox_adds_its_term():
    by_hand = plain(epochs=2)
    start = [each.detach().clone() for each in by_hand.network.parameters()]

    def pull(*_):
        for weight, anchor in zip(by_hand.network.parameters(), start, strict=True):
            weight.grad += 0.5 * (weight.detach() - anchor)

    by_hand.optimizer.register_step_pre_hook(pull)
    by_hand.run()
    result = run({"a": partial(plain, epochs=2)}, 1, workflow=api.FedProx, options={"mu": 0.5})
    assert_same(result.params, by_hand.network.state_dict())


def unattached_schedule(trainer, _):
    trainer.optimizer = torch.optim.SGD(trainer.network.parameters())
    torch.optim.lr_scheduler.StepLR(trainer.optimizer, 1)
    trainer._event_handlers[Events.ITERATION_COMPLETED].clear()


def short_epochs_in_order(trainer, _):
    trainer.data_loader = DataLoader(trainer.data_loader.dataset)


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (unattached_schedule, "attach it with LrScheduleHandler"),
        (short_epochs_in_order, "set shuffle=True"),
        (lambda _, evaluator: setattr(evaluator, "network", new_network()), "give both the same network"),
        (lambda trainer, _: setattr(trainer, "data_loader", DataLoader(IterableDataset([]))), "has no length"),
        (lambda trainer, _: SmartCacheHandler(SmartCacheDataset([1, 2], cache_num=1)).attach(trainer), "CacheDataset"),
    ],
)
def test_a_trainer_that_cannot_train_in_rounds_is_rejected(change, message):
    trainer, evaluator = build()
    change(trainer, evaluator)
    with pytest.raises(ValueError, match=message):
        fedjob.patch(trainer)


def test_other_engines_and_lengths_are_rejected():
    trainer, evaluator = build()
    with pytest.raises(TypeError, match="only SupervisedTrainer is supported, got SupervisedEvaluator"):
        fedjob.patch(evaluator)
    with pytest.raises(ValueError, match="expected a whole number"):
        fedjob.patch(trainer, local_epochs=1.5)
    with pytest.raises(ValueError, match="with local_epochs"):
        fedjob.patch(trainer, local_steps=3)
    with pytest.raises(fedjob.LocalProtocolError, match="SCAFFOLD changes local training"):
        run({"a": plain}, workflow=api.Scaffold)


# ------------------------------------------------------------------------------------------------------ the bundle


@pytest.fixture(scope="module")
def data(tmp_path_factory):
    directory = tmp_path_factory.mktemp("volumes")
    runpy.run_path(str(EXAMPLE / "prepare.py"))["main"](directory)
    return directory


def open_bundle(data, site, name="train", root=EXAMPLE / "bundle"):
    paths = {"bundle_root": str(root), "dataset_dir": str(data / site), "ckpt_dir": str(data / "checkpoints")}
    workflow = ConfigWorkflow(str(root / "configs" / f"{name}.json"), **paths)
    workflow.initialize()
    return workflow.parser


def train_bundle(data, **settings):
    def make(site):
        return open_bundle(data, site).get_parsed_content("train::trainer")

    scripts = {site: take_part(partial(make, site), local_epochs=1) for site in SITES}
    return testing.run(api.FedAvg(rounds=2, options=EVALUATED), None, scripts, **settings)


@pytest.fixture(scope="module")
def trained(data):
    return train_bundle(data)


class Hospital:
    """The pieces of the bundle in a plain training loop."""

    def __init__(self, data, site):
        parser = open_bundle(data, site)
        self.parts = parser.get_parsed_content
        self.parts("train::trainer")
        self.generator = torch.get_rng_state()
        self.examples = len(self.parts("train::dataset"))

    def train(self, params):
        """Return the weights after one epoch."""
        network, optimizer = self.parts("network"), self.parts("optimizer")
        network.load_state_dict(params)
        torch.set_rng_state(self.generator)
        for batch in self.parts("train::dataloader"):
            optimizer.zero_grad()
            self.parts("loss")(network(batch["image"]), batch["label"]).backward()
            optimizer.step()
        self.parts("lr_scheduler").step()
        self.generator = torch.get_rng_state()
        return network.state_dict()


def test_a_bundle_trains_like_a_hand_written_fedavg(data, trained):
    hospitals = [Hospital(data, site) for site in SITES]
    params = copy.deepcopy(hospitals[0].parts("network").state_dict())
    total = sum(each.examples for each in hospitals)
    for _ in range(2):
        updates = [(each.examples, each.train(params)) for each in hospitals]
        means = {name: sum(count * own[name].double() for count, own in updates) / total for name in params}
        params = {name: mean.to(params[name].dtype) for name, mean in means.items()}
    floats = [name for name, value in params.items() if value.is_floating_point()]
    for name in floats:
        torch.testing.assert_close(trained.params[name], params[name], rtol=0, atol=1e-6)


def compute_dice(data, params):
    """Return the mean Dice of each class over the validation cases that have it."""
    network = open_bundle(data, "north").get_parsed_content("network").eval()
    network.load_state_dict(params)
    scores = {1: [], 2: []}
    for path in (path for site in SITES for path in sorted((data / site / "imagesTr").iterdir())[-3:]):
        predicted = predict(network, path)
        truth = nib.load(path.parents[1] / "labelsTr" / path.name).get_fdata()
        for label in filter(lambda label: label in truth, scores):
            found, real = predicted == label, truth == label
            scores[label].append(2 * (found & real).sum() / (found.sum() + real.sum()))
    assert [len(each) for each in scores.values()] == [9, 6]
    return [np.mean(each) for each in scores.values()]


@torch.no_grad()
def predict(network, path):
    image = torch.from_numpy(nib.load(path).get_fdata(dtype=np.float32))
    return sliding_window_inference(image[None, None], (16, 16, 16), 8, network)[0].argmax(0).numpy()


def test_dice_is_pooled_over_the_cases_that_have_a_class(data, trained):
    organ, lesion = compute_dice(data, trained.params)
    expected = {"val_mean_dice": (organ + lesion) / 2, "val_mean_dice_1": organ, "val_mean_dice_2": lesion}
    assert trained.history[-1].metrics == pytest.approx(expected, abs=1e-6)
    assert min(organ, lesion) > 0


@pytest.fixture
def convert(monkeypatch, tmp_path):
    """Return a function that runs export.py on a final model, and returns the directory."""
    monkeypatch.syspath_prepend(EXAMPLE)
    monkeypatch.delitem(sys.modules, "train", raising=False)
    main = runpy.run_path(str(EXAMPLE / "export.py"))["main"]
    del sys.modules["train"]

    def convert(result, **constants):
        main.__globals__.update(constants)
        directory = tmp_path / "export"
        directory.mkdir(exist_ok=True)
        (directory / "model.safetensors").write_bytes(result.file)
        main(directory)
        return directory

    return convert


def test_the_exported_bundle_predicts(data, trained, convert):
    bundle = convert(trained)
    assert {path.name for path in bundle.iterdir()} == {"LICENSE", "configs", "docs", "models", "model.safetensors"}
    open_bundle(data, "north", "inference", bundle).get_parsed_content("evaluator").run()
    network = open_bundle(data, "north").get_parsed_content("network").eval()
    network.load_state_dict(trained.params)
    saved = nib.load(bundle / "eval" / "case_00_seg.nii.gz").get_fdata()
    assert np.array_equal(saved, predict(network, data / "north" / "imagesTs" / "case_00.nii.gz"))


@pytest.mark.nightly
@pytest.mark.parametrize("pattern", ["!*.N.*", "!*.running_*"])
def test_a_model_without_the_sites_own_tensors_is_no_bundle(data, convert, pattern):
    with pytest.raises(SystemExit, match="A bundle needs every tensor"):
        convert(train_bundle(data, exchange=api.Exchange(include=["*", pattern])))


@pytest.mark.nightly
def test_frozen_tensors_come_from_the_pretrained_weights(data, trained, convert, tmp_path):
    torch.save(dict(trained.params), tmp_path / "pretrained.pt")
    trainer = open_bundle(data, "north").get_parsed_content("train::trainer")
    CheckpointLoader(tmp_path / "pretrained.pt", {"model": trainer.network}).attach(trainer)
    trainer.network.model[0].requires_grad_(False)
    result = testing.run(api.FedAvg(rounds=1), None, {"a": take_part(lambda: trainer, local_epochs=1)})
    assert len(result.params) < len(trained.params)
    with pytest.raises(SystemExit, match="frozen tensors differ"):
        convert(result)
    bundle = convert(result, PRETRAINED=tmp_path / "pretrained.pt")
    assert_same(torch.load(bundle / "models" / "model.pt"), trainer.network.state_dict())


@pytest.mark.nightly
@pytest.mark.timeout(1800)
def test_the_example_runs_with_a_process_for_each_task_and_exports(data, tmp_path):
    project = shutil.copytree(EXAMPLE, tmp_path / "project", ignore=shutil.ignore_patterns("runs", "data"))

    def call(*arguments, directory=project):
        done = subprocess.run([sys.executable, "-m", *arguments], cwd=directory, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout + done.stderr

    options = ["--set", "workflow.rounds=3", "--set", "trainer.env.LOCAL_EPOCHS=6"]
    options += [f"--data={site}={data / site}" for site in SITES]
    call("fedjob.cli.main", "run", "job.yaml", *options)
    call("fedjob.cli.main", "run", "job.yaml", *options, "--per-task")
    one, other = (project / "runs" / f"monai-bundle-0{number}" for number in (1, 2))
    params = load_file(other / "model.safetensors")
    assert_same(params, load_file(one / "model.safetensors"))
    final = json.loads((other / "history.jsonl").read_text().splitlines()[-1])
    assert final["metrics"]["val_mean_dice"] == pytest.approx(np.mean(compute_dice(data, params)), abs=1e-4)

    bundle = tmp_path / "exported"
    call("fedjob.cli.main", "export", str(other), str(bundle), "--convert", "export.py")
    inference = ["--config_file", "configs/inference.json", "--dataset_dir", str(data / "north")]
    call("monai.bundle", "run", *inference, directory=bundle)
    predicted = nib.load(bundle / "eval" / "case_00_seg.nii.gz").get_fdata()
    truth = nib.load(data / "north" / "labelsTs" / "case_00.nii.gz").get_fdata()
    assert (predicted == truth).mean() > 0.97
