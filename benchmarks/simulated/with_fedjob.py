"""The script of each site in fedjob."""

import task

import fedjob

model = task.initial_model()
fedjob.init(model.state_dict())

config = fedjob.get_config()
site = sorted(config["sites"]).index(config["site"])
test, part_of = task.load(len(config["sites"]))
part = part_of(site)
del part_of  # frees the other sites' images, as the example does

while fedjob.is_running():
    received = fedjob.receive(into=model)
    metrics = task.work(model, test, part, site, received.current_round)
    fedjob.send(fedjob.FLModel(params=model.state_dict(), metrics=metrics, meta={"num_examples": len(part[1])}))
