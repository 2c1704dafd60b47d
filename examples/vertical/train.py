"""The script of both parties: find the shared customers, then train one logistic regression on all their columns."""

import json
import os
from pathlib import Path

import data
import intersection
import numpy as np
import pandas as pd
from scipy.special import expit
from sklearn.metrics import roc_auc_score

import fedjob

BATCH = 256
LEARNING_RATE = 0.1


def run_bureau(cut, rows, received):
    """Send the bureau's part of each score, and learn from the gradients that come back."""
    x = rows[data.features("bureau")].to_numpy()
    weights = received.params["bureau.weights"]
    test = data.is_test(rows.index)
    cut.call(x[test] @ weights)

    if fedjob.is_train():
        random = np.random.default_rng([fedjob.get_seed(), received.current_round])
        order = random.permutation(np.flatnonzero(~test))
        gradients = pd.Series(np.nan, rows.index, name="gradient")
        for batch in np.split(order, range(BATCH, len(order), BATCH)):
            # With the positions, so that the alignment does not depend on two random generators.
            gradient = cut.call((batch, x[batch] @ weights))
            weights = weights - LEARNING_RATE * gradient @ x[batch] / BATCH
            gradients.iloc[batch] = gradient
        gradients.dropna().to_csv(output("gradients.csv"))  # for leakage.py
    return fedjob.FLModel(params={"bureau.weights": weights}, metrics={})


def run_bank(calls, rows, received):
    """Add the bank's part of each score, and reply with the gradient of the loss."""
    x = rows[data.features("bank")].to_numpy()
    y = rows[data.LABEL].to_numpy()
    weights = received.params["bank.weights"]
    bias = received.params["bank.bias"]
    test = data.is_test(rows.index)
    if len(set(y[test])) < 2:
        raise ValueError(f'bank.csv: expected both 0 and 1 in the column "{data.LABEL}" of the shared test rows')
    call = next(calls)
    auc = roc_auc_score(y[test], x[test] @ weights + bias + call.value)
    call.reply(None)

    for call in calls:
        batch, bureau_scores = call.value
        gradient = expit(x[batch] @ weights + bias + bureau_scores) - y[batch]
        call.reply(gradient)  # negative exactly if the label is 1
        weights = weights - LEARNING_RATE * gradient @ x[batch] / BATCH
        bias = bias - LEARNING_RATE * gradient.sum() / BATCH
    params = {"bank.weights": weights, "bank.bias": bias}
    return fedjob.FLModel(params=params, metrics={"auc": auc}, meta={"num_evaluated": len(y[test])})


def align(intersect, link, ids, previous):
    """Return the shared IDs. Record a new intersection and its cost for compare.py."""
    start = cpu_seconds()
    shared = intersect(link, ids, previous)
    if shared is not previous:
        record = {"cpu_seconds": cpu_seconds() - start, "ids": shared}
        output("intersection.json").write_text(json.dumps(record), encoding="utf-8")
        print(f"{len(shared)} of {len(ids)} IDs are shared", flush=True)
    return shared


def cpu_seconds():
    """Return the CPU time of this process and of its children that have ended."""
    return sum(os.times()[:4])


def output(name):
    return Path(os.environ["FEDJOB_OUTPUT"], name)


def main():
    model = {f"{party}.weights": np.zeros(len(data.features(party))) for party in data.SCHEMAS}
    fedjob.init({**model, "bank.bias": np.zeros(1)})
    table = data.load(os.environ["FEDJOB_DATA"], fedjob.get_site_name())
    ids = table.index.tolist()
    shared = []
    while fedjob.is_running():
        received = fedjob.receive()
        with received.cut as cut:  # if the other party restarts, both begin the round again
            if cut.is_top:
                calls = cut.batches()
                shared = align(intersection.at_bank, calls, ids, shared)
                fedjob.send(run_bank(calls, table.loc[shared], received))
            else:
                shared = align(intersection.at_bureau, cut, ids, shared)
                fedjob.send(run_bureau(cut, table.loc[shared], received))
        del received  # frees this model before the next one arrives


if __name__ == "__main__":
    main()
