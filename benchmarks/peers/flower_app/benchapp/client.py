"""Flower client: returns the model received, with a random number added if it has several tensors."""

import os
import random
import time

from flwr.app import Array, ArrayRecord, Context, Message, MetricRecord, RecordDict
from flwr.clientapp import ClientApp

from benchapp.marks import mark

app = ClientApp()


@app.train()
def train(message: Message, context: Context) -> Message:
    arrays = message.content["arrays"]
    number = int(message.content["config"]["server-round"])
    if len(arrays) > 1:
        arrays = changed(arrays, context, number)
    else:
        arrays.to_numpy_ndarrays()  # as a training script would
        mark("received", context.node_id, number)
    metrics = MetricRecord({"num-examples": 1})
    return Message(content=RecordDict({"arrays": arrays, "metrics": metrics}), reply_to=message)


def changed(arrays: ArrayRecord, context: Context, number: int) -> ArrayRecord:
    uses_torch = os.environ["BENCH_LIBRARY"] == "torch"
    if uses_torch:
        import torch  # noqa: F401 - Flower converts to PyTorch only if it is imported

        model = arrays.to_torch_state_dict()
    else:
        model = {name: array.numpy() for name, array in arrays.items()}
    mark("received", context.node_id, number)
    until = time.monotonic() + float(os.environ["BENCH_PAUSE"])
    change = random.random()
    for tensor in model.values():
        tensor += change
    time.sleep(max(until - time.monotonic(), 0.0))
    return ArrayRecord(model if uses_torch else {name: Array(tensor) for name, tensor in model.items()})
