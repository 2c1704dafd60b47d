"""Compare a run with what is possible with both parties' files: its intersection, that step's cost, and its AUC."""

import argparse
import json
import sys
from pathlib import Path

import data
import psi_library
from safetensors.numpy import load_file
from sklearn.linear_model import LogisticRegression
from sklearn.metrics import roc_auc_score

LABEL = f"bank.{data.LABEL}"


def main(run, folder):
    if not (run / "model.safetensors").exists():
        sys.exit(f"{run} has no model.safetensors; name the directory of a complete run")
    # With a prefix, because both parties may have a column of the same name.
    bank = data.load(folder, "bank").add_prefix("bank.")
    bureau = data.load(folder, "bureau").add_prefix("bureau.")
    pooled = bank.join(bureau, how="inner")

    job_seconds = 0.0
    for party in data.SCHEMAS:
        record = json.loads((run / "sites" / party / "fedjob-outputs/script/intersection.json").read_bytes())
        if record["ids"] != sorted(pooled.index):
            sys.exit(f"the {party}'s intersection differs from that of the files in {folder}")
        job_seconds += record["cpu_seconds"]
    print(f"both parties have the exact intersection, in the same order: {len(pooled)} IDs")
    with psi_library.started() as psi:
        library_seconds = psi("time_intersection", bank.index.tolist(), bureau.index.tolist())
    print(f"CPU time of the intersection: {job_seconds:.1f} s in the job, {library_seconds:.1f} s in the library alone")

    test = pooled[data.is_test(pooled.index)]
    model = load_file(run / "model.safetensors")
    scores = {
        "bank alone": fit_and_score(bank, test, features("bank")),
        "vertical": sum(test[features(party)] @ model[f"{party}.weights"] for party in data.SCHEMAS),
        "pooled": fit_and_score(pooled, test, features("bank") + features("bureau")),
    }
    aucs = {name: roc_auc_score(test[LABEL], values) for name, values in scores.items()}
    print(f"AUC on {len(test)} shared test rows:", ", ".join(f"{name} {auc:.3f}" for name, auc in aucs.items()))
    return aucs


def features(party):
    return [f"{party}.{name}" for name in data.features(party)]


def fit_and_score(rows, test, columns):
    train = rows[~data.is_test(rows.index)]
    return LogisticRegression().fit(train[columns], train[LABEL]).decision_function(test[columns])


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("run", type=Path, help="the run's directory")
    parser.add_argument("folder", type=Path, help="the directory with the parties' files")
    main(**vars(parser.parse_args()))
