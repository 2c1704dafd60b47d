"""The direction in which a well-known metric improves, and the check of a job's goals against it.  PURE"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final, Literal

from ..api import Best, StopWhen
from ..api.v1alpha1.fields import Broken

Goal = Literal["Minimize", "Maximize"]

# Names are written without qualifiers, digits and separators: "mean_squared_error" is "squarederror", and "f1" is "f".
_LOWER_IS_BETTER: Final = frozenset({
    "loss", "logloss", "crossentropy", "bce", "nll", "negloglikelihood", "negativeloglikelihood", "deviance",
    "error", "err", "errorrate", "squarederror", "absoluteerror", "mse", "rmse", "mae", "mape", "smape", "msle", "rmsle",
    "perplexity", "ppl", "wer", "cer", "brier", "ece", "fid", "hausdorff", "hausdorffdistance", "hd", "assd",
})  # fmt: skip
_HIGHER_IS_BETTER: Final = frozenset({
    "accuracy", "acc", "auc", "auroc", "rocauc", "aucroc", "auprc", "prauc", "aucpr", "ap", "map", "precision", "recall",
    "sensitivity", "specificity", "f", "r", "mcc", "kappa", "cohenkappa", "dice", "dsc", "iou", "miou", "jaccard",
    "cindex", "concordance", "loglikelihood", "bleu", "rouge", "rougel", "exactmatch", "psnr", "ssim", "ndcg", "mrr",
})  # fmt: skip
_NEED_DIGIT: Final = {"f": "f1", "r": "r2", "hd": "hd95"}
# Words that say where or how a metric is measured, and do not change its direction.
_QUALIFIERS: Final = frozenset({
    "val", "valid", "validation", "test", "train", "training", "eval", "dev", "global", "local", "epoch", "mean", "avg",
    "average", "root", "total", "macro", "micro", "weighted", "balanced", "binary", "categorical", "sparse", "top", "at",
    "k", "score",
})  # fmt: skip
_NEGATIONS: Final = frozenset({"neg", "negative", "negated", "minus", "inv", "inverse"})
# As in -loss, 1/mse, 100-accuracy and val/1-dice, but not in val-loss or top-1-accuracy.
_ARITHMETIC: Final = re.compile(
    r"^((val|valid|validation|test|train|eval)[_/ ])?[\s(]*(-|(1|1\.0|100)\s*[-/])", re.IGNORECASE
)


def infer_goal(metric: str) -> Goal | None:
    """Return the goal that a metric's name implies, such as Minimize for "val_dice_loss"; None if it implies none."""
    if known := _find_known_goal(metric):
        return known
    words = _split_words(metric)
    is_kind_of_loss = words[-1:] in (["loss"], ["error"])
    return "Minimize" if is_kind_of_loss and _NEGATIONS.isdisjoint(words) else None


def broken_goal_rules(rule: Best | StopWhen, path: tuple[str, ...]) -> Iterator[Broken]:
    """Yield a broken rule if a goal is neither set nor implied, or if it contradicts a well-known name."""
    field = (*path, "goal")
    if "goal" not in rule.model_fields_set:
        if infer_goal(rule.metric) is None:
            yield Broken(field, None, f"Minimize or Maximize: the name {rule.metric} does not tell which is better")
        return
    known = _find_known_goal(rule.metric)
    if known not in (None, rule.goal):
        better = "lower" if known == "Minimize" else "higher"
        yield Broken(field, rule.goal, f"{known}: a {better} {rule.metric} is better")


def _find_known_goal(metric: str) -> Goal | None:
    """Return the goal of a name that is a well-known one apart from its qualifiers."""
    words = _split_words(metric)
    name = "".join(words)
    if name in _NEED_DIGIT and _NEED_DIGIT[name] not in metric.lower():
        return None
    if name in _LOWER_IS_BETTER:
        return "Minimize"
    if name in _HIGHER_IS_BETTER:
        return "Maximize"
    is_negated_loss = words[:1] == ["neg"] and "".join(words[1:]) in _LOWER_IS_BETTER  # as in scikit-learn
    return "Maximize" if is_negated_loss else None


def _split_words(metric: str) -> list[str]:
    """Return the words of a name in snake case or camel case, without numbers and qualifiers."""
    spaced = re.sub(r"([a-z]{2})([A-Z])", r"\1 \2", _ARITHMETIC.sub("inverse ", metric))
    return [word for word in re.findall(r"[^\W\d_]+", spaced.lower()) if word not in _QUALIFIERS]
