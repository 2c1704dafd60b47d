"""Gradient descent whose momentum stays in `context.state` between rounds."""

import numpy as np
from flwr.app import ArrayRecord, Message, MetricRecord, RecordDict
from flwr.clientapp import ClientApp

from linear.task import draw_rows

app = ClientApp()


@app.train()
def train(message, context):
    features, targets = draw_rows(context.node_config["partition-id"])
    [weights] = message.content["arrays"].to_numpy_ndarrays()
    velocity = np.zeros_like(weights)
    if "velocity" in context.state:
        [velocity] = context.state["velocity"].to_numpy_ndarrays()

    for _ in range(context.run_config["local-steps"]):
        errors = features @ weights - targets
        gradient = features.T @ errors / len(targets)
        velocity = context.run_config["optimizer.momentum"] * velocity + gradient
        weights = weights - message.content["config"]["lr"] * velocity

    context.state["velocity"] = ArrayRecord([velocity])
    metrics = MetricRecord({"num-examples": len(targets), "train_loss": float(np.mean(errors**2))})
    return Message(RecordDict({"arrays": ArrayRecord([weights]), "metrics": metrics}), reply_to=message)


@app.evaluate()
def evaluate(message, context):
    features, targets = draw_rows(context.node_config["partition-id"], test=True)
    [weights] = message.content["arrays"].to_numpy_ndarrays()
    errors = features @ weights - targets
    metrics = MetricRecord({"num-examples": len(targets), "loss": float(np.mean(errors**2))})
    return Message(RecordDict({"metrics": metrics}), reply_to=message)
