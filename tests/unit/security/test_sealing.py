"""Sealed messages: what opens, and the name of each refusal."""

import pytest
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from fedjob.transport.objects import chunks
from fedjob.trust.security import cards, sealing
from fedjob.trust.security.sealing import CHUNK_BYTES, RECORD_BYTES, Route, Untrusted, pair_key, seal, unseal

pytestmark = pytest.mark.security
PRIVATE = {site: site.encode() * 32 for site in "abc"}
A, B, C = (cards.unsigned(site, "job", key) for site, key in PRIVATE.items())
KEY, ROUTE = pair_key(PRIVATE["a"], B), Route(A, B, ("file", 1))
DATA = bytes(range(256)) * 9000
SEALED = seal(KEY, ROUTE, DATA)
FIRST, SECOND, THIRD = (SEALED[at : at + RECORD_BYTES] for at in range(0, len(SEALED), RECORD_BYTES))


@pytest.mark.parametrize("size", [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, 2 * CHUNK_BYTES])
def test_the_receiver_opens_any_size(size):
    sealed = seal(KEY, ROUTE, DATA[:size])
    assert (len(sealed), unseal(pair_key(PRIVATE["b"], A), ROUTE, sealed)) == (sealing.sealed_size(size), DATA[:size])
    assert CHUNK_BYTES == chunks.CHUNK_BYTES


def test_a_record_is_what_the_protocol_page_says():
    def hkdf(secret, salt, info):
        return HKDF(hashes.SHA256(), 32, salt, b"fedjob sealing 1\n" + info).derive(secret)

    a, b = (X25519PrivateKey.from_private_bytes(PRIVATE[site]) for site in "ab")
    route = f'[["job", "a", "{A.key}"], ["job", "b", "{B.key}"]]\n["file", 1]'.encode()
    key = hkdf(hkdf(b.exchange(a.public_key()), None, b"pair"), SECOND[8:40], route)
    assert AESGCM(key).decrypt((1).to_bytes(12), SECOND[68:], SECOND[:68]) == DATA[CHUNK_BYTES : 2 * CHUNK_BYTES]


def test_no_two_messages_share_a_key():
    assert seal(KEY, ROUTE, DATA[:64])[68:-16] != seal(KEY, ROUTE, DATA[:64])[68:-16]


@pytest.mark.parametrize(
    ("reason", "tampered"),
    [
        ("Altered", lambda: FIRST + SECOND[:500] + bytes([SECOND[500] ^ 1]) + SECOND[501:] + THIRD),
        ("Altered", lambda: SEALED + b"x"),
        ("Altered", lambda: seal(KEY, ROUTE, DATA[:CHUNK_BYTES]) + b"x"),
        ("Altered", lambda: DATA),
        ("Altered", lambda: FIRST[:60] + CHUNK_BYTES.to_bytes(8, "little") + FIRST[68:]),
        ("Altered", lambda: FIRST + FIRST[:56] + SECOND[56:60] + FIRST[60:] + THIRD),
        ("Altered", lambda: seal(pair_key(PRIVATE["c"], B), ROUTE, DATA)),
        ("Reordered", lambda: SECOND + FIRST + THIRD),
        ("Reordered", lambda: FIRST + FIRST + THIRD),
        ("Truncated", lambda: FIRST + SECOND),
        ("Truncated", lambda: SEALED[:-1]),
        ("Truncated", lambda: b""),
        ("Replayed", lambda: seal(KEY, Route(A, B, ("file", 0)), DATA)),
        ("Replayed", lambda: FIRST + seal(KEY, ROUTE, DATA)[RECORD_BYTES:]),
        ("Misaddressed", lambda: seal(KEY, Route(A, C, ROUTE.subject), DATA)),
        ("Misaddressed", lambda: seal(KEY, Route(B, A, ROUTE.subject), DATA)),
    ],
)
def test_what_is_tampered_with_is_refused_by_name(reason, tampered):
    with pytest.raises(Untrusted) as caught:
        unseal(KEY, ROUTE, tampered())
    assert (caught.value.peer, caught.value.reason) == ("a", reason)


def test_the_route_is_bound_to_the_key_and_not_only_compared():
    other = seal(KEY, Route(A, B, ("file", 0)), b"old")
    with pytest.raises(Untrusted, match="Altered"):
        unseal(KEY, ROUTE, other[:40] + SEALED[40:56] + other[56:])


def test_a_message_of_another_size_than_announced_is_refused_at_its_first_chunk():
    with pytest.raises(Untrusted, match=f"Altered: .* expected {CHUNK_BYTES}"):
        sealing.Opener(KEY, ROUTE, CHUNK_BYTES).chunk(0, FIRST)


def test_a_key_of_small_order_is_refused():
    with pytest.raises(Untrusted, match="UntrustedKey"):
        pair_key(PRIVATE["a"], cards.Card("b", "job", "00" * 32))
