"""The sums over a site's rows. They depend on the rows, the model and the request; all else here is a cache."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any

import numpy as np

from ...api.v1alpha1.workflows.boosted_trees import Objective
from ...evaluation.bins import count_rows, find_bins
from ...evaluation.subgroups import is_small
from ...evaluation.sums import CLASSIFICATION
from ...tensors.tree import Block
from . import cuts, objectives
from .bin_layout import BinLayout
from .ensemble import LEAF, Ensemble, add_leaves, goes_left
from .exact_sums import DIGITS, exact_sum
from .growth import EXACT, Path

TOTALS = ("weight", "label", "residual", "train_loss", "rows", "loss", "error")
"""Over the training rows, weighted: 1, labels and absolute residuals, for the base and the units; the loss. Over the
validation rows: 1, the loss, and wrong classes or absolute residuals."""
NAMED_INTEGERS = len(TOTALS) * DIGITS  # of `Rows.totals`, before the counts of scores
TRAINING_INTEGERS = TOTALS.index("rows") * DIGITS  # likewise, before those of the validation rows
_MIX = np.uint64(0x9E3779B97F4A7C15)


@dataclass(frozen=True, eq=False)
class Table:
    """Rows. columns: float32 by name, NaN where missing. labels, weights: float64."""

    columns: Mapping[str, Block]
    labels: Block
    weights: Block

    def is_too_small(self, objective: Objective, min_count: int) -> bool:
        """Return whether a site with this threshold must withhold all scores of these rows."""
        sizes = np.bincount(self.labels.astype(np.intp)) if objective == "Binary" else np.array([len(self.labels)])
        return is_small(sizes, min_count)

    def fingerprint(self) -> bytes:
        """Return bytes that change with the values, but not with the order of rows or columns."""
        return self.add_hashes(self.labels, self.weights).to_bytes(8)

    def add_hashes(self, *further: Block) -> int:
        """Return the sum of a hash of each row, modulo 2⁶⁴. further: float64 columns besides the features."""
        columns: list[Block] = [self.columns[name].view(np.uint32) for name in sorted(self.columns)]
        hashes = np.full(len(self.labels), _MIX)
        columns += [each.view(np.uint64) for each in further]
        for bits in columns:
            hashes ^= bits
            hashes *= _MIX
            hashes ^= hashes >> np.uint64(29)
        return int(hashes.sum())


def totals_size(objective: Objective, *, scores: bool) -> int:
    """Return the number of integers of `Rows.totals`."""
    return NAMED_INTEGERS + (int(np.prod(CLASSIFICATION.counts)) if scores and objective == "Binary" else 0)


class Rows:
    """A site's tables under the current model. Call `use` before the methods that return sums.

    withholds_validation: whether the validation rows are too few to count in any sum.
    """

    def __init__(self, training: Table, validation: Table | None, *, withholds_validation: bool = False) -> None:
        self.withholds_validation = withholds_validation
        self._tables = [training] if validation is None else [training, validation]
        self.training, self.validates = training, validation is not None and len(validation.labels) > 0
        self.model: Ensemble | None = None
        self._columns: list[list[Block]] = []  # of each table, in the model's order
        self._margins: list[Block] = []
        self._keys: list[Block] = []
        self._bins: dict[BinLayout, list[Block]] = {}  # of each feature
        self._derivatives: dict[tuple[int, int], list[Block]] = {}  # by exponents, for each output
        self._nodes: dict[Path, Block] = {}  # positions of their rows; between requests, all of one level

    @property
    def validation(self) -> Table:
        """The validation rows, which may be none."""
        if len(self._tables) > 1:
            return self._tables[1]
        columns = {name: column[:0] for name, column in self.training.columns.items()}
        return Table(columns, np.zeros(0), np.zeros(0))

    def join_tables(self) -> Table:
        """Return the training and the validation rows as one table."""
        tables = self._tables
        columns = {name: np.concatenate([each.columns[name] for each in tables]) for name in self.training.columns}
        labels = np.concatenate([each.labels for each in tables])
        return Table(columns, labels, np.concatenate([each.weights for each in tables]))

    @cached_property
    def digest(self) -> bytes:
        """Digest of both tables."""
        return hashlib.sha256(b"".join(table.fingerprint() for table in self._tables)).digest()

    @cached_property
    def split(self) -> str:
        """Checksums of all rows and of the validation rows, without weights, joined by a colon."""
        hashes = [table.add_hashes(table.labels) for table in self._tables]
        parts = (sum(hashes) % 2**64, hashes[-1])
        # Hashed again, since the difference of two sums would be the hash of a row that was added.
        return ":".join(hashlib.sha256(each.to_bytes(8)).hexdigest() for each in parts)

    @cached_property
    def _weight(self) -> Block:
        return exact_sum(self.training.weights)

    def use(self, model: Ensemble, *, follows: bool) -> None:
        """Change the model. follows: it is the current one with further trees."""
        if follows and self.model is not None:
            first = len(self.model.sizes)
            for number, tree in enumerate(model.trees(first), first):
                self._add_tree(tree, number % model.outputs)
            for margins, columns in zip(self._margins[1:], self._columns[1:], strict=True):
                model.add_to(margins, columns, first)
        else:
            self._columns = [[table.columns[name] for name in model.features] for table in self._tables]
            self._margins, self._keys, self._bins = [model.margins(each) for each in self._columns], [], {}
        self.model, self._derivatives, self._nodes = model, {}, {}

    def _add_tree(self, tree: Block, output: int) -> None:
        """Add a tree to the margins of the training rows. Those in the nodes of the last histograms begin there."""
        nodes = tree.tolist()
        known = ((_find_node(nodes, path), rows) for path, rows in self._nodes.items() if path.output == output)
        starts = {at: rows for at, rows in known if at}
        if sum(map(len, starts.values())) < len(self.training.labels):
            is_left_over = np.ones(len(self.training.labels), bool)
            for rows in starts.values():
                is_left_over[rows] = False
            starts[0] = np.flatnonzero(is_left_over)
        add_leaves(self._margins[0][output], self._columns[0], nodes, starts)

    def counts(self, level: int, prefixes: Sequence[Sequence[int]]) -> Block:
        """See `cuts.Count`."""
        self._keys = self._keys or [cuts.sorted_keys(column) for column in self._columns[0]]
        return np.concatenate([cuts.counts(keys, level, of) for keys, of in zip(self._keys, prefixes, strict=True)])

    def totals(self, *, metrics: bool, scores: bool) -> Block:
        """Return the exact sums of `TOTALS`, zero where not needed; in Binary with scores, then the counts of scores."""
        assert self.model is not None
        objective, labels, weights = self.model.objective, self.training.labels, self.training.weights
        terms: dict[str, Block] = {}
        counted = np.zeros(CLASSIFICATION.counts, np.int64)
        if not self.model.cuts.size and objective != "MultiClass":
            terms["label"] = weights * labels
        if objective == "Regression":
            terms["residual"] = weights * np.abs(self._margins[0][0] - labels)
        if metrics:
            terms["train_loss"] = weights * objectives.losses(objective, self._margins[0], labels)
        if metrics and self.validates and not self.withholds_validation:
            labels, margins = self._tables[1].labels, self._margins[1]
            terms |= {"rows": np.ones_like(labels), "loss": objectives.losses(objective, margins, labels)}
            terms["error"] = _errors(objective, margins, labels)
            if objective == "Binary":
                counted = count_rows(labels, find_bins(objectives.predictions(objective, margins)[0]))
        sums = {"weight": self._weight} | {name: exact_sum(values) for name, values in terms.items()}
        found = [sums.get(name, np.zeros(DIGITS, np.int64)) for name in TOTALS]
        return np.concatenate([*found, counted.ravel()])[: totals_size(objective, scores=scores)]

    def histograms(self, paths: Sequence[Path], exponents: tuple[int, int], layout: BinLayout) -> Block:
        """Return the histogram of each node of a level: [nodes, layout.size, 2].

        Raises ValueError if the units are too fine.
        """
        assert self.model is not None
        if layout not in self._bins:
            columns = enumerate(self._columns[0])
            self._bins = {layout: [layout.find_bins(at, self.model.cuts, column) for at, column in columns]}
        if exponents not in self._derivatives:
            self._derivatives = {exponents: self._rounded(exponents)}
        found = np.zeros(len(paths) * layout.size, np.complex128)
        try:
            for output in {path.output for path in paths}:
                nodes = {at * layout.size: path for at, path in enumerate(paths) if path.output == output}
                self._add_rows(found, layout, nodes, self._derivatives[exponents][output])
        finally:
            depth = len(paths[0].branches)
            self._nodes = {path: rows for path, rows in self._nodes.items() if len(path.branches) == depth}
        return found.view(np.float64).astype(np.int64).reshape(len(paths), layout.size, 2)

    def _add_rows(self, sums: Block, layout: BinLayout, nodes: Mapping[int, Path], values: Block) -> None:
        """Add the values of some nodes' rows to the bins of each feature. nodes: by the position of their first bin."""
        features = list(zip(layout.starts.tolist(), self._bins[layout], strict=True))
        for first in [first for first, path in nodes.items() if not path.branches]:
            for start, column in features:
                np.add.at(sums[first + start :], column, values)
        of_node = {first: self._rows(path) for first, path in nodes.items() if path.branches}
        if not of_node:
            return
        # All nodes in one pass: deep ones have so few rows that a call for each would cost more than its work.
        rows = np.concatenate(list(of_node.values()))
        firsts = np.array(list(of_node), np.min_scalar_type(len(sums)))
        firsts = firsts.repeat([len(each) for each in of_node.values()])
        values = values.take(rows)
        for start, column in features:
            np.add.at(sums[start:], firsts + column.take(rows), values)

    def _rounded(self, exponents: tuple[int, int]) -> list[Block]:
        """Return gradients and Hessians in their units. As complex numbers, numpy adds both in one pass."""
        assert self.model is not None
        objective, table, found = self.model.objective, self.training, []
        predicted = objectives.predictions(objective, self._margins[0])
        for output in range(self.model.outputs):
            both = np.empty(len(table.labels), np.complex128)
            derivatives = objectives.derivatives(objective, predicted, table.labels, output)
            for part, values, exponent in zip((both.real, both.imag), derivatives, exponents, strict=True):
                part[:] = rounded = np.rint(values * table.weights * 2.0**-exponent)
                if not np.abs(rounded).sum() < EXACT:
                    raise ValueError("the gradients or Hessians are too large to sum exactly at the server's scale")
            found.append(both)
        return found

    def _rows(self, path: Path) -> Block:
        """Return the positions of the rows of a node."""
        if not path.branches:
            return np.arange(len(self.training.labels))
        if path not in self._nodes:
            *above, last = path.branches
            rows = self._rows(Path(path.output, tuple(above)))
            left = goes_left(self._columns[0][last.feature].take(rows), last.threshold, last.default_left)
            for side, mask in ((True, left), (False, ~left)):
                self._nodes[Path(path.output, (*above, last._replace(left=side)))] = rows.compress(mask)
        return self._nodes[path]


def _find_node(nodes: Sequence[tuple[Any, ...]], path: Path) -> int | None:
    """Return the position of the node to which a path leads in a tree; None if the tree has other splits."""
    at = 0
    for branch in path.branches:
        feature, threshold, default_left, left, *_ = nodes[at]
        if feature == LEAF or (feature, threshold, default_left) != branch[:3]:
            return None
        at = left if branch.left else left + 1
    return at


def _errors(objective: Objective, margins: Block, labels: Block) -> Block:
    if objective == "Regression":
        return np.abs(margins[0] - labels)  # type: ignore[no-any-return]
    classes = margins[0] > 0 if objective == "Binary" else margins.argmax(axis=0)
    return np.asarray(classes != labels, np.float64)
