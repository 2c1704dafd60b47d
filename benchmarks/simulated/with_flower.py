"""The ClientApp and the ServerApp of Flower."""

import net
import task
import torch
from flwr.app import ArrayRecord, Context, Message, MetricRecord, RecordDict
from flwr.clientapp import ClientApp
from flwr.serverapp import Grid, ServerApp
from flwr.serverapp.strategy import FedAvg

client = ClientApp()
server = ServerApp()
dataset = None  # each of Ray's workers loads it once, for all its sites


@client.train()
def train(message: Message, context: Context) -> Message:
    global dataset
    if dataset is None:
        dataset = task.load(context.node_config["num-partitions"])
    (test, part_of), site = dataset, context.node_config["partition-id"]
    model, part = net.Net(), part_of(site)
    model.load_state_dict(message.content["arrays"].to_torch_state_dict())
    metrics = task.work(model, test, part, site, message.content["config"]["server-round"] - 1)
    record = MetricRecord({**metrics, "num-examples": len(part[1])})
    return Message(RecordDict({"arrays": ArrayRecord(model.state_dict()), "metrics": record}), reply_to=message)


@server.main()
def main(grid: Grid, context: Context) -> None:
    sites, rounds = context.run_config["sites"], context.run_config["rounds"]
    # The sites score the model that they receive for training, which saves Flower a second message in each round.
    strategy = FedAvg(fraction_evaluate=0.0, min_train_nodes=sites, min_available_nodes=sites)
    result = strategy.start(grid, ArrayRecord(task.initial_model().state_dict()), num_rounds=rounds)
    torch.save(result.arrays.to_torch_state_dict(), context.run_config["output"])
