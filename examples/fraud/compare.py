"""Compare a run's model with XGBoost on the pooled rows and at each bank alone. Needs all banks' files."""

import argparse
from pathlib import Path

import matplotlib.pyplot as plt
import pandas as pd
import yaml
from sklearn.metrics import average_precision_score, precision_recall_curve, precision_score, recall_score
from train import FEATURES, LABEL, load
from xgboost import XGBClassifier

import fedjob
from fedjob.api import FederatedJob

JOB = FederatedJob.model_validate(yaml.safe_load(Path(__file__).with_name("job.yaml").read_bytes())).spec


def xgboost_scores(train, test):
    """Train with the settings of job.yaml, and return the probabilities of the test rows."""
    options = JOB.workflow.options
    model = XGBClassifier(
        n_estimators=JOB.workflow.rounds,
        max_depth=options.max_depth,
        max_bin=options.bins,
        learning_rate=options.learning_rate,
        reg_lambda=options.reg_lambda,
        min_child_weight=options.min_child_weight,
        gamma=options.min_split_loss,
        n_jobs=1,
    )
    weights = train[LABEL].map(dict(enumerate(options.class_weights or (1, 1))))
    model.fit(train[FEATURES].to_numpy(), train[LABEL], sample_weight=weights)
    return model.predict_proba(test[FEATURES].to_numpy())[:, 1]


def main(run, folder):
    banks = {site.name: load(folder, site.name) for site in JOB.sites}
    train, test = (pd.concat(parts, keys=list(banks)) for parts in zip(*banks.values(), strict=True))
    scores = pd.DataFrame(index=test.index)
    scores["pooled XGBoost"] = xgboost_scores(train, test)
    scores["federated"] = fedjob.load_trees(run).predict(test[FEATURES])
    for bank in banks:
        scores[f"{bank} alone"] = xgboost_scores(train.loc[bank], test)

    y = test[LABEL]
    table = pd.DataFrame(index=scores.columns)
    table["precision"] = [precision_score(y, scores[name] > 0.5, zero_division=float("nan")) for name in scores]
    table["recall"] = [recall_score(y, scores[name] > 0.5) for name in scores]
    table["AP"] = [average_precision_score(y, scores[name]) for name in scores]
    for bank in banks:
        table[f"AP at {bank}"] = [average_precision_score(y.loc[bank], scores.loc[bank, name]) for name in scores]
    print(f"{len(y):,} test rows, {y.sum():.0f} of them fraud. AP: average precision")
    print(table.to_string(float_format="{:.2f}".format))
    draw(y, scores, run / "fraud.png")
    return table


def draw(y, scores, target):
    figure, axes = plt.subplots(figsize=(7, 3), layout="constrained")
    styles = {"pooled XGBoost": {"color": "silver", "linewidth": 5}, "federated": {"color": "black"}}
    for name in scores:
        precision, recall, _ = precision_recall_curve(y, scores[name])
        axes.step(recall, precision, where="post", label=name, **styles.get(name, {"linewidth": 0.8}))
    axes.set(title="Precision and recall on all banks' test rows", xlabel="recall", ylabel="precision")
    figure.legend(loc="outside right center", frameon=False)
    figure.savefig(target, dpi=110)
    print(f"wrote {target}")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("run", type=Path, help="the run's folder")
    parser.add_argument("folder", type=Path, help="the folder with the banks' files")
    main(**vars(parser.parse_args()))
