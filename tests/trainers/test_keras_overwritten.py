"""A global model that is overwritten before `fit` takes its first step fails the job."""

import os
import zlib

import numpy as np
import pytest

import fedjob
from fedjob import testing
from fedjob.api import FedAvg

CHECKPOINT = [np.random.default_rng(0).normal(size=shape).astype(np.float32) for shape in ((16, 8), (8,))]


def run(prepare, seed):
    """Run a loop that calls `prepare(model, own)` at the start of `fit`. own: the site's previous update."""
    os.environ.setdefault("KERAS_BACKEND", "jax")
    import keras

    def script():
        rng = np.random.default_rng([zlib.crc32(seed.encode()), ord(fedjob.get_site_name())])
        model = keras.Sequential([keras.Input((16,)), keras.layers.Dense(8)])
        model.compile(keras.optimizers.SGD(0.1), "mse")
        own = model.get_weights()
        start = keras.callbacks.LambdaCallback(on_train_begin=lambda _: prepare(model, own))
        while fedjob.receive(into=model.weights):
            x = rng.normal(size=(8, 16))
            model.fit(x, x[:, :8], verbose=0, callbacks=[start])
            own = model.get_weights()
            fedjob.send(fedjob.FLModel(params=own))

    return testing.run(FedAvg(rounds=2), CHECKPOINT, dict.fromkeys("ab", testing.Script(script)))


FAULTS = {
    "same values as in the previous round": lambda model, _: model.set_weights(CHECKPOINT),
    "continued from the site's previous update": lambda model, own: model.set_weights(own),
}


@pytest.mark.parametrize("cause", FAULTS)
def test_an_overwritten_model_fails_the_job(cause):
    with pytest.raises(fedjob.JobFailed, match=f"ModelNotLoaded: .*{cause}"):
        run(FAULTS[cause], cause)


def test_a_personal_bias_is_no_defect():
    assert not run(lambda model, own: model.weights[1].assign(own[1]), "bias").warnings
