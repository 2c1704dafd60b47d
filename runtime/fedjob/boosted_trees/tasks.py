"""The tasks of boosted trees, and the sum of the sites' answers to each.  PURE

A task names its model by a digest. A site that lacks that model, as after a restart, says so and is asked again with it.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Annotated

import numpy as np
from pydantic import Field

from ..api.limits import CARD_BYTES, TREE_FEATURES
from ..api.result import Absence
from ..errors import JobFailed
from ..model.header import Header
from ..model.task_kinds import TaskKind, table
from ..secure_aggregation import secure_sum
from ..secure_aggregation.roster import read, to_json
from ..tensors.tree import Block, LazyTree, Tree
from ..text.formatting import round_text
from ..workflows.encodings import OpaqueBytes, bytes_in
from ..workflows.peers import Message, ServerPeers
from ..workflows.requests import ANSWER, TRIES, BeginAgain, Requester
from .ensemble import Ensemble
from .growth import Path

LAST_TREES, MODEL = "last_trees", "model"  # parts of tasks
COLUMNS = TaskKind("Columns", returns=(ANSWER,), stands_for_round=True)
COUNT = TaskKind("Count", returns=(ANSWER,), adds_upload=True)
LOSS = TaskKind("Loss", returns=(ANSWER,), adds_upload=True)
HISTOGRAM = TaskKind("Histogram", returns=(ANSWER,), adds_upload=True)
TASK_KINDS = table(COLUMNS, COUNT, LOSS, HISTOGRAM)
NAME_LENGTH = 128
encoding = lru_cache(maxsize=64)(secure_sum.encoding)  # trees repeat a few sizes
Name = Annotated[str, Field(min_length=1, max_length=NAME_LENGTH, pattern=r"^[^\x00-\x1f\x7f-\x9f]+$")]
Exponent = Annotated[int, Field(ge=-400, le=400)]


@dataclass(frozen=True)
class Request:
    """What a task asks for. model: its digest; "" before there is one. final: no trees follow.

    level: of the intervals, or of the nodes. prefixes: see `cuts.Count`. metrics: see `Rows.totals`.
    paths, exponents: see `Rows.histograms`.
    """

    model: str = ""
    final: bool = False
    level: int = 0
    prefixes: tuple[tuple[Annotated[int, Field(ge=0, lt=1 << 30)], ...], ...] = ()
    metrics: bool = False
    paths: tuple[Path, ...] = ()
    exponents: tuple[Exponent, Exponent] = (0, 0)


@dataclass(frozen=True)
class Columns:
    """What a site tells at the start of a round.

    metrics: whether it sends any. validates: whether it has validation rows for them. introduction: of its key.
    counts: whether it counts its values and takes new cuts in this round, as all sites do in the first.
    """

    names: Annotated[tuple[Name, ...], Field(min_length=1, max_length=TREE_FEATURES.value)]
    metrics: bool
    validates: bool
    introduction: str
    counts: bool = False


def are_counts(sums: Block) -> bool:
    """Return whether these can be numbers of rows."""
    return bool(((sums >= 0) & (sums < 1 << 40)).all())


class Sites:
    """The sites of one round. quorum: the fewest with which it counts.

    checksums: of each site's rows, as last seen; under masks only their sum, by "". Each sum begins with one.
    rows: the number of each present site's training rows; 1 with secure aggregation.
    """

    def __init__(
        self, peers: ServerPeers, number: int, quorum: int, checksums: Mapping[str, int], *, masked: bool
    ) -> None:
        self._peers, self._round, self._quorum, self.masked = peers, number, quorum, masked
        self._requester = Requester(peers, masked, self._leave_out)
        self.checksums = dict(checksums)
        self.present: dict[str, Columns] = {}
        self.rows: dict[str, int] = {}
        self._kept: dict[tuple[str, Request, tuple[str, ...]], dict[str, Block]] = {}  # since the roll call
        self._left_out: set[str] = set()
        self._summed = False  # since the roll call

    def call_roll(self, model: Ensemble | None, *, final: bool) -> None:
        """Find out which sites take part, and send them the trees of the last round."""
        request, parts = Request(model.digest if model else "", final), {}
        if model is not None:
            parts[LAST_TREES] = model.last_round().tensors()
        columns = OpaqueBytes(TREE_FEATURES.value * 16 * NAME_LENGTH + 2 * CARD_BYTES.value, _check_columns)
        task = Message(COLUMNS.name, self._round, parts, encodings={ANSWER: columns})
        answers = self._ask([site for site in self._peers.clients if site not in self._left_out], task, request, model)
        self.present = {site: read(Columns, bytes_in(each.parts[ANSWER])) for site, each in answers.items()}
        self.rows = {site: int(each.num_examples) for site, each in answers.items()}
        self._summed, self._kept = False, {}

    def total(
        self, kind: TaskKind, request: Request, model: Ensemble, shape: Sequence[int], is_valid: Callable[[Block], bool]
    ) -> Block:
        """Return the sum of the answers of all present sites. Raises BeginAgain and JobFailed."""
        sites = tuple(self.present)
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
        sites = tuple(of or self.present)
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
        introductions = {site: told.introduction for site, told in self.present.items()}
        parts = {secure_sum.ROSTER: secure_sum.roster_part(introductions)} if self.masked else {}
        task = Message(kind.name, self._round, parts, encodings={ANSWER: encoding(1 + math.prod(shape))})
        answers = self._ask(sites, task, replace(request, model=model.digest), model)
        if len(answers) < len(sites):
            raise BeginAgain
        groups = {"": sites} if self.masked else {site: [site] for site in answers}
        for site, group in groups.items():
            found = _total([answers[member].parts[ANSWER] for member in group])
            if found is None or not is_valid(found[1:].reshape(shape)):
                self._refuse(site, f"its answer to {kind.name} is no sum over rows")
            else:
                self._compare(site, int(found[0]))
                yield site, found[1:].reshape(shape)
        self._summed = True

    def _ask(self, sites: Sequence[str], task: Message, request: Request, model: Ensemble | None) -> dict[str, Message]:
        """Return the answers by site, in name order, and leave the other sites out. Raises BeginAgain, JobFailed."""
        unasked = 0 if task.kind == COLUMNS.name else len(self.present) - len(sites)
        quorum = self._quorum - unasked if self._quorum else None
        answers, evading = self._requester.ask(
            sites, task, to_json(vars(request)), quorum, lambda: {MODEL: model.tensors()} if model else {}
        )
        if evading:
            self._refuse(evading[0], f"it has not answered {task.kind} in {TRIES} tries")
        return answers

    def _leave_out(self, site: str, why: Absence) -> None:
        self._left_out.add(site)
        self._peers.refuse(site, why)

    def _refuse(self, site: str, why: str) -> None:
        """Raise BeginAgain, or JobFailed if the round cannot do without the site. site: "" for an unknown one."""
        where = round_text(self._round)
        if not site:
            why = f"one of {', '.join(self.present)} has sent wrong masks or sums"
            raise JobFailed("SumNotOpened", f"{where}: the masks do not cancel: {why}")
        self._leave_out(site, Absence("Malformed", why))
        needs_it = site in self._peers.required or len(self._peers.clients) - len(self._left_out) < self._quorum
        if needs_it and self._quorum:
            raise JobFailed("QuorumNotMet", f"{where} cannot do without {site}: {why}")
        raise BeginAgain

    def _compare(self, site: str, checksum: int) -> None:
        """Raise BeginAgain if a site's rows have changed within this tree, and JobFailed if ever under masks."""
        if self.checksums.setdefault(site, checksum) == checksum:
            return
        remedy = "give the script the same rows in every process, for example by seeding its split"
        if not site:
            raise JobFailed("DataChanged", f"{round_text(self._round)}: the rows of a site have changed; {remedy}")
        self.checksums[site] = checksum
        what = f"the rows of {site} changed in {round_text(self._round)}, so earlier trees may have seen its validation rows"
        self._peers.warn("DataChanged", f"{what}; {remedy}")
        if self._summed:
            raise BeginAgain


def part_of(checksum: int, sums: Block) -> Tree:
    """Return what `secure_sum.part_of` does for a checksum and sums, with only one copy."""
    integers = np.empty(2 + sums.size, np.int64)
    integers[:2] = 0, checksum
    integers[2:].reshape(sums.shape)[...] = sums
    return LazyTree(encoding(1 + sums.size).layout, lambda _, start, stop: integers[start:stop])


def _total(parts: Sequence[Tree]) -> Block | None:
    """Return `secure_sum.total`, without copying a single part."""
    if len(parts) > 1:
        return secure_sum.total(parts)
    (spec,) = parts[0].layout.specs
    integers = parts[0].read(spec, 0, spec.count)
    return None if integers[0] else integers[1:]


def _check_columns(data: bytes, _: Header) -> None:
    names = read(Columns, data).names
    if len(set(names)) < len(names):
        raise ValueError("a column occurs twice")
