"""The script of every site: train the projector on the site's encoded images and their captions."""

import json
import os
from pathlib import Path

import net
import numpy as np
import torch

import fedjob

STEPS = 8  # in each round
BATCH = 16


def load(name):
    with np.load(Path(os.environ["FEDJOB_DATA"], f"{name}.npz")) as file:
        return torch.from_numpy(file["features"]), file["captions"]


def train(model, features, captions, random, decay):
    """Take the steps of one round, and return their mean loss. decay: factor of the learning rates."""
    # The bias acts as a learned prompt, which sets the form of a caption. It needs much larger steps.
    groups = [
        {"params": model.projector.weight, "lr": 0.003 * decay},
        {"params": model.projector.bias, "lr": 0.3 * decay},
    ]
    optimizer = torch.optim.Adam(groups, betas=(0.5, 0.99))
    losses = []
    for rows in torch.from_numpy(random.permutation(len(features))).split(BATCH)[:STEPS]:
        optimizer.zero_grad()
        loss = model.loss(features[rows], captions[rows.tolist()])
        loss.backward()
        optimizer.step()
        losses.append(loss.item())
    return np.mean(losses)


def evaluate(model):
    """Caption the held-out images, which show the digits of all sites. Return the share of exact matches."""
    features, expected = load("test")
    generated = [caption for batch in features.split(100) for caption in model.describe(batch)]
    Path(os.environ["FEDJOB_OUTPUT"], "captions.json").write_text(json.dumps(generated), encoding="utf-8")
    return np.mean(expected == generated)


def main():
    torch.set_num_threads(1)  # a fixed order of sums makes rounds reproducible bit by bit
    torch.manual_seed(fedjob.get_seed())
    model = net.Captioner(feature_count=load("test")[0].shape[1])
    fedjob.init(model.projector.state_dict())
    site = fedjob.get_site_name()
    features, captions = load(site)
    meta = {"num_examples": len(features)}

    while fedjob.is_running():
        received = fedjob.receive(into=model.projector)
        if not fedjob.is_train():
            fedjob.send(fedjob.FLModel(metrics={"accuracy": evaluate(model)}, meta=meta))
            continue
        random = np.random.default_rng([fedjob.get_seed(), received.current_round, *site.encode()])
        decay = 1 - received.current_round / received.total_rounds
        fedjob.log("loss", train(model, features, captions, random, decay))
        fedjob.send(fedjob.FLModel(params=model.projector.state_dict(), meta=meta))


if __name__ == "__main__":
    main()
