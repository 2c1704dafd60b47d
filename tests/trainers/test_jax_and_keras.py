"""Arrays of JAX and variables of Keras in every call that takes a model."""

import dataclasses
import os

import jax
import jax.numpy as jnp
import numpy as np
import pytest

import fedjob
from fedjob import testing
from fedjob.api import FedAvg
from fedjob.errors import CodecError
from fedjob.tensors.safetensors import flatten
from fedjob.transport.objects.tensor_file import write_values

STEP = {"a": 1, "b": 3}


def run(script):
    result = testing.run(FedAvg(rounds=2), None, dict.fromkeys(STEP, testing.Script(script)))
    assert not result.warnings
    return result.params


def test_a_pytree_is_offered_received_into_and_sent():
    def script():
        params = {"dense": {"kernel": jnp.zeros((2, 2), jnp.bfloat16)}, "scales": [jnp.zeros(())]}
        fedjob.init(params)
        while fedjob.is_running():
            fedjob.receive(into=params)
            assert all(isinstance(leaf, jax.Array) for leaf in jax.tree.leaves(params))
            params = jax.tree.map(lambda leaf: leaf + STEP[fedjob.get_site_name()], params)
            fedjob.send(fedjob.FLModel(params=params))

    final = run(script)
    assert final["dense"]["kernel"].dtype == jnp.bfloat16
    assert final["dense"]["kernel"].tolist() == [[4, 4], [4, 4]]
    assert final["scales"][0] == 4


def test_a_jax_array_in_a_tuple_is_rejected_before_anything_changes(tmp_path):
    write_values(tmp_path / "model.safetensors", [np.ones(2, np.float32), (np.ones(2, np.float32),)])
    own = [np.zeros(2, np.float32), (jnp.zeros(2),)]
    with pytest.raises(ValueError, match="'1/0' is immutable, and so is the tuple that holds it"):
        fedjob.load(own, tmp_path)
    assert not own[0].any()


def test_what_jax_cannot_hand_over_is_named_with_a_fix():
    @jax.tree_util.register_dataclass
    @dataclasses.dataclass
    class Layer:
        weight: jax.Array

    with pytest.raises(CodecError, match=r"net: a Layer cannot be sent: send jax\.tree\.leaves"):
        flatten({"net": Layer(jnp.zeros(2))})
    with pytest.raises(CodecError, match=r"key: cannot be read as a NumPy array.*key_data"):
        flatten({"key": jax.random.key(0)})


def test_the_variables_of_a_keras_model_are_assigned():
    os.environ.setdefault("KERAS_BACKEND", "jax")
    import keras

    def script():
        model = keras.Sequential([keras.Input((1,)), keras.layers.Dense(1, kernel_initializer="zeros")])
        fedjob.init(model.weights)
        while fedjob.is_running():
            fedjob.receive(into=model.weights)
            model.set_weights([each + STEP[fedjob.get_site_name()] for each in model.get_weights()])
            fedjob.send(fedjob.FLModel(params=model.weights))

    assert [each.item() for each in run(script)] == [4, 4]


def normalizing(select, *, is_training=True, keeps_statistics=False):
    """Return a script that trains a model with batch normalization, and exchanges the selected variables."""
    os.environ.setdefault("KERAS_BACKEND", "jax")
    import keras

    def script():
        model = keras.Sequential([keras.Input((1,)), keras.layers.BatchNormalization(name="norm")])
        weights = select(model)
        fedjob.init(weights)
        while fedjob.is_running():
            fedjob.receive(into=weights)
            model(np.array([[2.0], [6.0]]), training=is_training)
            for variable in model.trainable_weights:
                variable.assign_add(np.ones(1))
            keep = model.non_trainable_weights if keeps_statistics else None
            fedjob.send(fedjob.FLModel(params=weights, keep=keep))

    return script


def test_trainable_weights_without_their_batch_statistics_fail_the_job():
    with pytest.raises(fedjob.JobFailed, match=r"TensorsNotExchanged: .*model\.weights.*norm/moving_mean"):
        run(normalizing(lambda model: model.trainable_weights))


def test_batch_statistics_that_are_sent_are_averaged():
    _, _, mean, _ = run(normalizing(lambda model: model.weights))
    assert mean == pytest.approx(4 * (1 - 0.99**2))


@pytest.mark.parametrize("options", [{"is_training": False}, {"keeps_statistics": True}], ids=["frozen", "kept"])
def test_batch_statistics_may_be_frozen_or_personal(options):
    gamma, _ = run(normalizing(lambda model: model.trainable_weights, **options))
    assert gamma == 3


@pytest.mark.parametrize("rate", [0, 1])
def test_a_compiled_step_may_copy_a_frozen_array_that_the_initial_model_lacks(rate):
    step = jax.jit(lambda head: head + rate)

    def script():
        model = {"body": jnp.ones(2), "head": jnp.arange(3.0)}
        fedjob.init(model)
        while received := fedjob.receive():
            model = {"body": received.params["body"] + 1, "head": step(model["head"])}
            fedjob.send(fedjob.FLModel(params={"body": model["body"]}, metrics={"loss": 1}))

    def train():
        return testing.run(FedAvg(rounds=3), {"body": np.ones(2, np.float32)}, {"a": testing.Script(script)})

    if rate:
        with pytest.raises(fedjob.JobFailed, match=r"TensorsNotExchanged: a: .*: head"):
            train()
    else:
        assert not train().warnings
