"""A model of boosted trees, as scripts use it."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

from ....base.files import atomic_write
from ....errors import CodecError, StateError
from ....tensors.tree import Block
from ....transport.objects import model_files
from ....transport.objects.tensor_file import open_tensor_file
from .. import objectives
from ..ensemble import Ensemble, positional, read_ensemble
from ..xgboost_json import to_xgboost
from .training_table import feature_values, named_columns


class Trees:
    """Boosted trees, from `fedjob.train_trees` or `fedjob.load_trees`. It needs no XGBoost."""

    def __init__(self, ensemble: Ensemble) -> None:
        self._ensemble = ensemble

    @property
    def features(self) -> tuple[str, ...]:
        """Names of the columns, in the order that XGBoost expects; f0, f1, … for a matrix."""
        return self._ensemble.features

    @property
    def importance(self) -> dict[str, float]:
        """Share of each feature in the gain of all splits, the largest first."""
        return self._ensemble.importance()

    def predict(self, features: Any) -> Block:
        """Return probabilities of class 1 [rows], of each class [rows, classes], or the values of a regression [rows].

        features: a data frame, whose columns are found by name, or a matrix with the columns in their order.
        Raises ValueError if a column is missing or not numeric.
        """
        model, named = self._ensemble, named_columns(features, "predict(): features")
        if tuple(named) == positional(len(model.features)) and {*named} != {*model.features}:
            named = dict(zip(model.features, named.values(), strict=True))
        for name in [name for name in model.features if name not in named][:1]:
            raise ValueError(f"predict(): features has no column {name!r}; the model has {len(model.features)} columns")
        if tuple(named) == positional(len(named)) and len(named) > len(model.features):
            raise ValueError(f"predict(): features has {len(named)} columns, the model {len(model.features)}")
        columns = [feature_values(named[name], name, "predict(): features") for name in model.features]
        if len({len(column) for column in columns}) > 1:
            raise ValueError("predict(): the columns have different numbers of rows")
        found = objectives.predictions(model.objective, model.margins(columns))
        return found.T if model.objective == "MultiClass" else found[0]

    def save(self, path: str | os.PathLike[str]) -> None:
        """Write the model as XGBoost's JSON. Give the file the suffix .json, by which XGBoost knows the format."""
        atomic_write(Path(path), to_xgboost(self._ensemble))


def load(path: Path) -> Trees:
    """See `fedjob.load_trees`."""
    file = model_files.find(path)
    if file.suffix == ".json":
        raise ValueError(f"{file} is for XGBoost; pass {file.with_suffix('.safetensors')}")
    file.stat()
    try:
        return Trees(read_ensemble(open_tensor_file(file)))
    except (ValueError, CodecError, StateError) as e:
        raise ValueError(f"{file}: {str(e).removeprefix(f'{file}: ')}") from None
