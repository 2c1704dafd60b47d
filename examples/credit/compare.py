"""Compare a run's model with XGBoost on the pooled rows and at each bank alone. Needs all banks' files."""

import argparse
from pathlib import Path

import matplotlib.pyplot as plt
import pandas as pd
import yaml
from sklearn.metrics import roc_auc_score, roc_curve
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
    table = pd.DataFrame({"all banks": {name: roc_auc_score(y, scores[name]) for name in scores}})
    for bank in banks:
        table[bank] = [roc_auc_score(y.loc[bank], scores.loc[bank, name]) for name in scores]
    print("AUC on the test rows of", table.to_string(float_format="{:.3f}".format), sep="\n")
    draw(y, scores, fedjob.load_trees(run).importance, run / "credit.png")
    return table


def draw(y, scores, importance, target):
    figure, (left, right) = plt.subplots(1, 2, figsize=(9, 3), layout="constrained")
    styles = {"pooled XGBoost": {"color": "silver", "linewidth": 5}, "federated": {"color": "black"}}
    for name in scores:
        left.plot(*roc_curve(y, scores[name])[:2], label=name, **styles.get(name, {"linewidth": 0.8}))
    left.set(title="ROC on all banks' test rows", xlabel="false positive rate", ylabel="true positive rate")
    left.legend(frameon=False, fontsize="small")
    gain = pd.Series(importance).sort_values()
    (gain / gain.sum()).tail(8).plot.barh(ax=right, color="gray")
    right.set(title="Top features of the federated model", xlabel="share of the total gain")
    figure.savefig(target, dpi=110)
    print(f"wrote {target}")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("run", type=Path, help="the run's folder")
    parser.add_argument("folder", type=Path, help="the folder with the banks' files")
    main(**vars(parser.parse_args()))
