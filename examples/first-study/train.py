"""Logistic regression on a site's data.csv."""

import os
from pathlib import Path

import numpy as np

import fedjob

model = {"weights": np.zeros(3)}
fedjob.init(model)

rows = fedjob.read_table(Path(os.environ["FEDJOB_DATA"], "data.csv"), encoding=os.environ.get("DATA_ENCODING"))
x = np.column_stack([np.ones(len(rows)), (rows["age"] - 60) / 12, (rows["bmi"] - 27) / 4])
y = rows["ill"].to_numpy()
test = np.arange(len(rows)) % 4 == 0
meta = {"num_examples": len(y[~test]), "num_evaluated": len(y[test])}

while fedjob.is_running():
    fedjob.receive(into=model)
    metrics = {"accuracy": np.mean((x[test] @ model["weights"] > 0) == y[test])}
    if not fedjob.is_train():
        fedjob.send(fedjob.FLModel(metrics=metrics, meta=meta))
        continue
    for _ in range(10):
        errors = 1 / (1 + np.exp(-x[~test] @ model["weights"])) - y[~test]
        model["weights"] -= float(os.environ["LR"]) * errors @ x[~test] / len(errors)
    fedjob.send(fedjob.FLModel(params=model, metrics=metrics, meta=meta))
