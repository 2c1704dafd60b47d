"""The tasks of boosted trees, and the sum of the sites' answers to each.  PURE

A task names its model by a digest. A site that lacks that model, as after a restart, says so and is asked again with it.

Without masks, a site may answer the roll call together with the two requests that would follow it: FIRST_SUMS has its
checksum, its `TOTALS` and the histograms of the roots, and SCORES the counts of its scores unless all are zero. The
server asks for these only the sites that have not sent them, or all if the exponents turn out to be others.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Annotated, override

import numpy as np
from pydantic import Field

from ...api.limits import CARD_BYTES, TREE_FEATURES
from ...base.text.formatting import round_text
from ...evaluation.sums import CLASSIFICATION
from ...model.header import Header
from ...model.task_kinds import TaskKind, table
from ...privacy.secure_aggregation.roster import read, to_json
from ...tensors.tree import Block, Tree
from ...workflows.encodings import Encoding, OpaqueBytes, bytes_in
from ...workflows.peers import ServerPeers
from ...workflows.requests import ANSWER
from ..sums.cohort import BeginAgain, Cohort, Query
from ..sums.tasks import encoding, read_answer, write_answer
from .bin_layout import BinLayout
from .ensemble import Ensemble
from .growth import Path
from .rows import NAMED_INTEGERS, totals_size

LAST_TREES, MODEL = "last_trees", "model"  # parts of tasks
FIRST_SUMS, SCORES = "first_sums", "scores"  # further parts of an answer to the roll call
COLUMNS = TaskKind("Columns", returns=(ANSWER, FIRST_SUMS, SCORES), stands_for_round=True)
COUNT = TaskKind("Count", returns=(ANSWER,), adds_upload=True)
LOSS = TaskKind("Loss", returns=(ANSWER,), adds_upload=True)
HISTOGRAM = TaskKind("Histogram", returns=(ANSWER,), adds_upload=True)
TASK_KINDS = table(COLUMNS, COUNT, LOSS, HISTOGRAM)
SPLIT = "split"  # in the meta of an answer to the roll call; see `Rows.split`
NAME_LENGTH = 128
_COUNTS = math.prod(CLASSIFICATION.counts)  # the last part of `Rows.totals`
Name = Annotated[str, Field(min_length=1, max_length=NAME_LENGTH, pattern=r"^[^\x00-\x1f\x7f-\x9f]+$")]
Exponent = Annotated[int, Field(ge=-400, le=400)]
_SPLIT_LENGTH = 129  # two SHA-256 digests and a colon
_OMITTED_IF_FALSE = ("skips_unused_bins", "skips_scores")
log = logging.getLogger(__name__)


@dataclass(frozen=True)
class Request:
    """What a task asks for. model: its digest; "" before there is one. final: no trees follow.

    level: of the intervals, or of the nodes. prefixes: see `cuts.Count`. metrics: see `Rows.totals`.
    paths, exponents: see `Rows.histograms`; in a roll call, those for FIRST_SUMS. skips_unused_bins: see `BinLayout.of`.
    skips_scores: the metrics lack the counts of scores, as no site has validation rows.
    """

    model: str = ""
    final: bool = False
    level: int = 0
    prefixes: tuple[tuple[Annotated[int, Field(ge=0, lt=1 << 30)], ...], ...] = ()
    metrics: bool = False
    paths: tuple[Path, ...] = ()
    exponents: tuple[Exponent, Exponent] = (0, 0)
    skips_unused_bins: bool = False
    skips_scores: bool = False

    @property
    def has_scores(self) -> bool:
        """Whether it asks for the counts of scores."""
        return self.metrics and not self.skips_scores

    def find_layout(self, model: Ensemble) -> BinLayout:
        """Return the layout of the histograms that it asks for."""
        return BinLayout.of(model.cuts, skips_unused=self.skips_unused_bins)

    def encode(self) -> bytes:
        """Return its bytes. Those of a full request are the same in every release, as a site may have recorded them."""
        return to_json({name: value for name, value in vars(self).items() if value or name not in _OMITTED_IF_FALSE})


@dataclass(frozen=True)
class Columns:
    """What a site tells at the start of a round.

    metrics: whether it sends any. validates: whether it has validation rows for them. introduction: of its key.
    counts: whether it counts its values and takes new cuts in this round, as all sites do in the first.
    compact: whether it can skip unused bins and scores.
    """

    names: Annotated[tuple[Name, ...], Field(min_length=1, max_length=TREE_FEATURES.value)]
    metrics: bool
    validates: bool
    introduction: str
    counts: bool = False
    compact: bool = False


def are_counts(sums: Block) -> bool:
    """Return whether these can be numbers of rows."""
    return bool(((sums >= 0) & (sums < 1 << 40)).all())


def is_redivided(before: str, after: str) -> bool:
    """Return whether two values of `Rows.split` are of the same rows, with other ones held out for validation."""
    return before != after and before.partition(":")[0] == after.partition(":")[0]


class Sites(Cohort):
    """The sites of one round of boosted trees. checksums: as last seen, in any round.

    compact: whether requests skip the sums that are zero at every site, whatever its rows.
    rows: the number of each present site's training rows; 1 with secure aggregation.
    splits: `Rows.split` of each present site that has validation rows, without masks.
    """

    def __init__(
        self, peers: ServerPeers, number: int, quorum: int, checksums: Mapping[str, int], *, masked: bool, compact: bool
    ) -> None:
        super().__init__(peers, number, quorum, masked=masked)
        self.checksums = dict(checksums)
        self.compact = compact
        self.present: dict[str, Columns] = {}
        self.rows: dict[str, int] = {}
        self.splits: dict[str, str] = {}
        self._kept: dict[tuple[str, Request, tuple[str, ...]], dict[str, Block]] = {}  # since the roll call
        self._sent_ahead: dict[tuple[TaskKind, Request], dict[str, Callable[[], Block | None]]] = {}
        self._summed = False  # since the roll call

    def call_roll(self, model: Ensemble | None, *, final: bool, exponents: Sequence[int] = ()) -> None:
        """Find out which sites take part, and send them the trees of the last round.

        exponents: those that the next trees will probably have, to ask for FIRST_SUMS.
        """
        request, parts = Request(model.digest if model else "", final), {}
        if model is not None:
            parts[LAST_TREES] = model.last_round().tensors()
        columns = OpaqueBytes(TREE_FEATURES.value * 16 * NAME_LENGTH + 2 * CARD_BYTES.value, _check_columns)
        encodings: dict[str, Encoding] = {ANSWER: columns, FIRST_SUMS: encoding(0), SCORES: encoding(1 + _COUNTS)}
        if model is not None and exponents and not self.masked:
            roots = tuple(map(Path, range(model.outputs)))
            request = self._request_histograms(model, roots, (exponents[0], exponents[1]))
            encodings[FIRST_SUMS] = encoding(1 + NAMED_INTEGERS + 2 * len(roots) * request.find_layout(model).size)
        answers = self.ask_everyone(replace(_query(COLUMNS, request, model), parts=parts), encodings)
        self.present = {site: read(Columns, bytes_in(each.parts[ANSWER])) for site, each in answers.items()}
        self.compact = self.compact and all(told.compact for told in self.present.values())
        self.introductions = {site: told.introduction for site, told in self.present.items()}
        self.rows = {site: int(each.num_examples) for site, each in answers.items()}
        self.splits = {
            site: str(each.meta[SPLIT])[:_SPLIT_LENGTH] for site, each in answers.items() if SPLIT in each.meta
        }
        self._summed, self._kept, self._sent_ahead = False, {}, {}
        for site, answer in answers.items():
            if model is not None and request.paths and FIRST_SUMS in answer.parts:
                loss = self.request_totals(model, metrics=self.present[site].metrics)
                size = totals_size(model.objective, scores=loss.has_scores)
                self._sent_ahead.setdefault((LOSS, loss), {})[site] = partial(_totals_in, answer.parts, size)
                self._sent_ahead.setdefault((HISTOGRAM, request), {})[site] = partial(_roots_in, answer.parts)

    def request_totals(self, model: Ensemble, *, metrics: bool) -> Request:
        """Return the request of a `Loss` task."""
        has_validation = any(told.validates for told in self.present.values())
        return Request(model.digest, metrics=metrics, skips_scores=self.compact and not has_validation)

    def add_histograms(self, model: Ensemble, paths: Sequence[Path], exponents: tuple[int, int]) -> Block:
        """See `growth.Histograms`. Raises BeginAgain and JobFailed."""
        request = self._request_histograms(model, paths, exponents)
        layout = request.find_layout(model)
        total = self.total(HISTOGRAM, request, model, (len(paths), layout.size, 2), layout.are_histograms)
        return layout.expand(total)

    def collect_histograms(
        self, model: Ensemble, paths: Sequence[Path], exponents: tuple[int, int]
    ) -> dict[str, Block]:
        """Return the terms of `add_histograms` by site, as `sums` does."""
        request = self._request_histograms(model, paths, exponents)
        layout = request.find_layout(model)
        sums = self.sums(HISTOGRAM, request, model, (len(paths), layout.size, 2), layout.are_histograms)
        return {site: layout.expand(own) for site, own in sums.items()}

    def _request_histograms(self, model: Ensemble, paths: Sequence[Path], exponents: tuple[int, int]) -> Request:
        level = len(paths[0].branches)
        return Request(
            model.digest, level=level, paths=tuple(paths), exponents=exponents, skips_unused_bins=self.compact
        )

    def total(
        self, kind: TaskKind, request: Request, model: Ensemble, shape: Sequence[int], is_valid: Callable[[Block], bool]
    ) -> Block:
        """Return the sum of the answers of all present sites. Raises BeginAgain and JobFailed."""
        sites = self.sites
        kept = self._kept.get((kind.name, replace(request, model=model.digest), sites))
        answers = kept.items() if kept else self._checked(kind, request, model, shape, is_valid, sites)
        found = np.zeros(shape, np.int64)
        for _, each in answers:
            found += each
        return found

    def sums(
        self,
        kind: TaskKind,
        request: Request,
        model: Ensemble,
        shape: Sequence[int],
        is_valid: Callable[[Block], bool],
        of: Sequence[str] = (),
    ) -> dict[str, Block]:
        """Return the answers by site, or with secure aggregation their sum by "". They are asked for once.

        of: some present sites; default: all. Raises BeginAgain and JobFailed.
        """
        sites = tuple(of or self.sites)
        if (key := (kind.name, replace(request, model=model.digest), sites)) not in self._kept:
            self._kept[key] = dict(self._checked(kind, request, model, shape, is_valid, sites))
        return self._kept[key]

    def _checked(
        self,
        kind: TaskKind,
        request: Request,
        model: Ensemble,
        shape: Sequence[int],
        is_valid: Callable[[Block], bool],
        sites: Sequence[str],
    ) -> Iterator[tuple[str, Block]]:
        """Yield the items of `sums`, one in memory at a time."""
        request = replace(request, model=model.digest)
        sent_ahead = self._sent_ahead.get((kind, request))
        yield from self.collect(_query(kind, request, model), shape, is_valid, sites, sent_ahead)
        self._summed = True

    @override
    def _handle_changed_rows(self, site: str, checksum: int) -> None:
        """Raise BeginAgain if a site's rows have changed within this tree, and JobFailed if ever under masks."""
        if self.masked:
            super()._handle_changed_rows(site, checksum)
        self.checksums[site] = checksum
        log.info("the rows of %s changed in %s", site, round_text(self._round))
        if self._summed:
            raise BeginAgain


def _query(kind: TaskKind, request: Request, model: Ensemble | None) -> Query:
    return Query(kind, request.encode(), parts_of_retry=lambda: {MODEL: model.tensors()} if model else {})


def first_sums(checksum: int, totals: Block, roots: Block) -> dict[str, Tree]:
    """Return the further parts of an answer to the roll call."""
    parts = {FIRST_SUMS: write_answer(checksum, np.concatenate([totals[:NAMED_INTEGERS], roots.ravel()]))}
    if totals[NAMED_INTEGERS:].any():
        parts[SCORES] = write_answer(checksum, totals[NAMED_INTEGERS:])
    return parts


def _totals_in(parts: Mapping[str, Tree], size: int) -> Block | None:
    """Return the answer to `Loss`, of this size, from that to the roll call."""
    first = read_answer(parts[FIRST_SUMS], 1 + NAMED_INTEGERS)
    counts = read_answer(parts[SCORES]) if SCORES in parts else np.zeros(1 + _COUNTS, np.int64)
    return None if first is None or counts is None else np.concatenate([first, counts[1 : 1 + size - NAMED_INTEGERS]])


def _roots_in(parts: Mapping[str, Tree]) -> Block | None:
    """Return the answer to `Histogram` for the roots, from that to the roll call."""
    first = read_answer(parts[FIRST_SUMS])
    return None if first is None else np.concatenate([first[:1], first[1 + NAMED_INTEGERS :]])


def _check_columns(data: bytes, _: Header) -> None:
    names = read(Columns, data).names
    if len(set(names)) < len(names):
        raise ValueError("a column occurs twice")
