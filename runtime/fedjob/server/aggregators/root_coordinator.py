"""The coordinator of a server with aggregators: it orders the mean of a task's results once the task has closed."""

from __future__ import annotations

import logging
import uuid
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import groupby
from typing import Any

from ...api import JobSpec
from ...model import ParamsType
from ...model.receipt import Receipt
from ...objects.tensor_file import TensorFile, existing_file, write
from ...rounds.coordinator import Coordinator
from ...rounds.events import Event, Lost
from ...rounds.quorum import Wait
from ...rounds.task import TaskKey
from ...rounds.task_files import PartEntries, wire_key
from ...tensors.tree import Tree, with_layout
from ...wire import wire_pb2 as wire
from ...workflows import aggregation
from .batches import Send

log = logging.getLogger(__name__)


@dataclass
class Pending:
    """An order at an aggregator. since: when it was placed, or the aggregator last disconnected. lost: sites."""

    aggregator: int
    order: wire.Order
    since: float
    file: TensorFile | None = None
    lost: Sequence[str] = ()


class _Incomplete(Exception):  # noqa: N818
    """The results of the sites in `args` are lost."""


class RootCoordinator(Coordinator):
    """A coordinator whose results have their tensors at aggregators. Other arguments: as for `Coordinator`."""

    def __init__(self, spec: JobSpec, *arguments: Any, **keywords: Any) -> None:
        super().__init__(*arguments, **keywords)
        self.aggregator_of = spec.aggregator_of
        self.pending: dict[str, Pending] = {}  # by ID
        self.offered: dict[str, TensorFile] = {}  # objects that orders refer to, by digest
        self._links: dict[int, Send] = {}
        self._by = aggregation.WEIGHTINGS[spec.workflow.model_dump()["options"]["weighting"]]
        self._sum = self._in_order if spec.server.summation == "InOrder" else self._parallel

    def handle(self, event: Event) -> Receipt | Wait | None:
        """See `Coordinator.handle`. Aggregators learn of a revocation even while it cannot be recorded."""
        with self.changed:
            before = self.machine.revoked
            try:
                return super().handle(event)
            finally:
                for send in self._links.values() if self.machine.revoked is not before else ():
                    send(self._revoked())

    def _revoked(self) -> wire.Item:
        return wire.Item(revoked=wire.Revoked(sites=sorted(self.machine.revoked)))

    def attach(self, aggregator: int, send: Send) -> None:
        """Register the link of an aggregator; tell it the revoked sites, and repeat its open orders."""
        with self.changed:
            self._links[aggregator] = send
            send(self._revoked())
            for id_, each in self.pending.items():
                if each.aggregator == aggregator and not (each.file or each.lost):
                    send(wire.Item(id=id_, order=each.order))

    def detach(self, aggregator: int, send: Send) -> None:
        """Handle the end of a link."""
        with self.changed:
            if self._links.get(aggregator) is send:
                del self._links[aggregator]
                for each in self.pending.values():
                    if each.aggregator == aggregator:
                        each.since = self.now()

    def dismiss(self) -> None:
        """Tell the aggregators to disconnect: the server stops."""
        with self.changed:
            for send in self._links.values():
                send(wire.Item(closed=wire.Closed()))

    def lose(self, aggregator: int, id_: str, sites: Collection[str]) -> None:
        """Take an aggregator's word that it has lost results, as far as they belong to an order of its own."""
        with self.changed:
            if (each := self.pending.get(id_)) and each.aggregator == aggregator:
                self.settle(id_, lost=[term.site for term in each.order.terms if term.site in sites])

    def settle(self, id_: str, file: TensorFile | None = None, lost: Sequence[str] = ()) -> None:
        """Take the answer to an order, if it is still open."""
        with self.changed:
            if each := self.pending.get(id_):
                each.file, each.lost = file, lost
                self.changed.notify_all()

    def collect(self, key: TaskKey) -> bool:
        """See `Coordinator.collect`."""
        with self.changed:
            accepted = [e for e in self.journals[key.round].records if e["event"] == "accepted"]
            newest = {entry["site"]: entry["parts"] for entry in accepted if entry["ask"] == key.entry}
            stored = {site: newest[site] for site in sorted(self.machine.tasks[key].answered)}
        files = self.files[key]
        try:
            parts = {name: self._part(key, name, stored) for name in files.kind.returns if _agree(key, name, stored)}
        except _Incomplete as e:
            self.retry_while_disk_full(partial(self.handle, Lost(key, e.args)))
            return False
        finally:
            self.offered = {}
        files.results = {site: replace(files.results[site], parts=parts) for site in stored}
        return True

    def _part(self, key: TaskKey, name: str, stored: Mapping[str, PartEntries]) -> Tree:
        """Return the mean of a part of updates, or the part of an offer."""
        files, uploads = self.files[key], self.machine.tasks[key].answered
        terms = [
            wire.Term(site=site, upload=uploads[site], digest=stored[site][name]["digest"], share=share)
            for site, share in aggregation.shares([files.results[site] for site in stored], self._by).items()
        ]
        order = partial(wire.Order, key=wire_key(key), part=name)
        like = files.masters.get(name) or self._place([order(terms=terms[:1], verbatim=True)])[0]
        if not files.kind.update:
            return like
        if name == "params" and self.limits.params_type == ParamsType.DIFF:
            save = partial(write, self.journals[key.round].folder / "weights", like, self.recycled)
            order = partial(order, weights=self._offer(existing_file(like) or self.retry_while_disk_full(save)))
        return aggregation.Summed(with_layout(self._sum(order, terms), like.layout))

    def _parallel(self, order: Callable[..., wire.Order], terms: Sequence[wire.Term]) -> Tree:
        """Return the mean of the aggregators' means."""
        groups = self._groups(terms)
        shares = [sum(term.share for term in group) for group in groups]
        for group, share in zip(groups, shares, strict=True):
            for term in group:
                term.share /= share or 1.0  # a tiny weight may underflow
        return aggregation.weighted_mean(self._place([order(terms=group) for group in groups]), shares)

    def _in_order(self, order: Callable[..., wire.Order], terms: Sequence[wire.Term]) -> Tree:
        """Return the mean that each aggregator has continued in turn: the operations of a single server."""
        leading, *others = self._groups(terms)
        first, total = self._place([order(terms=terms[:1], verbatim=True), order(terms=leading)])
        for group in others:
            [total] = self._place([order(terms=group, first=self._offer(first), total=self._offer(total))])
        return total

    def _groups(self, terms: Sequence[wire.Term]) -> list[list[wire.Term]]:
        return [list(group) for _, group in groupby(terms, lambda term: self.aggregator_of[term.site])]

    def _offer(self, file: TensorFile) -> wire.Part:
        self.offered[file.digest] = file
        return wire.Part(size=file.size, digest=file.digest)

    def _place(self, orders: Sequence[wire.Order]) -> list[TensorFile]:
        """Return the file of each order. Raises _Incomplete, or as `wait` does."""
        placed = [Pending(self.aggregator_of[order.terms[0].site], order, self.now()) for order in orders]
        with self.changed:
            self.pending = {uuid.uuid4().hex: each for each in placed}
            for id_, each in self.pending.items():
                if send := self._links.get(each.aggregator):
                    send(wire.Item(id=id_, order=each.order))
            while not all(each.file or each.lost or self._is_gone(each) for each in placed):
                self.wait(1.0)
            self.pending = {}
        failed = [each.lost or [term.site for term in each.order.terms] for each in placed if not each.file]
        if failed:
            raise _Incomplete(*sorted({site for sites in failed for site in sites}))
        return [each.file for each in placed if each.file]

    def _is_gone(self, pending: Pending) -> bool:
        return pending.aggregator not in self._links and self.now() - pending.since >= self.limits.site_lost_seconds


def _agree(key: TaskKey, part: str, stored: Mapping[str, PartEntries]) -> bool:
    """Return whether all results have this part with the same tensors; warn if only some do."""
    kinds = {entries.get(part, {}).get("shapes"): site for site, entries in stored.items()}
    if len(kinds) > 1:
        one, other, *_ = kinds.values()
        log.warning(
            "%s: dropping %s, the next round starts without them: %s differs from %s", key.text, part, other, one
        )
    return len(kinds) == 1 and None not in kinds
