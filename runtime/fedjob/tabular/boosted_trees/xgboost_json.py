"""An ensemble in the JSON format of XGBoost's `save_model`."""

from __future__ import annotations

import json
from typing import Any

import numpy as np

from ...tensors.tree import Block
from .ensemble import LEAF, Ensemble, positional

_VERSION = (2, 1, 0)  # of the format; later releases read it
_NO_PARENT = 2**31 - 1


def to_xgboost(model: Ensemble) -> bytes:
    """Return the file that `xgboost.Booster` and the estimators for scikit-learn load."""
    count, trees = len(model.features), model.trees()
    classes = str(model.outputs if model.objective == "MultiClass" else 0)
    unweighted = {"reg_loss_param": {"scale_pos_weight": "1"}}
    objectives = {
        "Binary": {"name": "binary:logistic", **unweighted},
        "MultiClass": {"name": "multi:softprob", "softmax_multiclass_param": {"num_class": classes}},
        "Regression": {"name": "reg:squarederror", **unweighted},
    }
    booster = {
        "gbtree_model_param": {"num_parallel_tree": "1", "num_trees": str(len(trees))},
        "iteration_indptr": list(range(0, len(trees) + 1, model.outputs)),
        "tree_info": [number % model.outputs for number in range(len(trees))],
        "trees": [_tree(number, tree, count) for number, tree in enumerate(trees)],
    }
    learner = {
        "attributes": {},
        # With names, XGBoost would refuse an array.
        "feature_names": [] if model.features == positional(count) else model.features,
        "feature_types": [],
        "gradient_booster": {"name": "gbtree", "model": booster},
        "learner_model_param": {
            "base_score": f"{model.base:.8E}",
            "boost_from_average": "0",
            "num_class": classes,
            "num_feature": str(count),
            "num_target": "1",
        },
        "objective": objectives[model.objective],
    }
    # XGBoost's parser does not decode \u escapes.
    return json.dumps({"learner": learner, "version": _VERSION}, separators=(",", ":"), ensure_ascii=False).encode()


def _tree(number: int, nodes: Block, features: int) -> dict[str, Any]:
    is_split, left = nodes["feature"] != LEAF, nodes["left"]
    parents = np.full(len(nodes), _NO_PARENT)
    parents[left[is_split]] = parents[left[is_split] + 1] = np.flatnonzero(is_split)
    arrays = {
        "base_weights": nodes["value"],
        "default_left": nodes["default_left"],
        "left_children": np.where(is_split, left, -1),
        "loss_changes": nodes["gain"],
        "parents": parents,
        "right_children": np.where(is_split, left + 1, -1),
        "split_conditions": np.where(is_split, nodes["threshold"], nodes["value"]),
        "split_indices": np.where(is_split, nodes["feature"], 0),
        "split_type": np.zeros(len(nodes), int),
        "sum_hessian": nodes["cover"],
    }
    sizes = {"num_deleted": 0, "num_feature": features, "num_nodes": len(nodes), "size_leaf_vector": 1}
    return {
        "id": number,
        "tree_param": {name: str(size) for name, size in sizes.items()},
        **{name: _listed(array) for name, array in arrays.items()},
        **{name: [] for name in ("categories", "categories_nodes", "categories_segments", "categories_sizes")},
    }


def _listed(array: Block) -> Any:
    """Return float32 with the fewest digits that identify it: XGBoost's parser drops some of 17."""
    return (array.astype(str).astype(np.float64) if array.dtype == np.float32 else array).tolist()
