"""The tasks of a workflow that needs no kinds of its own, and the form of an answer.  PURE"""

from __future__ import annotations

from functools import lru_cache
from typing import Final

import numpy as np

from ...model.task_kinds import TaskKind, table
from ...privacy.secure_aggregation import secure_sum
from ...tensors.tree import Block, LazyTree, Tree
from ...workflows.requests import ANSWER

ENROL: Final = TaskKind("Enrol", returns=(ANSWER,), stands_for_round=True)  # its answer is the site's key, if any
SUM: Final = TaskKind("Sum", returns=(ANSWER,), adds_upload=True)
TASK_KINDS: Final = table(ENROL, SUM)

encoding = lru_cache(maxsize=64)(secure_sum.encoding)  # a job repeats a few sizes


def write_answer(checksum: int, sums: Block) -> Tree:
    """Return what `secure_sum.part_of` does for a checksum and sums, with only one copy."""
    integers = np.empty(2 + sums.size, np.int64)
    integers[:2] = 0, checksum
    integers[2:].reshape(sums.shape)[...] = sums
    return LazyTree(encoding(1 + sums.size).layout, lambda _, start, stop: integers[start:stop])


def read_answer(part: Tree, count: int | None = None) -> Block | None:
    """Return `secure_sum.total` of a single part, without copying it. count: how many of the first; default: all."""
    (spec,) = part.layout.specs
    integers = part.read(spec, 0, spec.count if count is None else 1 + count)
    return None if integers[0] else integers[1:]
