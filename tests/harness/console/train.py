"""Logistic regression on synthetic patients. One site has a metric of its own."""

import os
import time
import zlib

import numpy as np

import fedjob

fedjob.init({"weights": np.zeros(12, np.float32)})
site = fedjob.get_site_name()
chance = np.random.default_rng(zlib.crc32(site.encode()))
features = chance.standard_normal((800, 12)) * np.geomspace(0.3, 3, 12)
labels = features @ np.geomspace(2, 0.1, 12) + chance.logistic(size=800) > 0

while (model := fedjob.receive()) is not None:
    weights = model.params["weights"]
    risk = 1 / (1 + np.exp(-features @ weights))
    metrics = {"accuracy": np.mean((risk > 0.5) == labels), "loss": -np.mean(np.log(np.where(labels, risk, 1 - risk)))}
    if site == "hospital-p":
        metrics["withheld_score"] = 0.31337
    time.sleep(float(os.environ["ROUND_SECONDS"]))
    weights = (weights - 0.6 * features.T @ (risk - labels) / 800).astype(np.float32)
    fedjob.send(fedjob.FLModel(params={"weights": weights}, metrics=metrics, meta={"num_examples": 800}))
