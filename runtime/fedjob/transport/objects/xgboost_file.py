"""The boosted trees in a final model, as the file that XGBoost reads."""

from __future__ import annotations

from pathlib import Path

from ...base.files import atomic_write
from ...errors import CodecError, StateError
from ...tabular.boosted_trees.ensemble import ABOUT, read_ensemble
from ...tabular.boosted_trees.xgboost_json import to_xgboost
from .adapter_files import described
from .tensor_file import TensorFile


def write_xgboost(model: Path, target: Path) -> list[Path]:
    """Write a final model as XGBoost's JSON and return that file; none if it is no model of trees.

    Raises OSError, and StateError if it is damaged.
    """
    try:
        layout, _ = described(model)
    except CodecError:  # it has no header that this version reads, and is passed on as it is
        return []
    if ABOUT not in layout.by_name:
        return []
    try:
        ensemble = read_ensemble(TensorFile(model, layout, "", b""))
    except ValueError as e:
        raise StateError(f"{model}: {e}") from e
    atomic_write(target, to_xgboost(ensemble))
    return [target]
