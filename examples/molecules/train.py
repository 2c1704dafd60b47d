"""The script of every company: train the shared trunk together with a head for its own assays."""

import os
import zlib
from pathlib import Path

import data
import torch
from torch import nn

import fedjob


class Net(nn.Module):
    def __init__(self, assays):
        super().__init__()
        self.trunk = nn.Sequential(nn.Linear(data.BITS, 128), nn.ReLU(), nn.Dropout(0.2), nn.Linear(128, 64), nn.ReLU())
        self.head = nn.Linear(64, assays)
        self.register_buffer("mean", torch.zeros(assays))
        self.register_buffer("std", torch.ones(assays))

    def forward(self, x):
        return self.head(self.trunk(x)) * self.std + self.mean  # in each assay's unit


def new_model(y, seed):
    """Return a model for the training values y. The trunk is built first, so all companies get the same one."""
    torch.manual_seed(seed)
    model = Net(assays=y.shape[1])
    model.mean = y.nanmean(0)
    model.std = (y - model.mean).square().nanmean(0).sqrt()
    return model


def train(model, x, y, seed):
    """Train one epoch. seed: the job's seed, the company and the round, so that a repeated round is the same."""
    torch.manual_seed(zlib.crc32(repr(seed).encode()))
    optimizer = torch.optim.SGD(model.parameters(), lr=0.02, momentum=0.9)
    model.train()
    for batch in torch.randperm(len(x)).split(64):
        errors = (model(x[batch]) - y[batch]) / model.std
        optimizer.zero_grad()
        errors[~errors.isnan()].square().mean().backward()  # only what was measured
        optimizer.step()


@torch.no_grad()
def r2(model, x, y):
    """Return the mean R² of the company's assays."""
    residual = (model.eval()(x) - y).square().nanmean(0)
    variance = (y - y.nanmean(0)).square().nanmean(0)
    return (1 - residual / variance).mean().item()


def main():
    torch.set_num_threads(1)  # a fixed order of sums makes rounds reproducible bit by bit
    seed = fedjob.get_seed()
    company = fedjob.get_site_name()
    (x, y), (x_test, y_test) = data.load(os.environ["FEDJOB_DATA"], company, seed)
    model = new_model(y, seed)
    meta = {"num_examples": len(x), "num_evaluated": len(x_test)}

    fedjob.init(model.state_dict())
    while fedjob.is_running():
        received = fedjob.receive(into=model)  # only the trunk
        if received.keep:
            model.head.load_state_dict(received.keep)  # a restarted script gets its head back
        metrics = {"r2": r2(model, x_test, y_test)}
        if fedjob.is_train():
            train(model, x, y, seed=(seed, company, received.current_round))
        else:  # the final evaluation, in which the model is the final trunk with this company's head
            torch.save(model.state_dict(), Path(os.environ["FEDJOB_OUTPUT"], "company.pt"))
        fedjob.send(fedjob.FLModel(params=model.state_dict(), metrics=metrics, meta=meta, keep=model.head.state_dict()))


if __name__ == "__main__":
    main()
