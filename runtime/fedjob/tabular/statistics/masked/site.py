"""A site's answers under masks. Its own copy of the job, not the server, bounds them."""

from __future__ import annotations

import hashlib
from typing import Any, Final, override

import numpy as np

from ....api.config import SiteConfig
from ....api.v1alpha1.workflows.statistics import StatisticsOptions
from ....client.peers.keyring import Keyring
from ....tensors.tree import Block
from ....workflows.encodings import opaque
from ....workflows.peers import Message
from ....workflows.requests import ANSWER
from ... import own_comparison, placeholders
from ...sums.member import Member
from ...sums.tasks import ENROL
from .. import grids, histograms, summaries
from ..rows import Rows, read_rows
from . import ranks, totals
from .requests import Request

_FIRST_ROWS: Final = 1000  # which usually show that a table is diverse, so that the others need no sorting


class Contributor(Member[Request]):
    """Answers the requests of masked statistics. Arguments and errors: see `fedjob.send_statistics`."""

    def __init__(self, config: SiteConfig, keyring: Keyring | None, table: Any, min_count: int) -> None:
        options = StatisticsOptions.model_validate(config.workflow["options"])
        rows = read_rows(table, options)
        if keyring is None or not options.is_pooled:
            raise ValueError("send_statistics(): masks and spec.workflow.options.thresholds: Pooled need each other")
        if min_count > options.min_count:
            what = f"min_count is {min_count}, but the server applies {options.min_count} to the pooled rows"
            raise ValueError(f"send_statistics(): {what}; raise spec.workflow.options.minCount")
        if len(rows.groups) > (config.workflow.get("maxExamples") or np.inf):
            raise ValueError("send_statistics(): the table has more rows than spec.workflow.maxExamples")

        self._options = options
        self._rows = rows
        samples = [rows.select(at, column - 1 if column else None) for at, column in ranks.list_samples(options)]
        by_round = (samples, rows.select_numeric(options))
        self._keys = [[ranks.sort_keys(sample.values) for sample in own] for own in by_round]
        matrix = _stack(rows)
        self._is_diverse = _has_diverse_rows(matrix)
        digest = hashlib.sha256(matrix.tobytes()).digest()
        super().__init__(config, keyring, Request, digest, requests=6 + 2 * ranks.LEVELS)

    @override
    def find_objection(self, task: Message, request: Request) -> str:
        if not 0 <= task.round < self.config.workflow["rounds"]:
            return "more rounds than spec.workflow.rounds"
        if request.subject == "ranks" and not self._are_quantiles(task.round, request):
            return "other quantiles than those of spec.workflow.options"
        if request.subject == "mistakes" and len(request.moments) != len(self._options.numeric_features):
            return "other features than those of spec.workflow.options"
        if request.subject == "histograms":
            is_allowed = task.round == 1 and histograms.are_allowed(request.ranges, self._options)
            return "" if is_allowed else "other histograms than those of spec.workflow.options"
        return ""

    @override
    def respond(self, task: Message, request: Request) -> Message:
        if task.kind == ENROL.name:
            parts = {ANSWER: opaque(self.introduce().encode())}
            return self.report_present(task, parts, len(self._rows.groups), **{summaries.CHECKS_DOMINANCE: True})
        name = f"ranks {request.level}" if request.subject == "ranks" else request.subject
        return self.report_sums(task, name, self._add_up(task.round, request).astype(np.int64))

    def _are_quantiles(self, number: int, request: Request) -> bool:
        if not (0 <= request.level < ranks.LEVELS and 0 < len(request.prefixes) == len(self._keys[number])):
            return False
        exist = all(0 <= prefix < ranks.PARTS**request.level for own in request.prefixes for prefix in own)
        wanted = self._options.quantiles if number else grids.QUARTILES
        return exist and max(map(len, request.prefixes)) <= 2 * len(wanted)  # each lies between two values

    def _add_up(self, number: int, request: Request) -> Block:
        match request.subject:
            case "sites":
                return np.array([not np.isnan(self._rows.groups).all()])
            case "copies":
                return np.array([self._is_diverse and self.is_copy_of_all(request.checksum)])
            case "mistakes":
                return self._find_mistakes(request)
            case "totals":
                return self._encode_totals()
            case "powers":
                return self._encode_powers()
            case "ranks":
                asked = zip(self._keys[number], request.prefixes, strict=True)
                return np.array([ranks.count_parts(keys, request.level, each) for keys, own in asked for each in own])
            case "histograms":
                edges = [np.linspace(low, high, self._options.bins + 1) for low, high in request.ranges]
                columns = self._rows.select_numeric(self._options)
                return np.array([summaries.tally(each.values, own) for each, own in zip(columns, edges, strict=True)])

    def _find_mistakes(self, request: Request) -> Block:
        columns = [each.values for each in self._rows.select_numeric(self._options)]
        min_count = self._options.min_count
        markers = [placeholders.has_certain_marker(values, min_count) for values in columns]
        return np.vstack([markers, own_comparison.vote(columns, request.moments, min_count)])

    def _encode_totals(self) -> Block:
        parts = [np.array([np.isnan(self._rows.groups).sum()])]
        for at, feature in enumerate(self._options.features):
            parts.append(totals.encode_feature(feature, self._select_groups(at)))
        return np.concatenate(parts)

    def _encode_powers(self) -> Block:
        numeric = [at for at, feature in enumerate(self._options.features) if not feature.categories]
        return np.array([[totals.encode_powers(each.values) for each in self._select_groups(at)] for at in numeric])

    def _select_groups(self, feature: int) -> list[summaries.Column]:
        return [self._rows.select(feature, group) for group in range(len(self._options.groups) or 1)]


def _has_diverse_rows(matrix: Block) -> bool:
    """Return whether a matrix has at least `summaries.DIVERSE_VALUES` distinct rows."""
    return any(len(np.unique(rows, axis=0)) >= summaries.DIVERSE_VALUES for rows in (matrix[:_FIRST_ROWS], matrix))


def _stack(rows: Rows) -> Block:
    """Return all columns as a matrix. Infinity stands for a missing value, as NaN would make equal rows differ."""
    matrix = np.full((len(rows.groups), 1 + len(rows.features)), np.inf)
    for at, values in enumerate([rows.groups, *rows.features]):
        matrix[: len(values), at] = np.nan_to_num(values, nan=np.inf)
    return matrix
