"""The arguments of `fedjob.train_trees` as a table, whichever library holds them. No error quotes a value."""

from __future__ import annotations

import re
from typing import Any

import numpy as np

from ....api.limits import TREE_FEATURES
from ....api.v1alpha1.workflows.boosted_trees import BoostedTreesOptions
from ....tensors.tree import Block
from ... import columns
from ..ensemble import positional
from ..rows import Table
from ..tasks import NAME_LENGTH

_NAME = re.compile(rf"[^\x00-\x1f\x7f-\x9f\ud800-\udfff]{{1,{NAME_LENGTH}}}")


def named_columns(features: Any, what: str) -> dict[str, Any]:
    """Return the columns of a data frame or a matrix by name, unread. Raises ValueError. what: names the argument."""
    if hasattr(features, "tocsr"):
        raise ValueError(f"{what} is a sparse matrix; pass its toarray(), with NaN where values are missing")
    if isinstance(features, list | tuple):
        features = np.array(features, object)
    if hasattr(features, "detach") or (isinstance(features, np.ndarray) and not features.dtype.names):
        if features.ndim != 2:
            raise ValueError(f"{what} has {features.ndim} dimensions, expected rows of equal length")
        matrix = np.asarray(features) if isinstance(features, np.matrix) else features
        return dict(zip(positional(matrix.shape[1]), matrix.T, strict=True))
    if getattr(features, "ndim", 2) != 2 and not isinstance(features, np.ndarray):
        raise ValueError(f"{what} is a single column, expected a table")
    return columns.by_name(features, what)


def feature_values(column: Any, name: str, what: str) -> Block:
    """Return a column as float32, as XGBoost reads it. Raises ValueError."""
    return columns.plain_numbers(column, f"{what}: the column {name!r}").astype(np.float32)


def read_rows(features: Any, labels: Any, weights: Any, o: BoostedTreesOptions, what: str) -> Table:
    """Return training or validation rows. Raises ValueError."""
    named = named_columns(features, f"{what}features")
    if not 1 <= len(named) <= TREE_FEATURES.value:
        expected = f"a data frame or a matrix with 1 to {TREE_FEATURES.value}"
        raise ValueError(f"{what}features has {len(named)} columns, expected {expected}")
    for at in [at for at, name in enumerate(named) if not _NAME.fullmatch(name)][:1]:
        raise ValueError(f"{what}features: column {at + 1} needs a name of 1 to {NAME_LENGTH} characters on one line")
    found = {name: feature_values(column, name, f"{what}features") for name, column in named.items()}
    y = _labels(_vector(labels, f"{what}labels"), o, f"{what}labels")
    w = np.ones_like(y) if weights is None else _vector(weights, f"{what}weights")
    for name, values in (*((f"the column {name!r}", each) for name, each in found.items()), ("weights", w)):
        if len(values) != len(y):
            raise ValueError(f"{what}{name} and labels have different numbers of rows")
    if (w < 0).any() or (len(w) and not w.max() > 1e-18):
        raise ValueError(f"{what}weights must not be negative, nor all zero")
    return Table(found, y, w * np.take(o.class_weights, y.astype(np.intp)) if o.class_weights else w)


def _vector(values: Any, what: str) -> Block:
    if getattr(values, "ndim", 1) == 2 and values.shape[1] == 1:
        (values,) = named_columns(values, what).values()
    if np.isnan(found := columns.plain_numbers(values, what)).any():
        raise ValueError(f"{what} has missing values; drop those rows")
    return found


def _labels(labels: Block, o: BoostedTreesOptions, what: str) -> Block:
    if o.objective != "Regression" and not np.isin(labels, range(o.classes or 2)).all():
        expected = f"0 to {o.classes - 1} (spec.workflow.options.classes)" if o.classes else "0 and 1"
        other = "" if o.classes else ", or set spec.workflow.options.objective to MultiClass or Regression"
        raise ValueError(f"{what} has other values than {expected}; map the classes to these{other}")
    return labels
