"""A restart warns if it resets the moments of a Keras optimizer that the script carries through its rounds."""

import os

import numpy as np
import pytest

import fedjob
from fedjob import testing
from fedjob.api import FedAvg

X = np.linspace(-1, 1, 32).reshape(8, 4)


@pytest.mark.parametrize(
    ("name", "resets", "reasons"), [("Adam", False, ["OptimizerReset"]), ("Adam", True, []), ("SGD", False, [])]
)
def test_only_a_carried_state_warns(name, resets, reasons):
    os.environ.setdefault("KERAS_BACKEND", "jax")
    import keras

    def script():
        model = keras.Sequential([keras.Input((4,)), keras.layers.Dense(1)])
        model.compile(name, "mse")
        model.optimizer.build(model.trainable_variables)
        initial = [each.numpy() for each in model.optimizer.variables]
        while fedjob.receive(into=model.weights):
            if resets:
                model.optimizer.set_weights(initial)
            model.fit(X, X[:, :1], verbose=0)
            fedjob.send(fedjob.FLModel(params=model.get_weights()))

    start = [np.ones((4, 1), np.float32), np.ones(1, np.float32)]
    faults = testing.Faults(crashes={10: testing.Crash("a")})  # in the second round
    result = testing.run(FedAvg(rounds=4), start, {"a": testing.Script(script)}, faults=faults)
    assert [each.reason for each in result.warnings] == reasons
