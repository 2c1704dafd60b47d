"""Envelopes: a header and tensors, sealed once for any number of sites.

An envelope is a tensor file of bytes. `sealed` is the content under a random key. `to/SITE` is that key, sealed for a
receiver together with the digest of `sealed`, so that one receiver cannot forge the content for another. `from` is the
sender's introduction, as the sender may be gone when the envelope is opened.
"""

from __future__ import annotations

import json
import secrets
import tempfile
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from itertools import accumulate
from pathlib import Path

from blake3 import blake3

from ...api.limits import ANSWER_TEXT, CARD_BYTES
from ...base.files import read_at
from ...errors import CodecError
from ...tensors.dtypes import Bytes
from ...tensors.safetensors import Encoder, Layout, TensorSpec
from ...tensors.tree import Tree, from_reader
from ...trust.security.cards import Card
from ...trust.security.sealing import OVERHEAD_BYTES, Opener, Read, Route, Sealer, Untrusted, seal, unseal
from .keyring import Keyring, Pair
from .sealed_files import SEALED, bytes_of

Subject = tuple[str | int, ...]
Piece = tuple[Read, int]  # a reader, and the number of its bytes
_FROM, _TO = "from", "to/"
_KEY_BYTES = 32
_WRAPPED_BYTES = 2 * _KEY_BYTES + OVERHEAD_BYTES
_CONTENTS_BYTES = 8 * ANSWER_TEXT.value  # a header within JSON, and the names of parts


@dataclass(frozen=True)
class Content:
    """What an envelope holds. parts: the bytes of each tensor file."""

    header: str
    parts: Mapping[str, Piece]

    def trees(self) -> dict[str, Tree]:
        """Return the parts as trees. Raises CodecError."""
        return {name: _tree(*piece) for name, piece in self.parts.items()}


def sealed(content: Content, pairs: Iterable[Pair], subject: Subject, keyring: Keyring, folder: Path) -> Encoder:
    """Return the envelope for the other site of each pair. Its bytes are in a file: tensors are read only once."""
    contents = json.dumps([content.header, {name: size for name, (_, size) in content.parts.items()}]).encode()
    read, size = _joined([_piece(len(contents).to_bytes(4) + contents), *content.parts.values()])
    key, digest = secrets.token_bytes(_KEY_BYTES), blake3()
    body = _spooled(Sealer(key, _to_all(keyring.card, subject), size).records(read), folder, digest.update)
    pieces = {_FROM: _piece(keyring.introduction()), SEALED: body}
    pieces |= {_TO + pair.other.site: _piece(seal(*pair.outgoing(*subject), key + digest.digest())) for pair in pairs}
    stops = accumulate(length for _, length in pieces.values())
    specs = [
        TensorSpec(name, "U8", (n,), stop - n, stop) for (name, (_, n)), stop in zip(pieces.items(), stops, strict=True)
    ]
    return Encoder(Layout(tuple(specs)), tuple((spec, pieces[spec.name][0]) for spec in specs))


def opened(envelope: Tree, sender: str, subject: Subject, keyring: Keyring, folder: Path) -> Content:
    """Return the content of an envelope, once all of it is verified. Raises Untrusted, or CodecError."""
    own = _TO + keyring.card.site
    if own not in envelope.layout.by_name:
        raise Untrusted(sender, "Misaddressed", "the message is for other sites, or this one had not connected yet")
    pair = keyring.sender(sender, _small(envelope, _FROM, sender, CARD_BYTES.value))
    wrapped = unseal(*pair.incoming(*subject), _small(envelope, own, sender, _WRAPPED_BYTES))
    (source, length), digest = bytes_of(envelope, SEALED, sender), blake3()

    def hashed(start: int, stop: int) -> Bytes:
        digest.update(data := source(start, stop))
        return data

    read, size = _spooled(Opener(wrapped[:_KEY_BYTES], _to_all(pair.other, subject)).chunks(hashed, length), folder)
    if digest.digest() != wrapped[_KEY_BYTES:]:
        raise Untrusted(sender, "Altered", "another receiver has replaced the content of the message")
    return read_content(read, size)


def read_content(read: Read, size: int) -> Content:
    """Parse the plaintext of an envelope, which a faulty site may have made. Raises CodecError."""
    at = 4 + int.from_bytes(read(0, min(4, size)))
    try:
        header, sizes = json.loads(bytes(read(4, min(at, size, _CONTENTS_BYTES))))
        stops = list(accumulate(sizes.values(), initial=at))
        if not (
            isinstance(header, str) and all(type(n) is int and n > 0 for n in sizes.values()) and stops[-1] == size
        ):
            raise ValueError("its parts do not fill it")
    except (ValueError, TypeError, AttributeError, RecursionError) as e:
        raise CodecError(f"invalid encrypted message: {e}") from None
    return Content(
        header, {name: _within(read, start, n) for (name, n), start in zip(sizes.items(), stops, strict=False)}
    )


def _to_all(sender: Card, subject: Subject) -> Route:
    return Route(sender, sender, subject)


def _small(envelope: Tree, name: str, sender: str, most_bytes: int) -> bytes:
    read, length = bytes_of(envelope, name, sender)
    return bytes(read(0, min(length, most_bytes + 1)))


def _piece(data: bytes) -> Piece:
    return lambda start, stop: data[start:stop], len(data)


def _within(read: Read, offset: int, size: int) -> Piece:
    return lambda start, stop: read(offset + min(start, size), offset + min(stop, size)), size


def _joined(pieces: list[Piece]) -> Piece:
    starts = list(accumulate((size for _, size in pieces), initial=0))

    def read(start: int, stop: int) -> bytes:
        spans = (
            (source, max(start - at, 0), min(stop - at, n)) for (source, n), at in zip(pieces, starts, strict=False)
        )
        return b"".join(source(a, b) for source, a, b in spans if a < b)

    return read, starts[-1]


def _spooled(chunks: Iterable[bytes], folder: Path, see: Callable[[bytes], object] = lambda _: None) -> Piece:
    """Write chunks to a file without a name, which is closed when its reader is dropped."""
    folder.mkdir(parents=True, exist_ok=True)
    file = tempfile.TemporaryFile(dir=folder)  # noqa: SIM115
    for chunk in chunks:
        see(chunk)
        file.write(chunk)
    file.flush()
    return lambda start, stop: read_at(file.fileno(), max(stop - start, 0), start), file.tell()


def _tree(read: Read, size: int) -> Tree:
    tree = from_reader(lambda start, count: read(start, start + count))
    if tree.layout.size != size:
        raise CodecError(f"{size} bytes, but the header says {tree.layout.size}")
    return tree
