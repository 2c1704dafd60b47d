"""Count the labels that the bureau recovers from the gradients that it received in a run."""

import argparse
from pathlib import Path

import data
import pandas as pd


def main(run, folder):
    received = run / "sites/bureau/fedjob-outputs/script/gradients.csv"
    gradients = pd.read_csv(received, dtype={"id": str}, keep_default_na=False, index_col="id")["gradient"]
    guesses = gradients < 0  # the whole attack

    labels = data.load(folder, "bank").loc[guesses.index, data.LABEL]  # only to score the guesses
    correct = int((guesses == labels).sum())
    print(f"labels recovered from gradients: {correct} of {len(labels)} ({correct / len(labels):.1%})")
    print(f"always guessing the more common label: {labels.value_counts(normalize=True).max():.1%}")
    return correct, len(labels)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("run", type=Path, help="the run's directory")
    parser.add_argument("folder", type=Path, help="the directory with the parties' files")
    main(**vars(parser.parse_args()))
