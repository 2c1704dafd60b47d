"""End-to-end encryption between two sites: X25519, HKDF-SHA256 and AES-256-GCM, chunk by chunk.

A sealed message is a sequence of records, one for each chunk of its plaintext::

    magic | salt | parties | subject | index | size | ciphertext | tag
      8      32       8         8        4       8     ≤ 1 MiB     16

The key of a message is derived from the sites' pair key, its random salt and its route; a record's nonce is its index.
The fields before the ciphertext are authenticated. They are in the clear so that a refusal can name its cause, and so
that each record opens by itself: a transfer resumes at any chunk, also under a new salt.
"""

from __future__ import annotations

import hashlib
import json
import secrets
import struct
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from ...errors import PeerFailed
from .cards import Card

Bytes = bytes | bytearray | memoryview
Read = Callable[[int, int], Bytes]  # returns the bytes [start, stop)
CHUNK_BYTES = 1 << 20
_MAGIC = b"fjseal01"  # too large a number to begin a tensor file
_HEAD = struct.Struct("<8s32s8s8sIQ")
OVERHEAD_BYTES = _HEAD.size + 16
RECORD_BYTES = CHUNK_BYTES + OVERHEAD_BYTES


class Untrusted(PeerFailed):
    """What came from another site, or its key, is refused.

    reason: Altered, Reordered, Truncated, Replayed, Misaddressed or UntrustedKey.
    """


@dataclass(frozen=True)
class Route:
    """What a message is bound to. subject: JSON values that tell it from all others between these sites."""

    sender: Card
    receiver: Card
    subject: tuple[str | int, ...]

    def encoded(self) -> tuple[bytes, bytes]:
        """Return the parties and the subject, each without ambiguity."""
        parties = [[card.job, card.site, card.key] for card in (self.sender, self.receiver)]
        return json.dumps(parties).encode(), json.dumps(self.subject).encode()


def derived(secret: bytes, purpose: bytes, salt: bytes | None = None) -> bytes:
    """Return 32 bytes that depend on a secret and a purpose."""
    return HKDF(hashes.SHA256(), 32, salt, b"fedjob sealing 1\n" + purpose).derive(secret)


def pair_key(private_key: bytes, other: Card) -> bytes:
    """Return the secret that this site shares with another. Raises Untrusted for a key of small order."""
    try:
        public = X25519PublicKey.from_public_bytes(bytes.fromhex(other.key))
        return derived(X25519PrivateKey.from_private_bytes(private_key).exchange(public), b"pair")
    except ValueError:
        raise Untrusted(other.site, "UntrustedKey", "its key is no valid X25519 key") from None


def chunk_count(size_bytes: int) -> int:
    """Return the number of records of a plaintext. An empty one has a record too, so that it is authenticated."""
    return max(-(-size_bytes // CHUNK_BYTES), 1)


def sealed_size(size_bytes: int) -> int:
    """Return the size of a sealed plaintext."""
    return size_bytes + chunk_count(size_bytes) * OVERHEAD_BYTES


class _Cipher:
    def __init__(self, key: bytes, route: Route) -> None:
        self._key, self._route = key, route
        self._bound = route.encoded()
        self._parties, self._subject = (hashlib.sha256(each).digest()[:8] for each in self._bound)

    def _for(self, salt: bytes) -> AESGCM:
        return AESGCM(derived(self._key, b"\n".join(self._bound), salt))


class Sealer(_Cipher):
    """Seals one message of `size_bytes`. A chunk that is sealed again must have the same bytes: its nonce is the same."""

    def __init__(self, key: bytes, route: Route, size_bytes: int) -> None:
        super().__init__(key, route)
        self._salt, self._size = secrets.token_bytes(32), size_bytes
        self._cipher = self._for(self._salt)

    def record(self, index: int, chunk: Bytes) -> bytes:
        """Return the record of a chunk."""
        head = _HEAD.pack(_MAGIC, self._salt, self._parties, self._subject, index, self._size)
        return head + self._cipher.encrypt(index.to_bytes(12), chunk, head)

    def records(self, read: Read) -> Iterator[bytes]:
        """Yield all records of the plaintext, which is read once."""
        for index in range(chunk_count(self._size)):
            yield self.record(index, read(index * CHUNK_BYTES, min((index + 1) * CHUNK_BYTES, self._size)))


class Opener(_Cipher):
    """Opens the records that one `Sealer` has made. size_bytes: of the plaintext; None: as the first record says."""

    def __init__(self, key: bytes, route: Route, size_bytes: int | None = None) -> None:
        super().__init__(key, route)
        self._size, self._salt = size_bytes, b""
        self._cipher: AESGCM | None = None

    def chunk(self, index: int, record: Bytes) -> bytes:
        """Return the chunk that belongs at an index. Raises Untrusted."""
        if len(record) < OVERHEAD_BYTES:
            raise self.refusal("Truncated", index, f"has only {len(record)} bytes")
        magic, salt, parties, subject, found, size = _HEAD.unpack_from(record)
        if magic != _MAGIC:
            raise self.refusal("Altered", index, "is not encrypted")
        if parties != self._parties:
            raise self.refusal("Misaddressed", index, "was encrypted by or for another site, key or job")
        if subject != self._subject or salt != (self._salt or salt):
            raise self.refusal("Replayed", index, "belongs to another transfer")
        if found != index:
            raise self.refusal("Reordered", index, f"has the index {found}")
        if size != (size if self._size is None else self._size):
            raise self.refusal("Altered", index, f"is of a message of {size} bytes, expected {self._size}")
        if len(record) - OVERHEAD_BYTES < (expected := min(size - index * CHUNK_BYTES, CHUNK_BYTES)):
            raise self.refusal("Truncated", index, f"has {len(record) - OVERHEAD_BYTES} of {expected} bytes")
        cipher, view = self._cipher or self._for(salt), memoryview(record)
        try:
            chunk = cipher.decrypt(index.to_bytes(12), view[_HEAD.size :], view[: _HEAD.size])
        except InvalidTag:
            raise self.refusal("Altered", index, "fails its authentication") from None
        self._size, self._salt, self._cipher = size, salt, cipher
        return chunk

    def chunks(self, read: Read, length: int) -> Iterator[bytes]:
        """Yield the chunks of a whole sealed message of `length` bytes. Raises Untrusted, possibly after some."""
        index = 0
        while index < chunk_count(self._size or 0):
            yield self.chunk(index, read(min(index * RECORD_BYTES, length), min((index + 1) * RECORD_BYTES, length)))
            index += 1
        if length > sealed_size(self._size or 0):
            raise self.refusal("Altered", index, "follows the last one")

    def refusal(self, reason: str, index: int, what: str) -> Untrusted:
        """Return the error about a chunk of this message."""
        return Untrusted(self._route.sender.site, reason, f"chunk {index} {what}")


def seal(key: bytes, route: Route, data: bytes) -> bytes:
    """Seal a message that is in memory."""
    view = memoryview(data)
    return b"".join(Sealer(key, route, len(data)).records(lambda start, stop: view[start:stop]))


def unseal(key: bytes, route: Route, data: Bytes) -> bytes:
    """Open a message that is in memory. Raises Untrusted."""
    view = memoryview(data)
    return b"".join(Opener(key, route).chunks(lambda start, stop: view[start:stop], len(data)))
