"""The same logistic regression at the Python site."""

import numpy as np

import fedjob


def predict(beta):
    return 1 / (1 + np.exp(-x @ beta))


# Synthetic patients.
random = np.random.default_rng(2)
x = np.column_stack([np.ones(3000), random.normal(0.3, 1, (3000, 3))])
y = random.binomial(1, predict([-1, 2, -1, 0.5]))

fedjob.init()  # the R site offers the initial model
while fedjob.is_running():
    beta = fedjob.receive().params["beta"]
    fedjob.add_scores(y, predict(beta))
    if fedjob.is_train():
        for _ in range(50):
            beta = beta - x.T @ (predict(beta) - y) / len(y)
    fedjob.send(fedjob.FLModel(params={"beta": beta}, meta={"num_examples": len(y)}))
