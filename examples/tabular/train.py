"""The script that runs at every hospital. The model is a dict of numpy arrays, without torch."""

import data
import model

import fedjob

local_epochs = 5  # epochs in each round

fedjob.init(model.initial())

config = fedjob.get_config()
seed = config["workflow"]["seed"]
measurements, malignant = data.load()
test, parts = data.split(malignant, seed)
mine = parts[config["site"]]
test_measurements, test_malignant = measurements[test], malignant[test]
measurements, malignant = measurements[mine], malignant[mine]
print(f"{len(mine)} patients, {malignant.sum()} with a malignant tumour", flush=True)
meta = {"num_examples": len(mine), "num_evaluated": len(test_malignant)}  # weights of the update and the metrics

while fedjob.is_running():
    if fedjob.is_submit_model():
        fedjob.skip("this script submits no model of its own")
        continue
    received = fedjob.receive()
    params = received.params
    accuracy = model.accuracy(params, test_measurements, test_malignant)  # of the global model, before local training

    if fedjob.is_evaluate():  # once, with the final model: compare it with a model trained here alone
        own = model.measure(model.initial(), measurements)
        for t in range(1, received.current_round):
            own = model.train(own, measurements, malignant, epochs=local_epochs, seed=t)
        own_accuracy = model.accuracy(own, test_measurements, test_malignant)
        print(f"final model: accuracy {accuracy:.3f}; trained at this hospital alone: {own_accuracy:.3f}", flush=True)
        metrics = {"accuracy": accuracy, "own_accuracy": own_accuracy}
        fedjob.send(fedjob.FLModel(metrics=metrics, meta=meta))
        continue

    t = received.current_round
    if t == 0:  # exchange the means first, so that all hospitals standardise in the same way
        params = model.measure(params, measurements)
    else:
        params = model.train(params, measurements, malignant, epochs=local_epochs, seed=t)
    print(f"round {t}: received accuracy {accuracy:.3f}", flush=True)
    fedjob.send(fedjob.FLModel(params=params, metrics={"accuracy": accuracy}, meta=meta))
    del received  # frees this model before the next one arrives
