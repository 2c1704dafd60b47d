"""The second job's script: train on rows that every hospital standardizes alike."""

import os

import data
import model

import fedjob

FOLDS = 5


def main():
    fedjob.init(model.initial())
    train, test = data.load(os.environ["FEDJOB_DATA"], fedjob.get_site_name())
    scale = model.pooled_scale(os.environ["FEDJOB_INPUTS"])
    if "FOLD" in os.environ:  # cross-validation within the training patients; the test patients stay unseen
        held_out = fedjob.fold(train["id"], FOLDS) == int(os.environ["FOLD"])
        train, test = train[~held_out], train[held_out]
    x, x_test = model.inputs(train, scale), model.inputs(test, scale)

    while fedjob.is_running():
        params = fedjob.receive().params
        probabilities = model.predict(params, x_test)  # of the global model, before local training
        fedjob.add_scores(test[data.LABEL], probabilities)  # for the AUC and curves of all hospitals' patients
        metrics = {"accuracy": ((probabilities > 0.5) == test[data.LABEL]).mean()}
        if not fedjob.is_train():  # the final model
            fedjob.send(fedjob.FLModel(metrics=metrics, meta={"num_examples": len(test)}))
        else:
            params = model.train(params, x, train[data.LABEL])
            meta = {"num_examples": len(train), "num_evaluated": len(test)}
            fedjob.send(fedjob.FLModel(params=params, metrics=metrics, meta=meta))


if __name__ == "__main__":
    main()
