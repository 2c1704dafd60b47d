"""Packets of split learning: who gets them over real mTLS, and how many wait."""

from __future__ import annotations

import asyncio
from contextlib import closing, nullcontext
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import Any

import pytest

from fedjob.api.config import SiteConfig
from fedjob.api.limits import BATCH_BYTES, PACKET_BYTES, QUEUED_CARDS, QUEUED_PACKETS, WINDOW_PACKETS
from fedjob.api.v1alpha1.workflows.peer import MAX_PEERS
from fedjob.client.link.inbox import Inbox
from fedjob.client.peers.dialogue import Dialogue
from fedjob.client.peers.peer_link import PeerLink
from fedjob.errors import CodecError, TransportError
from fedjob.server.servicer import JobService
from fedjob.transport.wire.decode import read_message
from fedjob.transport.wire.wire_pb2 import Downward, KeyCard, Packet, Relayed, Task
from fedjob.trust.security import certificates, spiffe
from fedjob.trust.security.certificates import Credentials
from fedjob.trust.security.sealing import sealed_size

THEN: dict[str, Any] = {"now": datetime.now(UTC) - timedelta(days=2), "lifetime": timedelta(days=1)}
LIFE: dict[str, Any] = {**THEN, "lifetime": timedelta(days=9)}
OURS, FOREIGN = (certificates.create_authority("job", **LIFE) for _ in range(2))
CONFIG = SiteConfig.model_construct(uid="job", trust_domain=spiffe.TRUST_DOMAIN, sites=("a", "top"), peer_port=0)
A, TOP = (certificates.issue(OURS, OURS.site(name), **LIFE) for name in CONFIG.sites)
SERVER = certificates.issue(OURS, OURS.server(), dns_names=["server"], **LIFE)


@pytest.mark.parametrize(
    ("sender", "signer", "signed", "says"),
    [
        pytest.param(A, TOP, {}, "", id="the top"),
        pytest.param(A, SERVER, {}, "has not signed", id="the server listens"),
        pytest.param(A, A, {}, "has not signed", id="another site listens"),
        pytest.param(A, certificates.issue(FOREIGN, OURS.site("top"), **LIFE), {}, "has not signed", id="another CA"),
        pytest.param(A, certificates.issue(OURS, OURS.site("top"), **THEN), {}, "has not signed", id="expired"),
        pytest.param(A, TOP, {"ca": "another"}, "has not signed", id="a swapped address"),
        pytest.param(SERVER, TOP, {}, "PERMISSION_DENIED", id="the server sends"),
    ],
)
def test_packets_go_only_from_a_site_to_an_address_that_their_receiver_has_signed(
    sender: Credentials, signer: Credentials, signed: dict[str, str], says: str
) -> None:
    got = list[Packet]()
    with closing(PeerLink(CONFIG, lambda: TOP)) as listener, closing(PeerLink(CONFIG, lambda: sender)) as link:
        address = listener.listen(lambda *_: None, got.append)
        proof = PeerLink(CONFIG, lambda: signer).signed({**address, **signed})
        with pytest.raises(TransportError, match=says) if says else nullcontext():
            link.post("top", {**proof, **address}, [Packet(site="forged", data=b"h")])
    assert got == ([] if says else [Packet(site="a", data=b"h")])


@pytest.mark.parametrize("kind", [Task, Relayed])
def test_a_long_header_such_as_a_signed_address_arrives_whole(kind: Any) -> None:
    assert read_message(kind, kind(header="x" * 5000).SerializeToString()).header == "x" * 5000


def test_a_site_takes_one_window_unasked_and_nothing_of_another_term() -> None:
    dialogue, step = Dialogue("a", 0, 1), PACKET_BYTES.value
    dialogue.take(Packet(term=0, size=1, data=b"x"))
    assert dialogue.message() is None
    for number in range(2 * WINDOW_PACKETS.value):
        dialogue.take(Packet(term=1, offset=number * step, size=BATCH_BYTES.value, data=bytes(step)))
    assert dialogue.want()[0].offset == WINDOW_PACKETS.value * step
    with pytest.raises(CodecError, match="smaller batches"):
        Dialogue("a", 0, 0).take(Packet(size=sealed_size(BATCH_BYTES.value) + 1, data=b"x"))


def test_a_site_that_gets_packets_twice_waits_longer_before_it_asks_again() -> None:
    sender, receiver = Dialogue("b", 0, 1), Dialogue("a", 0, 1)
    window = sender.say(bytes(WINDOW_PACKETS.value * PACKET_BYTES.value))
    for packet in [window[0], *window[2:]]:  # a loss is no sign of a slow link
        receiver.take(packet)
    assert receiver.patience_seconds == 2
    for packet in [*sender.take(receiver.want()[0]), *window]:
        receiver.take(packet)
    assert receiver.patience_seconds == 16


def test_packets_that_nobody_reads_are_dropped() -> None:
    inbox, outbox = Inbox(), asyncio.Queue[Downward | None]()
    service = JobService(SimpleNamespace(job=None), "job", "", lambda _: None)  # type: ignore[arg-type]
    for site in [*range(MAX_PEERS + 1)] * (QUEUED_PACKETS.value + 1):
        inbox.take(event := Downward(packet=Packet(site=str(site))), 1)
        service._queue("a", outbox, event)
    assert (len(inbox.packets()), outbox.qsize()) == (MAX_PEERS * QUEUED_PACKETS.value, QUEUED_PACKETS.value)


def test_key_cards_that_a_site_does_not_read_end_its_stream() -> None:
    outbox = asyncio.Queue()
    for _ in range(QUEUED_CARDS.value + 1):
        JobService._queue(None, "a", outbox, Downward(key_card=KeyCard(site="b", introduction=b"x")))
    assert (outbox.qsize(), outbox.get_nowait()) == (1, None)
