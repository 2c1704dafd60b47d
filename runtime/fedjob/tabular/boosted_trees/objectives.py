"""Predictions, losses and their derivatives, as XGBoost defines them. Margins are float64 [outputs, rows]."""

from __future__ import annotations

import numpy as np

from ...api.v1alpha1.workflows.boosted_trees import Objective
from ...tensors.tree import Block

_LARGEST_MARGIN = 700.0  # whose exponential is finite


def predictions(objective: Objective, margins: Block) -> Block:
    """Return probabilities, or the margins themselves in a regression."""
    found = margins
    if objective == "Binary":
        found = 1 / (1 + np.exp(np.minimum(-margins, _LARGEST_MARGIN)))
    elif objective == "MultiClass":
        found = np.exp(margins - margins.max(axis=0))
        found /= sum(found)  # class by class: numpy's order of additions would depend on the number of rows
    return found


def losses(objective: Objective, margins: Block, labels: Block) -> Block:
    """Return the log loss or the squared error of each row."""
    found: Block
    if objective == "Binary":
        found = np.log1p(np.exp(-np.abs(margins[0]))) + np.maximum(margins[0], 0) - labels * margins[0]
    elif objective == "MultiClass":
        shifted = margins - margins.max(axis=0)
        found = np.log(sum(np.exp(shifted))) - shifted[labels.astype(np.intp), np.arange(len(labels))]
    else:
        found = (margins[0] - labels) ** 2
    return np.asarray(found)


def derivatives(objective: Objective, predicted: Block, labels: Block, output: int) -> tuple[Block, Block]:
    """Return the gradient and the Hessian of each row for one output."""
    p = predicted[output]
    if objective == "Binary":
        return p - labels, p * (1 - p)
    if objective == "MultiClass":
        return p - (labels == output), 2 * p * (1 - p)
    return p - labels, np.ones_like(p)
