"""A site's part in a pooled evaluation: `fedjob.add_scores`. No message quotes a value, as it may leave the site."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from typing import Any

import numpy as np

from ..api.limits import ANSWER_TEXT
from ..errors import LocalProtocolError
from ..model.score_counts import packed, unpacked
from ..tabular.columns import plain_numbers
from ..telemetry import scores
from ..telemetry.warnings import SCORES_INCOMPLETE
from ..tensors.tree import Block

_CALL = "add_scores(): "
_SPARE_BYTES = 4096  # of a header, for what the holder of a model adds


class TaskScores:
    """The scores of the current task. warn: see `Client.warn`."""

    def __init__(self, warn: Callable[[str, str], None]) -> None:
        self._warn = warn
        self.packed = ""
        self.ignored = False  # a patched trainer calls the script's hooks also for its local model

    def add(self, labels: Any, probabilities: Any) -> None:
        """Take the scores. Other ones for the same task are an error, as they may be of a model in training."""
        text = packed(_counted(labels, probabilities))
        if self.packed not in ("", text):
            fix = "call it once, with all rows (concatenate the batches), before training changes the received model"
            raise LocalProtocolError(f"{_CALL}this task already has other scores; {fix}")
        self.packed = text

    def pool_with(self, others: Sequence[str]) -> str:
        """Return these scores with those of other ranks. Equal ones count once, as the ranks have gathered their rows."""
        distinct = {self.packed, *others}
        found = [counts for text in distinct if (counts := unpacked(text)) is not None]
        return packed(np.sum(found, axis=0)) if found else ""

    def metrics(self) -> dict[str, float]:
        """Return the metrics of this site's rows alone."""
        return {} if (counts := unpacked(self.packed)) is None else scores.pooled(counts)[0]

    def within(self, header: str, text: str) -> str:
        """Return the header of a result with this text as its scores, unless that would cost the site its update."""
        whole = json.dumps({**json.loads(header), "scores": text}, ensure_ascii=False)
        if len(whole.encode()) + _SPARE_BYTES <= ANSWER_TEXT.value:
            return whole
        self._warn(SCORES_INCOMPLETE, f"metrics, meta and scores exceed {ANSWER_TEXT.value} bytes; send less meta")
        return header


def _counted(labels: Any, probabilities: Any) -> scores.Counts:
    """Return the number of rows by label and bin. Raises ValueError."""
    y, p = _vector(labels, "labels"), _vector(probabilities, "probabilities")
    if len(y) != len(p):
        raise ValueError(f"{_CALL}labels and probabilities differ in length, expected one of each for every row")
    if not np.isin(y, (0, 1)).all():
        fix = "pass labels == the positive class, and leave out rows without a label"
        raise ValueError(f"{_CALL}labels has other values than 0 and 1; {fix}")
    if np.isnan(p).any():
        raise ValueError(f"{_CALL}probabilities has NaN; a feature is missing, or training has diverged")
    if ((p < 0) | (p > 1)).any():
        raise ValueError(f"{_CALL}probabilities has values outside 0 to 1; apply a sigmoid or softmax to logits")
    return scores.counts(y, p)


def _vector(values: Any, name: str) -> Block:
    shape = tuple(getattr(values, "shape", ()))
    if shape[1:] == (1,):
        values = (values if hasattr(values, "detach") else np.asarray(values))[:, 0]
    elif len(shape) > 1:
        fix = "pass the column of the positive class, such as [:, 1], or flatten a segmentation"
        raise ValueError(f"{_CALL}{name} has several values for each row, expected one; {fix}")
    return plain_numbers(values, f"{_CALL}{name}")
