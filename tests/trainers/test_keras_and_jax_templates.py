"""The templates keras and jax learn, equal plain FedAvg, and survive a killed site."""

from __future__ import annotations

import importlib.util
import sys
import zlib

import numpy as np
import pytest

import fedjob
from fedjob.cli.new.create import create
from fedjob.tensors import model_buffers
from fedjob.tensors.tree import in_memory
from harness.templates import COMMON, assert_learned, run, train_with_seed

pytestmark = [pytest.mark.timeout(1800), pytest.mark.parametrize("template", ["keras", "jax"])]

SEND = '        fedjob.log("train_loss"'
KILL = """        if received.current_round == 1 and not os.path.exists(marker := os.environ["MARKER"]):
            open(marker, "w").close()
            os.kill(os.getpid(), 9)
"""
# State of the optimizer that would outlive a round, but not a restart.
MOMENTUM = {"SGD(LR)": "SGD(LR, momentum=0.5)", "sgd(LR)": "sgd(LR, momentum=0.5)"}


@pytest.mark.sample(1)
def test_it_learns(template, tmp_path):
    assert_learned(run(template, tmp_path, "--sites", "1", "--set", "workflow.rounds=2"), sites=1)


def test_the_statistics_of_any_batch_normalization_are_buffers(template, tmp_path, monkeypatch):
    script = import_template(template, tmp_path, monkeypatch)
    if template == "keras":
        keras, layers = script.keras, script.keras.layers
        norms = [layers.BatchNormalization(scale=False), layers.BatchNormalization(), layers.LayerNormalization()]
        model = keras.Sequential([keras.Input((4,)), *norms])
    else:
        nnx, rngs = script.nnx, script.nnx.Rngs(0)
        model = nnx.Sequential(nnx.BatchNorm(4, use_scale=False, rngs=rngs), nnx.BatchNorm(4, rngs=rngs))
    layout = model_buffers.marked(in_memory(script.get_weights(model))).layout
    assert len(model_buffers.floats(layout)) == 4
    assert len(model_buffers.variances(layout)) == 2


def test_a_round_does_not_depend_on_earlier_dropout(template, tmp_path, monkeypatch):
    script = import_template(template, tmp_path, monkeypatch)
    x = np.random.default_rng(0).normal(size=(8, len(script.data.FEATURES))).astype(np.float32)
    outputs = []
    if template == "keras":
        model = script.new_model()
        for _ in range(2):
            script.start_round(model, [each.numpy() for each in model.optimizer.variables], 1)
            outputs.append(model(x, training=True))
    else:
        model = script.Classifier(script.nnx.Rngs(0))  # without a stream for dropout, as in Flax's tutorials
        monkeypatch.setattr(script, "train_step", lambda model, *_: outputs.append(model(x)) or 0)
        for _ in range(2):
            script.train(model, x, np.zeros(8, int), 1)
    np.testing.assert_array_equal(*outputs)


@pytest.mark.rotate(1)
@pytest.mark.nightly
def test_the_model_follows_the_seed_even_if_the_site_is_killed(template, tmp_path):
    create(str(tmp_path / "mine"), template)
    script = tmp_path / "mine" / "train.py"
    for old, new in {**MOMENTUM, SEND: KILL + SEND}.items():
        script.write_text(script.read_text().replace(old, new))
    marker = ("--set", f"trainer.env.MARKER={tmp_path / 'killed'}")

    after_kill = train_with_seed(template, tmp_path, 2**63 - 1, *marker)
    assert (tmp_path / "killed").exists()
    assert after_kill == train_with_seed(template, tmp_path, 2**63 - 1, *marker)
    assert after_kill != train_with_seed(template, tmp_path, 0, *marker)


@pytest.mark.rotate(1)
@pytest.mark.nightly
def test_it_equals_plain_fedavg(template, tmp_path, monkeypatch):
    folder = run(template, tmp_path, "--sites", "2", "--set", "workflow.rounds=3")
    data = import_file(tmp_path / "mine" / "data.py", monkeypatch)
    script = import_file(tmp_path / "mine" / "train.py", monkeypatch)
    partition, rows = fedjob.partition, {}
    for number in range(2):
        with monkeypatch.context() as patched:
            patched.setattr(fedjob, "partition", lambda *a, n=number, **k: partition(*a, **k, site=n, sites=2))
            rows[f"site-{number + 1:03}"] = data.load()[0]
    reference = {"keras": KerasReference, "jax": FlaxReference}[template](script)

    expected = reference.initial
    for t in range(3):
        trained = [reference.train(expected, *rows[site], zlib.crc32(f"0 {site} {t}".encode())) for site in rows]
        sizes = [len(y) for _, y in rows.values()]
        expected = [np.average(each, axis=0, weights=sizes).astype(np.float32) for each in zip(*trained, strict=True)]

    found = reference.load(folder)
    assert len(found) == 8  # two dense layers, and batch normalization with its statistics
    for federated, plain in zip(found, expected, strict=True):
        np.testing.assert_allclose(federated, plain, atol=1e-5)


@pytest.mark.rotate(1)
@pytest.mark.nightly
def test_a_server_optimizer_leaves_the_batch_statistics_alone(template, tmp_path, monkeypatch):
    options = ("--sites", "1", "--set", "workflow.rounds=1")
    folders = [run(template, tmp_path, *options, "--set", f"workflow.type={kind}") for kind in ("FedAvg", "FedOpt")]
    import_file(tmp_path / "mine" / "data.py", monkeypatch)
    script = import_file(tmp_path / "mine" / "train.py", monkeypatch)
    reference = {"keras": KerasReference, "jax": FlaxReference}[template](script)
    averaged, stepped = map(reference.load, folders)
    same = [number for number, each in enumerate(averaged) if np.array_equal(each, stepped[number])]
    assert set(reference.STATISTICS) <= set(same)
    assert len(same) < len(averaged)


def import_template(template, tmp_path, monkeypatch):
    create(str(tmp_path / "mine"), template)
    import_file(tmp_path / "mine" / "data.py", monkeypatch)
    return import_file(tmp_path / "mine" / "train.py", monkeypatch)


def import_file(path, monkeypatch):
    monkeypatch.syspath_prepend(COMMON)
    spec = importlib.util.spec_from_file_location(path.stem, path)
    module = importlib.util.module_from_spec(spec)
    monkeypatch.setitem(sys.modules, path.stem, module)
    spec.loader.exec_module(module)
    return module


class KerasReference:
    """The template's model with lists of NumPy arrays as weights. Every training starts from a new model."""

    STATISTICS = (4, 5)

    def __init__(self, script):
        self.script = script
        script.keras.utils.set_random_seed(0)
        self.initial = script.new_model().get_weights()

    def train(self, weights, x, y, seed):
        """Return the weights after one round at one site."""
        model = self.script.new_model()
        model.set_weights(weights)
        self.script.start_round(model, [each.numpy() for each in model.optimizer.variables], seed)
        model.fit(x, y, batch_size=32, verbose=0)
        return model.get_weights()

    def load(self, folder):
        """Return the weights of a run's final model."""
        model = self.script.new_model()
        fedjob.load(self.script.get_weights(model), folder)
        return model.get_weights()


class FlaxReference:
    """The same for Flax NNX."""

    STATISTICS = (3, 5)

    def __init__(self, script):
        import jax

        self.script, self.nnx, self.tree = script, script.nnx, jax.tree
        self.initial = self._read(self._new_model())

    def train(self, weights, x, y, seed):
        """Return the weights after one round at one site."""
        model = self._new_model()
        self.nnx.update(model, self.tree.unflatten(self.tree.structure(self._state(model)), weights))
        self.script.train(model, x, y, seed)
        return self._read(model)

    def load(self, folder):
        """Return the weights of a run's final model."""
        model = self._new_model()
        weights = self.script.get_weights(model)
        fedjob.load(weights, folder)
        self.nnx.update(model, weights["params"], weights["batch_stats"])
        return self._read(model)

    def _new_model(self):
        return self.script.Classifier(self.nnx.Rngs(params=0, dropout=0))

    def _state(self, model):
        return self.nnx.state(model, (self.nnx.Param, self.nnx.BatchStat))

    def _read(self, model):
        return [np.asarray(each) for each in self.tree.leaves(self._state(model))]
