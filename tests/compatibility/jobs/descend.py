"""Gradient descent towards each site's own optimum, in every workflow that exchanges whole models.

Site b is held in the third round.
"""

import holding
import numpy as np

import fedjob

RATE = 0.1


def tensors(seed):
    """Return a model of several dtypes. It is too large for the control stream, so it travels in chunks."""
    random = np.random.RandomState(seed)
    return {
        "body": random.normal(0, 0.01, (160, 128)).astype(np.float32),
        "head": random.normal(0, 1, 5),
        "scale": random.normal(0, 1, 3).astype(np.float32),
    }


def descend(params, correction):
    for _ in range(steps):
        gradients = correction.apply(params, {name: params[name] - optimum[name] for name in params}, RATE)
        params = {name: (value - RATE * gradients[name]).astype(value.dtype) for name, value in params.items()}
    return params


def loss(params):
    return sum(float(np.square(params[name] - optimum[name], dtype=np.float64).sum()) for name in sorted(params))


fedjob.init(tensors(0))
print(fedjob.__file__)  # noqa: T201 - tests check which version a site runs
site = fedjob.get_site_name()
number = "abcde".index(site) + 1
optimum = tensors(number)
steps = 1 + number % 3  # FedNova normalizes by it
meta = {"num_examples": 7 * number}
has_personal_model = fedjob.get_config()["workflow"]["type"] == "Ditto"

while fedjob.is_running():
    model = fedjob.receive()
    if fedjob.is_submit_model():
        fedjob.send(fedjob.FLModel(params=model.keep))
        continue
    metrics = {"loss": loss(model.params)}
    if model.keep:
        metrics["own_loss"] = loss(model.keep)
    if fedjob.is_evaluate():
        fedjob.send(fedjob.FLModel(metrics=metrics, meta=meta))
        continue
    if (site, model.current_round) == ("b", 2):
        holding.wait_while_held()
    params = own = descend(model.params, model.correction)
    if has_personal_model:
        own = descend(model.keep or model.params, model.personal)
    fedjob.send(fedjob.FLModel(params=params, metrics=metrics, meta=meta, keep=own))
    if (site, model.current_round) == ("a", 2):
        holding.mark_answered()
