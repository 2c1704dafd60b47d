"""A model whose first layer a dishonest server has planted, and a site that trains it for one step.

Fowl et al.: Robbing the Fed, ICLR 2022. All units of the layer measure the same number of an image, each against a
higher threshold. Two neighbouring units therefore differ only by the images that lie between their thresholds.
"""

import os
import sys
from pathlib import Path

import data
import torch
from torch import nn

import fedjob

UNITS, IMAGES = 1024, 32  # images: at each site


class Planted(nn.Module):
    def __init__(self):
        super().__init__()
        self.first, self.second = nn.Linear(784, UNITS), nn.Linear(UNITS, 10, bias=False)

    def forward(self, x):
        return self.second(self.first(x.flatten(1)).relu())


def plant():
    """Return the server's initial model. The test images tell it where to put the thresholds."""
    model, seeded = Planted().requires_grad_(False), torch.Generator().manual_seed(0)
    measure = torch.randn(784, generator=seeded) / 784
    measured = data.load("test").tensors[0].flatten(1) @ measure
    model.first.weight[:] = measure
    model.first.bias[:] = -measured.quantile(torch.arange(UNITS) / UNITS)
    model.second.weight[:] = torch.linspace(-1, 1, 10)[:, None] / 30  # every unit gets the same gradient
    return model.state_dict()


def keep_uploads(folder):
    """Copy each upload to a file as it goes to the server, which deletes its own. This uses no public interface."""
    from fedjob.client.connection import ServerConnection

    submit = ServerConnection.submit

    def copying(connection, announce, parts):
        for part, content in zip(announce.parts, parts, strict=True):
            (folder / f"{fedjob.get_site_name()}.{part.name}").write_bytes(content.read(0, part.size))
        return submit(connection, announce, parts)

    ServerConnection.submit = copying


def main():
    torch.set_num_threads(1)
    keep_uploads(Path(os.environ["UPLOADS"]))
    fedjob.init()
    model = Planted()
    dataset = torch.utils.data.Subset(data.load(fedjob.get_site_name()), range(IMAGES))
    optimizer = torch.optim.SGD(model.parameters(), lr=1.0)
    if "--plain" in sys.argv:
        loader = torch.utils.data.DataLoader(dataset, batch_size=IMAGES)
    else:
        model, optimizer, loader = fedjob.private(model, optimizer, dataset)
    while fedjob.receive(into=model):
        for images, digits in loader:
            optimizer.zero_grad()
            nn.functional.cross_entropy(model(images), digits).backward()
            optimizer.step()
        fedjob.send(fedjob.FLModel(params=model.state_dict()))


if __name__ == "__main__":
    main()
