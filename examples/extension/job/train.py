"""Linear regression by gradient descent, on synthetic rows that differ between the sites."""

import numpy as np

import fedjob

fedjob.init({"w": np.zeros(3)})
generator = np.random.default_rng(list(fedjob.get_site_name().encode()))
x = generator.normal(size=(200, 3))
y = x @ [1.0, -2.0, 0.5] + generator.normal(scale=0.1, size=200)

while fedjob.is_running():
    w = fedjob.receive().params["w"]
    errors = x @ w - y
    trained = w - 0.5 * x.T @ errors / len(y) if fedjob.is_train() else w
    fedjob.send(
        fedjob.FLModel(params={"w": trained}, metrics={"loss": np.mean(errors**2)}, meta={"num_examples": len(y)})
    )
