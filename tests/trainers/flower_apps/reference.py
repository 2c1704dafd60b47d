"""Run the folder's app under Flower's own FedAvg and round loop; write reference.npz and reference.json.

Arguments: the function that returns the initial model, and the number of rounds. Only the transport is replaced.
"""

import copy
import json
import pkgutil
import sys
import tomllib
from pathlib import Path

import numpy as np
from flwr.app import ArrayRecord, ConfigRecord, Context, RecordDict
from flwr.common import ndarrays_to_parameters, parameters_to_ndarrays
from flwr.common.config import flatten_dict
from flwr.server import Server, SimpleClientManager, strategy
from flwr.server.compat.grid_client_proxy import GridClientProxy
from flwr.serverapp.strategy import FedAvg
from flwr.supercore.task_identity import TaskIdentity

NODES = (10, 11, 12)


class LocalGrid:
    """Delivers messages to an app in this process."""

    def __init__(self, app, run_config):
        self.app = app
        self.contexts = {}
        for position, node in enumerate(NODES):
            node_config = {"partition-id": position, "num-partitions": len(NODES)}
            self.contexts[node] = Context(1, node, node_config, RecordDict(), run_config)

    def get_node_ids(self):
        """Return all nodes."""
        return NODES

    def send_and_receive(self, messages, **_):
        """Return the replies, in a fixed order so that the rounding is repeatable."""
        ordered = sorted(messages, key=lambda each: each.metadata.dst_node_id)
        return [self.app(copy.deepcopy(each), self.contexts[each.metadata.dst_node_id]) for each in ordered]


def run_message_app(grid, model, rounds):
    initial = model if isinstance(model, ArrayRecord) else ArrayRecord(model)
    result = FedAvg().start(grid, initial, rounds, train_config=ConfigRecord({"lr": 0.05}))
    return result.arrays, [each["loss"] for each in result.evaluate_metrics_clientapp.values()]


def run_client_fn(grid, model, rounds):
    clients = SimpleClientManager()
    for node in NODES:
        clients.register(GridClientProxy(node, grid, 1))
    averaging = strategy.FedAvg(
        initial_parameters=ndarrays_to_parameters(model), on_fit_config_fn=lambda number: {"lr": 0.05, "round": number}
    )
    server = Server(client_manager=clients, strategy=averaging)
    history, _ = server.fit(rounds, timeout=None)
    return ArrayRecord(parameters_to_ndarrays(server.parameters)), [loss for _, loss in history.losses_distributed]


TaskIdentity.run_id = TaskIdentity.node_id = TaskIdentity.task_id = 1
project = tomllib.loads(Path("pyproject.toml").read_text())["tool"]["flwr"]["app"]
app = pkgutil.resolve_name(project["components"]["clientapp"])
grid = LocalGrid(app, flatten_dict(project["config"]))
run = run_client_fn if app._call else run_message_app
arrays, losses = run(grid, pkgutil.resolve_name(sys.argv[1])(), int(sys.argv[2]))
np.savez("reference.npz", **{name: value.numpy() for name, value in arrays.items()})
Path("reference.json").write_text(json.dumps(losses))
