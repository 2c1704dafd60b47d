"""Logistic regression, with one named weight for each input, so that sites cannot average different columns."""

import json
from pathlib import Path

import numpy as np
import pandas as pd
from data import CATEGORIES, MEASUREMENTS

STEPS = 5  # of gradient descent in each round
LEARNING_RATE = 0.3
RIDGE = 0.01
INDICATORS = {f"{name}={code}": (name, code) for name, codes in CATEGORIES.items() for code in codes[1:]}


def pooled_scale(inputs):
    """Return the mean and standard deviation of each measurement over all hospitals. inputs: the job's directory."""
    statistics = json.loads(Path(inputs, "pooled", "statistics.json").read_bytes())
    scale = {}
    for name in MEASUREMENTS:
        if not (overall := statistics.get(name, {}).get("overall")):
            raise ValueError(f'the first job has no pooled mean of "{name}"; see its features and its report')
        scale[name] = overall["mean"], overall["variance"] ** 0.5
    return scale


def inputs(rows, scale):
    """Return standardized measurements, and -1 or 1 for each code of a category but its first.

    A missing measurement gets the mean, which is 0 after standardizing.
    """
    x = {name: (rows[name] - mean) / (deviation or 1) for name, (mean, deviation) in scale.items()}
    x |= {key: 2.0 * (rows[name] == code) - 1 for key, (name, code) in INDICATORS.items()}
    return pd.DataFrame(x).fillna(0.0).assign(intercept=1.0)


def initial():
    return {name: np.zeros(1) for name in (*MEASUREMENTS, *INDICATORS, "intercept")}


def predict(params, x):
    """Return the probability of disease for each row."""
    return sigmoid(x.to_numpy() @ np.concatenate([params[name] for name in x]))


def train(params, x, y, steps=STEPS):
    matrix, weights = x.to_numpy(), np.concatenate([params[name] for name in x])
    for _ in range(steps):
        errors = sigmoid(matrix @ weights) - y.to_numpy()
        weights -= LEARNING_RATE * (errors @ matrix / len(y) + RIDGE * weights)
    return dict(zip(x, weights[:, None], strict=True))


def sigmoid(z):
    return (1 + np.tanh(z / 2)) / 2  # cannot overflow
