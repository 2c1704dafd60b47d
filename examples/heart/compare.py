"""Compare a run's model with one of the pooled rows and one of each hospital alone. Needs all hospitals' files."""

import argparse
from pathlib import Path

import matplotlib.pyplot as plt
import model
import pandas as pd
import yaml
from data import LABEL, MEASUREMENTS, load
from safetensors.numpy import load_file
from sklearn.metrics import roc_auc_score

JOB = list(yaml.safe_load_all(Path(__file__).with_name("job.yaml").read_bytes()))[-1]["spec"]


def central_scores(train, test):
    """Standardize and train on these rows alone, for as many steps as the job; return the test rows' probabilities."""
    scale = {name: (train[name].mean(), train[name].std()) for name in MEASUREMENTS}
    params = model.train(
        model.initial(), model.inputs(train, scale), train[LABEL], JOB["workflow"]["rounds"] * model.STEPS
    )
    return model.predict(params, model.inputs(test, scale))


def main(run, folder):
    sites = [site["name"] for site in JOB["sites"]]
    train, test = (pd.concat(parts, keys=sites) for parts in zip(*(load(folder, site) for site in sites), strict=True))
    scale = model.pooled_scale(run / "inputs")
    scores = pd.DataFrame(index=test.index)
    scores["pooled"] = central_scores(train, test)
    scores["federated"] = model.predict(load_file(run / "model.safetensors"), model.inputs(test, scale))
    for site in sites:
        scores[f"{site} alone"] = central_scores(train.loc[site], test)

    correct = (scores > 0.5).eq(test[LABEL], axis=0)
    table = pd.DataFrame({"all": correct.mean()} | {site: correct.loc[site].mean() for site in sites})
    table["AUC, all"] = [roc_auc_score(test[LABEL], scores[name]) for name in scores]
    print("Accuracy on the test patients of", table.to_string(float_format="{:.3f}".format), sep="\n")
    draw(table, sites, run / "heart.png")
    return table


def draw(table, sites, target):
    figure, (left, right) = plt.subplots(1, 2, figsize=(9, 2.7), sharex=True, sharey=True, layout="constrained")
    for axes, patients in ((left, ["all"] * len(sites)), (right, sites)):
        alone = [table.loc[f"{site} alone", column] for site, column in zip(sites, patients, strict=True)]
        federated = table.loc["federated", patients]
        axes.hlines(sites, alone, federated, color="silver")
        axes.plot(alone, sites, "o", color="tab:orange", markersize=9, label="hospital alone")
        axes.plot(federated, sites, "o", color="black", label="federated")
    left.set(title="On all hospitals' test patients", xlabel="accuracy", ylim=(len(sites) - 0.5, -0.5))
    right.set(title="On the hospital's own test patients", xlabel="accuracy")
    figure.legend(*left.get_legend_handles_labels(), loc="outside lower center", ncols=2, frameon=False)
    figure.savefig(target, dpi=110)
    print(f"wrote {target}")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("run", type=Path, help="the run's folder")
    parser.add_argument("folder", type=Path, help="the folder with the hospitals' files")
    main(**vars(parser.parse_args()))
