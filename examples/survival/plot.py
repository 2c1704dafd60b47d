"""Draw the curves and hazard ratios of a run: `python plot.py runs/survival-01 survival.png`."""

import sys
from pathlib import Path

import matplotlib.pyplot as plt
import numpy as np

from fedjob.telemetry.records import read_history


def main(folder, target):
    if not (history := read_history(Path(folder, "history.jsonl"))):
        sys.exit(f"{folder} has no results; expected the folder of a complete run")
    cox, *others = history[-1].details.tables
    curves = [table for table in others if table.title.startswith("Kaplan-Meier")]
    figure, (left, right) = plt.subplots(1, 2, figsize=(9, 3), width_ratios=(3, 2), layout="constrained")
    for curve in curves:
        time, survival, lower, upper = (
            [first, *curve.columns[name]] for name, first in (("time", 0), ("survival", 1), ("lower", 1), ("upper", 1))
        )
        left.step(time, survival, where="post", label=curve.title.partition(", ")[2])
        left.fill_between(time, lower, upper, step="post", alpha=0.2)
    left.set(title="Kaplan-Meier, with 95 % intervals", xlabel="time", ylabel="survival", ylim=(0, 1.02))
    left.legend(frameon=False)

    ratio, lower, upper = (np.array(cox.columns[name]) for name in ("hazard ratio", "lower", "upper"))
    right.errorbar(ratio, cox.rows, xerr=(ratio - lower, upper - ratio), fmt="o", color="black")
    right.axvline(1, color="gray", linewidth=0.8)
    right.set(title="Cox model", xlabel="hazard ratio", xscale="log", ylim=(len(ratio) - 0.5, -0.5))
    right.xaxis.set_major_formatter("{x:g}")
    right.xaxis.set_minor_formatter(lambda x, _: f"{x:g}" if f"{x:e}"[0] in "25" else "")
    figure.savefig(target, dpi=110)


if __name__ == "__main__":
    main(*sys.argv[1:])
