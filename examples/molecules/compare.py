"""Score each company's saved model in the runs of `fedjob run --seeds N --baseline`, and draw the scores."""

import argparse
import sys
from pathlib import Path

import data
import matplotlib.pyplot as plt
import pandas as pd
import torch
import yaml
from train import Net, r2

MODELS = {"FedAvg": "shared trunk", "Alone": "alone"}


def main(series, directory):
    rows = [row for job in sorted(series.glob("*/job.yaml")) for row in score(job.parent, directory)]
    if {row["model"] for row in rows} != set(MODELS.values()):
        sys.exit(f"{series} lacks complete runs with their baselines; run the job with --baseline")
    scores = pd.DataFrame(rows).pivot(index=["company", "seed"], columns="model", values="r2").dropna()
    scores["gain"] = scores["shared trunk"] - scores["alone"]
    table = scores.groupby("company").agg(["mean", "std"])
    print("R² on held-out scaffolds", table.to_string(float_format="{:.2f}".format), sep="\n")
    draw(scores, series / "molecules.png")
    return table


def score(run, directory):
    workflow = yaml.safe_load((run / "job.yaml").read_bytes())["spec"]["workflow"]
    for path in sorted(run.glob("sites/*/fedjob-outputs/script/company.pt")):
        company = path.parents[2].name
        _, (x, y) = data.load(directory, company, workflow["seed"])
        model = Net(assays=y.shape[1])
        model.load_state_dict(torch.load(path))
        yield {"company": company, "seed": workflow["seed"], "model": MODELS[workflow["type"]], "r2": r2(model, x, y)}


def draw(scores, target):
    companies = scores.index.unique("company")
    figure, panels = plt.subplots(1, len(companies), figsize=(9, 2.8), sharey=True, layout="constrained")
    for panel, company in zip(panels, companies, strict=True):
        for seed, row in scores.loc[company, ["alone", "shared trunk"]].iterrows():
            panel.plot(row.index, row, marker="o", label=f"seed {seed}")
        panel.set(title=company, xlim=(-0.3, 1.3))
    panels[0].set_ylabel("R² on held-out scaffolds")
    figure.legend(*panels[0].get_legend_handles_labels(), loc="outside right center", frameon=False)
    figure.savefig(target, dpi=110)
    print(f"wrote {target}")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("series", type=Path, help="the directory of the series")
    parser.add_argument("directory", type=Path, help="the directory with the companies' files")
    main(**vars(parser.parse_args()))
