"""The script of all four jobs. Those without differential privacy pass --plain."""

import sys

import data
import net
import torch

import fedjob

torch.set_num_threads(1)
fedjob.init()
device = torch.accelerator.current_accelerator() if torch.accelerator.is_available() else "cpu"
model = net.Net().to(device)
optimizer = torch.optim.SGD(model.parameters(), lr=1.0)
dataset = data.load(fedjob.get_site_name())
if "--plain" in sys.argv:
    loader = torch.utils.data.DataLoader(dataset, batch_size=128, shuffle=True)
else:
    model, optimizer, loader = fedjob.private(model, optimizer, dataset)

while fedjob.is_running():
    fedjob.receive(into=model)
    if fedjob.is_train():
        for images, digits in loader:
            optimizer.zero_grad()
            torch.nn.functional.cross_entropy(model(images.to(device)), digits.to(device)).backward()
            optimizer.step()
    fedjob.send(fedjob.FLModel(params=model.state_dict(), meta={"num_examples": len(dataset)}))
