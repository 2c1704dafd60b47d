"""Files at a site, and who may download them over real mTLS."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, nullcontext
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest

from fedjob.api.config import SiteConfig
from fedjob.api.limits import CARD_BYTES
from fedjob.client.link.inbox import Inbox
from fedjob.client.peers import peer_link
from fedjob.client.peers.held_files import HeldFiles
from fedjob.client.peers.identity import OwnKey, own_key
from fedjob.client.peers.keyring import Keyring, Pair
from fedjob.client.peers.peer_downloads import PeerDownloads
from fedjob.client.peers.peer_link import Address, PeerLink
from fedjob.client.peers.sealed_files import Outgoing
from fedjob.errors import IdentityError, PeerFailed, StateError, TransportError
from fedjob.model.header import Header, read_header
from fedjob.model.held import MODEL, Held
from fedjob.model.task_kinds import TRAIN
from fedjob.telemetry.counters import ClientCounters
from fedjob.tensors.tree import in_memory
from fedjob.transport.wire import peer
from fedjob.transport.wire import wire_pb2 as wire
from fedjob.transport.wire.status import Gone
from fedjob.trust.security import cards, certificates, spiffe
from fedjob.trust.security.sealing import sealed_size
from fedjob.workflows.validation import check_held
from harness.peer_files import RECEIVING, downloaded, serving

LIFE: dict[str, Any] = {"now": datetime.now(UTC), "lifetime": timedelta(days=1)}
OURS, FOREIGN = (certificates.create_authority("job", **LIFE) for _ in range(2))
OTHER_JOB = replace(OURS, job_uid="other")
CONFIG = SiteConfig.model_construct(uid="job", trust_domain=spiffe.TRUST_DOMAIN, sites=("a", "b"), peer_port=0)  # type: ignore[call-arg]
B = certificates.issue(OURS, OURS.site("b"), **LIFE)
Served = tuple[Address, Held]


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Served]:
    files, own = HeldFiles(tmp_path_factory.mktemp("a")), certificates.issue(OURS, OURS.site("a"), **LIFE)
    file = files.add(in_memory({"w": np.arange(700_000, dtype=np.float32)}))
    with closing(PeerLink(CONFIG, lambda: own)) as link:
        yield link.listen(serving(files)), Held(file.digest, file.size)


def download(address: Address, held: Held, credentials: certificates.Credentials = B) -> list[Any]:
    return downloaded(PeerLink(CONFIG, lambda: credentials), address, held)


def test_a_download_resumes_and_must_have_its_digest(
    served: Served, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fetch, files = peer.fetch, HeldFiles(tmp_path)

    def cut(*arguments: Any) -> Iterator[Any]:
        yield next(fetch(*arguments))
        raise TransportError("reset")

    monkeypatch.setattr(peer, "fetch", cut)
    with pytest.raises(StateError, match="altered"):
        files.receive("0" * 64, download(*served))
    assert not list(tmp_path.iterdir())
    assert files.receive(served[1].digest, download(*served)).size == served[1].size


def test_an_encrypted_download_resumes_and_fetches_no_chunk_twice(tmp_path, monkeypatch) -> None:
    files, own, fetch = HeldFiles(tmp_path / "a"), certificates.issue(OURS, OURS.site("a"), **LIFE), peer.fetch
    file, counters = files.add(in_memory({"w": np.arange(700_000, dtype=np.float32)})), ClientCounters()
    a, b = (cards.unsigned(site, "job", site.encode() * 32) for site in "ab")

    def cut(*arguments: Any) -> Iterator[Any]:
        yield next(fetch(*arguments))
        raise TransportError("reset")

    monkeypatch.setattr(peer, "fetch", cut)
    with closing(PeerLink(CONFIG, lambda: own)) as link:
        address = link.listen(lambda _, __, challenge: Outgoing(file, Pair(bytes(32), a, b), challenge))
        held, other = Held(file.digest, file.size), PeerLink(CONFIG, lambda: B, counters)
        HeldFiles(tmp_path / "b").receive(file.digest, peer_link.download(other, address, held, Pair(bytes(32), b, a)))
    assert counters.bytes_down == sealed_size(file.size)


@pytest.mark.security
@pytest.mark.parametrize(
    ("chunks", "says"),
    [
        (lambda _: (), "Truncated: chunk 0"),
        (lambda sent: (replace(each, data=bytes(len(each.data))) for each in sent), "Altered: chunk 0"),
    ],
)
def test_a_download_that_is_empty_or_damaged_ends(served, chunks, says, monkeypatch) -> None:
    fetch = peer.fetch
    monkeypatch.setattr(peer, "fetch", lambda *arguments: chunks(fetch(*arguments)))
    with pytest.raises(PeerFailed, match=says):
        download(*served)


def keyring_of_b(inbox: Inbox) -> Keyring:
    line = SimpleNamespace(now=float, wait_for=lambda ready, *_: ready(inbox))
    own = OwnKey(b"b" * 32, cards.unsigned("b", "job", b"b" * 32))
    return Keyring(line, CONFIG.model_copy(update={"site": "b"}), own, lambda: B, print)


@pytest.mark.security
@pytest.mark.parametrize(
    ("site", "fields", "padding", "says"),
    [
        ("z", {}, 0, "no site of this job"),
        ("a", {"terms": 1}, 0, "malformed"),
        ("a", {"key": "ab" * 31}, 0, "malformed"),
        ("a", {}, CARD_BYTES.value, "malformed"),
    ],
)
def test_a_valid_signature_does_not_make_up_for_a_wrong_key_card(site, fields, padding, says) -> None:
    key = OwnKey(bytes(32), replace(cards.unsigned(site, "job", bytes(32)), **fields))
    introduction = key.introduction(certificates.issue(OURS, OURS.site(site), **LIFE)) + b" " * padding
    with pytest.raises(PeerFailed, match=says):
        keyring_of_b(Inbox()).sender(site, introduction)


@pytest.mark.security
def test_a_site_that_has_not_connected_is_no_reason_for_plaintext() -> None:
    with pytest.raises(PeerFailed, match="PeerLost"):
        keyring_of_b(Inbox()).pair("a")


def test_a_message_outlasts_the_certificate_with_which_its_sender_has_signed() -> None:
    a = OwnKey(b"a" * 32, cards.unsigned("a", "job", b"a" * 32))
    former, current = (a.introduction(certificates.issue(ca, ca.site("a"), **LIFE)) for ca in (FOREIGN, OURS))
    keyring = keyring_of_b(inbox := Inbox())
    with pytest.raises(PeerFailed, match="UntrustedKey"):
        keyring.sender("a", former)
    inbox.take(wire.Downward(key_card=wire.KeyCard(site="a", introduction=current)), 1)
    assert keyring.sender("a", former).other == a.card


def test_a_site_keeps_its_key_if_it_keeps_its_folder_or_its_certificate(tmp_path) -> None:
    def key(folder: str, credentials: certificates.Credentials) -> Any:
        (tmp_path / folder).mkdir(exist_ok=True)
        return own_key(CONFIG.model_copy(update={"site": "b", "tls": tmp_path, "work": tmp_path / folder}), credentials)

    renewed = certificates.issue(OURS, OURS.site("b"), **LIFE)
    assert key("first", B) == key("first", renewed) == key("new pod", B) != key("both new", renewed)
    (tmp_path / cards.KEY_FILE).write_bytes(bytes(32))
    (tmp_path / cards.CARD_FILE).write_text(cards.unsigned("b", "job", b"x" * 32).to_json())
    with pytest.raises(IdentityError, match="not that of this key"):
        key("first", B)


@pytest.mark.parametrize(
    "credentials",
    [
        certificates.issue(OURS, OURS.server(), dns_names=["server"], **LIFE),
        certificates.issue(OURS, OURS.site("z"), **LIFE),
        certificates.issue(OTHER_JOB, OTHER_JOB.site("b"), **LIFE),
        certificates.issue(FOREIGN, FOREIGN.site("b"), **LIFE),
    ],
    ids=["the server", "no site of the job", "another job", "another CA"],
)
def test_only_sites_of_the_job_get_a_file(served: Served, credentials: certificates.Credentials) -> None:
    with pytest.raises(TransportError):
        download(*served, credentials)


@pytest.mark.parametrize(
    ("name", "value", "says"),
    [
        ("peers_end", lambda _: LIFE["now"], "has expired"),
        ("OPEN_FETCHES", replace(peer.OPEN_FETCHES, value=0), "open downloads"),  # type: ignore[attr-defined]
    ],
)
def test_each_call_is_checked(
    served: Served, name: str, value: Any, says: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(peer, name, value)
    with pytest.raises(TransportError, match=says):
        download(*served)


def test_nothing_but_a_held_file_is_served(served: Served) -> None:
    with pytest.raises(Gone):
        download(served[0], Held("../tls/tls.key", 100))


@pytest.mark.parametrize("wrong", [{"host": "unix:/run/socket"}, {"host": "localhost"}, {"port": "x"}, {"ca": 1}])
def test_an_address_from_another_site_is_an_ip_address_and_a_port(served: Served, wrong: Address) -> None:
    with pytest.raises(TransportError, match="invalid address"):
        download({**served[0], **wrong}, served[1])


@pytest.mark.parametrize("held", [Held("../x", 100), Held("0" * 64, 7), Held("0" * 64, 1 << 62)])
def test_a_reference_has_a_digest_and_a_size(held: Held) -> None:
    assert "invalid digest or size" in str(read_header(Header(held={MODEL: held}).to_json()))


def test_a_held_file_counts_against_the_largest_size() -> None:
    header = Header(held={MODEL: Held("0" * 64, 100)})
    assert check_held(TRAIN, header, 100) is None
    assert "TooLarge" in str(check_held(TRAIN, header, 99))


def test_a_file_stays_for_three_rounds_of_the_site_after_its_last_use(tmp_path: Path) -> None:
    files = HeldFiles(tmp_path)
    old, used, expired = (files.add(in_memory({"w": np.full(1, k)})).digest for k in range(3))
    files.expire(expired)
    for number, left in ((10, {old, used}), (20, {old, used}), (20, {old, used}), (30, {used})):
        files.enter(number)
        files.find(used)
        assert {path.name for path in tmp_path.iterdir()} == left


def test_the_next_process_finds_the_files_that_are_intact(tmp_path: Path) -> None:
    good, bad = (HeldFiles(tmp_path).add(in_memory({"w": np.full(1, k)})) for k in range(2))
    bad.path.write_bytes(good.path.read_bytes())
    (tmp_path / ".partial").touch()
    files = HeldFiles(tmp_path)
    assert [bool(files.find(file.digest)) for file in (good, bad)] == [True, False]
    assert list(tmp_path.iterdir()) == [good.path]


@pytest.mark.security
def test_a_download_ends_when_its_site_is_revoked(tmp_path: Path) -> None:
    files, own, revoked = HeldFiles(tmp_path), certificates.issue(OURS, OURS.site("a"), **LIFE), set()
    file = files.add(in_memory({"w": np.zeros(32 << 20, np.uint8)}))
    counters = ClientCounters()

    def admits(site: str) -> bool:
        if counters.bytes_up:  # the first chunk is on its way
            revoked.add("b")
        return site not in revoked

    with (
        closing(PeerLink(CONFIG, lambda: own, counters, admits)) as link,
        pytest.raises(TransportError, match="revoked"),
    ):
        download(link.listen(serving(files)), Held(file.digest, file.size))
    assert counters.bytes_up == sealed_size(1 << 20)


@pytest.mark.security
def test_a_site_takes_no_file_and_no_packet_from_a_revoked_one(served: Served, tmp_path: Path) -> None:
    (address, held), inbox, counters = served, Inbox(), ClientCounters()
    inbox.take(wire.Downward(key_card=wire.KeyCard(site="a")), 1)
    assert not inbox.admits("a"), "a restarted site does not know yet"
    inbox.take(wire.Downward(packet=wire.Packet(site="a")), 1)
    revoke = wire.Downward(revoked=wire.Revoked(sites=["a"]))

    def admits(site: str) -> bool:
        if counters.bytes_down:
            inbox.take(revoke, 1)
        return inbox.admits(site)

    link = PeerLink(CONFIG, lambda: B, counters)
    keyring = SimpleNamespace(pair=lambda _: RECEIVING, reporting=nullcontext)
    downloads = PeerDownloads(HeldFiles(tmp_path), link, keyring, SimpleNamespace(admits=admits), relays=True)
    peers = SimpleNamespace(me="b", round=0, ask=lambda *_: SimpleNamespace(meta=address))
    for _ in ("during the download", "before it"):
        with pytest.raises(PeerFailed, match="revoked"):
            downloads.get(held.at("a"), peers)
    assert (counters.bytes_down, list(tmp_path.iterdir())) == (sealed_size(1 << 20), [])
    with pytest.raises(PeerFailed, match="revoked"):
        downloads.post("a", [wire.Packet()], peers)
    inbox.deliver(wire.Packet(site="a"), relayed=False)
    assert not inbox.packets()
