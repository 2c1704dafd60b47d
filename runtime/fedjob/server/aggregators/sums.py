"""An aggregator's sums, as the server orders them."""

from __future__ import annotations

import logging
from collections.abc import Iterator, Sequence
from dataclasses import replace

from ...errors import StateError, TransportError
from ...tensors import ties
from ...tensors.dtypes import FLOATS
from ...tensors.precision import with_dtypes
from ...tensors.tree import Tree, with_layout
from ...transport.objects.chunks import CHUNK_BYTES, Chunk
from ...transport.objects.tensor_file import TensorFile, write
from ...transport.wire import wire_pb2 as wire
from ...transport.wire.frames import chunk_frame
from ...workflows.aggregation import stepped, weighted_mean
from .spool import Spool
from .uplink import Link

log = logging.getLogger(__name__)
_RETRY_SECONDS = 5.0


def fill(spool: Spool, link: Link, item: wire.Item) -> None:
    """Carry out an order. Retries while the link lasts; the server repeats the order on the next one."""
    while not link.ended.is_set():
        try:
            return _fill(spool, link, item)
        except (TransportError, StateError, OSError) as e:
            log.warning("cannot send the sum of %s: %s; retrying", item.order.part, e)
            link.ended.wait(_RETRY_SECONDS)
    return None


def _fill(spool: Spool, link: Link, item: wire.Item) -> None:
    order, files, lost = item.order, [], {}
    for term in order.terms:
        try:
            files.append(spool.result(order, term))
        except StateError as e:
            log.warning("lost the result of site %s: %s", term.site, e, extra={"site": term.site})
            lost[term.site] = term
    if lost:
        # A client takes a task that it has answered only on a new control stream.
        link.disconnect(lambda site: site in lost, "the aggregator has lost this site's result")
        link.send(wire.Item(id=item.id, lost=wire.Order(terms=lost.values())))
        return
    path = spool.folder(order.key.round) / f"sum.{item.id}"
    file = files[0] if order.verbatim else write(path, unrounded(_mean(spool, order, files)), spool.recycled)
    list(link.channel.submit(_frames(item.id, file)))


def _mean(spool: Spool, order: wire.Order, trees: Sequence[Tree]) -> Tree:
    weights, first, total = (
        spool.download(order.key.round, part) if part.digest else None
        for part in (order.weights, order.first, order.total)
    )
    shares = [term.share for term in order.terms]
    if first:
        trees, shares = [first, *trees], [1 - sum(shares), *shares]
    trees = [ties.expanded(tree) for tree in trees]
    return weighted_mean([stepped(weights, tree) for tree in trees] if weights else trees, shares, total)


def unrounded(mean: Tree) -> Tree:
    """Return a mean in a layout that keeps its float64 numbers when it is written."""
    wide = {spec.name: "F64" if spec.dtype in FLOATS else spec.dtype for spec in mean.layout.specs}
    return with_layout(mean, with_dtypes(replace(mean.layout, skeleton=""), wide, wide))


def _frames(id_: str, file: TensorFile) -> Iterator[bytes]:
    announce = wire.Announce(upload=id_, parts=[wire.Part(size=file.size, digest=file.digest)])
    yield wire.Frame(announce=announce).SerializeToString()
    for at in range(0, file.size, CHUNK_BYTES):
        yield chunk_frame(Chunk(0, at, file.digest_at(at // CHUNK_BYTES), file.bytes_at(at, CHUNK_BYTES)))
