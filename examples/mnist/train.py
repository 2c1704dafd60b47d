"""The script that runs at every site: receive the global model, train it on the site's images, send it back."""

import copy

import data
import net
import torch

import fedjob

alpha = 0.3  # similarity of the sites: with 100 all have the same digits, with 0.1 each has a few
local_epochs = 2  # epochs in each round
lr = 0.1
device = torch.accelerator.current_accelerator() if torch.accelerator.is_available() else "cpu"

torch.set_num_threads(1)  # a fixed order of sums makes rounds reproducible bit by bit

# All sites offer the same initial weights.
torch.manual_seed(0)
model = net.Net().to(device)
own = copy.deepcopy(model)  # trained without the other sites, for comparison
fedjob.init(model.state_dict())

# Every site computes the same split and takes its part.
config = fedjob.get_config()
seed = config["workflow"]["seed"]
sites = sorted(config["sites"])
site = sites.index(config["site"])
images, digits = data.load()
test, parts = data.split(digits, len(sites), seed, alpha)
images, digits = torch.from_numpy(images).to(device), torch.from_numpy(digits).to(device)
test_images, test_digits = images[test], digits[test]
images, digits = images[parts[site]], digits[parts[site]]
print(f"{len(digits)} images; per digit, 0 to 9: {torch.bincount(digits, minlength=10).tolist()}", flush=True)
meta = {"num_examples": len(digits), "num_evaluated": len(test)}  # weights of the update and the metrics

while fedjob.is_running():
    if fedjob.is_submit_model():
        fedjob.skip("this script submits no model of its own")
        continue
    received = fedjob.receive(into=model)
    accuracy = net.accuracy(model, test_images, test_digits)  # of the global model, before local training

    if fedjob.is_evaluate():  # once, with the final model: compare it with a model trained here alone
        for t in range(received.current_round):  # the same rounds without averaging
            net.train(own, images, digits, epochs=local_epochs, lr=lr, seed=(seed, site, t))
        own_accuracy = net.accuracy(own, test_images, test_digits)
        print(f"final model: accuracy {accuracy:.3f}; trained at this site alone: {own_accuracy:.3f}", flush=True)
        metrics = {"accuracy": accuracy, "own_accuracy": own_accuracy}
        fedjob.send(fedjob.FLModel(metrics=metrics, meta=meta))
        continue

    t = received.current_round
    loss = net.train(model, images, digits, epochs=local_epochs, lr=lr, seed=(seed, site, t))
    print(f"round {t}: received accuracy {accuracy:.3f}, trained to loss {loss:.3f}", flush=True)
    fedjob.log("loss", loss, global_step=t)
    fedjob.send(fedjob.FLModel(params=model.state_dict(), metrics={"accuracy": accuracy}, meta=meta))
