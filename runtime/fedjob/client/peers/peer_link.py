"""Direct connections between the sites of a job.

A site downloads files from another. The listening site admits the job's certificates, so that no one else gets a
file; the downloading site checks the digest, so that no one can give it another. The listening site's own key need
only be that of its address: it is made for this process, and its certificate travels with the address.

Packets of split learning are pushed, so their sender must know who listens. A site signs that certificate with its key
of the job, and the server that passes the address on cannot put its own in its place.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any, Protocol

from ...api.config import SiteConfig, peer_host
from ...errors import IdentityError, TransportError
from ...model.held import Held
from ...telemetry.counters import ClientCounters
from ...transport.objects.chunks import CHUNK_BYTES, Chunk, Range
from ...transport.wire import peer
from ...transport.wire.peer import Find
from ...transport.wire.wire_pb2 import Packet
from ...trust.security import certificates
from ...trust.security.certificates import Credentials
from ...trust.security.spiffe import Identity
from . import sealed_files
from .keyring import Pair

Address = Mapping[str, Any]
Deliver = Callable[[Packet], None]
_CLAIM = "fedjob: this site listens under the CA\n"
_LIFETIME = timedelta(days=3650)  # the key ends with its process


class Link(Protocol):
    """How a site reaches others, and they reach it: `PeerLink`, or one in memory."""

    redial_seconds: float  # least time between two calls of an address that does not answer

    def listen(self, find: Find, deliver: Deliver) -> Address:
        """Serve the files that `find` returns by digest, and take packets; return the address, as JSON values."""

    def download(self, address: Address, digest: str, wanted: Range, challenge: str) -> Iterator[Chunk]:
        """Yield chunks of a file of the site at an address. Raises TransportError, or Gone if it lacks the file."""

    def signed(self, address: Address) -> Address:
        """Return this site's address with a proof that it is this site's, valid as long as its current certificate."""

    def post(self, site: str, address: Address, packets: Sequence[Packet]) -> None:
        """Deliver packets. Raises TransportError, before any is sent if the site has not signed the address."""


def download(link: Link, address: Address, held: Held, pair: Pair) -> Iterator[Chunk]:
    """Yield the chunks of a file in order. After an interruption it resumes, as long as each call brings a chunk.

    Raises TransportError or Untrusted.
    """
    at = 0
    while at < held.size:
        before = at
        challenge = sealed_files.challenge()
        opener = sealed_files.opener(pair, held, challenge)
        try:
            for chunk in link.download(address, held.digest, Range(0, at, held.size), challenge):
                data = opener.chunk(at // CHUNK_BYTES, chunk.data)
                yield Chunk(0, at, b"", data)
                at += len(data)
        except TransportError:
            if at == before:
                raise
        if at == before:
            raise opener.refusal("Truncated", at // CHUNK_BYTES, "and all later ones are missing")


class PeerLink:
    """Implements `Link` over mTLS. credentials: returns the site's current ones. counters: get the bytes.

    admits: returns whether a site of the job may call.
    """

    redial_seconds = 5.0  # a cluster rejects the connections of a new pod until its NetworkPolicies apply

    def __init__(
        self,
        config: SiteConfig,
        credentials: Callable[[], Credentials],
        counters: ClientCounters | None = None,
        admits: Callable[[str], bool] = lambda _: True,
    ) -> None:
        self._config, self._credentials, self._counters = config, credentials, counters or ClientCounters()
        self._admits = admits
        self._server: peer.PeerServer | None = None
        self._channels: dict[str, tuple[tuple[Address, Credentials], peer.PacketChannel]] = {}

    def listen(self, find: Find, deliver: Deliver = lambda _: None) -> Address:
        """See `Link.listen`. Raises TransportError."""
        config, now, host = self._config, datetime.now(UTC), peer_host()
        signer = certificates.create_authority(config.uid, now=now, lifetime=_LIFETIME)
        own = certificates.issue(signer, signer.server(), now=now, lifetime=_LIFETIME, dns_names=[peer.NAME])
        self._server = peer.PeerServer(
            _target(host, config.peer_port or 0),
            lambda: replace(own, ca_pem=self._credentials().ca_pem),
            self._admit,
            find,
            deliver,
            self._sent,
        )
        return {"host": host, "port": self._server.port, "ca": own.ca_pem.decode()}

    def download(self, address: Address, digest: str, wanted: Range, challenge: str) -> Iterator[Chunk]:
        """See `Link.download`."""
        target, ca = _read(address)
        for chunk in peer.fetch(target, replace(self._credentials(), ca_pem=ca), digest, wanted, challenge):
            self._counters.bytes_down += len(chunk.data)
            yield chunk

    def signed(self, address: Address) -> Address:
        """See `Link.signed`."""
        own = self._credentials()
        signature = certificates.signature(own.key_pem, _CLAIM + address["ca"])
        return {**address, "certificate": own.cert_pem.decode(), "signature": signature}

    def post(self, site: str, address: Address, packets: Sequence[Packet]) -> None:
        """See `Link.post`."""
        way = address, self._credentials()
        if site in self._channels and self._channels[site][0] != way:
            self._channels.pop(site)[1].close()
        if site not in self._channels:
            self._channels[site] = way, self._connect(site, *way)
        try:
            self._channels[site][1].post(packets)
        except TransportError:
            self._channels.pop(site)[1].close()  # during its back-off, a retry would fail without a try
            raise
        self._sent(sum(len(packet.data) for packet in packets))

    def _connect(self, site: str, address: Address, own: Credentials) -> peer.PacketChannel:
        target, ca = _read(address)
        if not certificates.is_signed_by(
            Identity(self._config.trust_domain, self._config.uid, site),
            _CLAIM + ca.decode(),
            str(address.get("signature")),
            cert_pem=str(address.get("certificate")).encode(),
            ca_pem=own.ca_pem,
            now=datetime.now(UTC),
        ):
            raise TransportError(f"invalid address: {site} has not signed it")
        return peer.PacketChannel(target, replace(own, ca_pem=ca))

    def close(self) -> None:
        """Stop listening, and close the connections to other sites."""
        for _, channel in self._channels.values():
            channel.close()
        if self._server is not None:
            self._server.close()

    def _admit(self, uri: str | None) -> Identity:
        config = self._config
        caller = certificates.admit(uri, config.uid, config.sites, trust_domain=config.trust_domain)
        if not self._admits(caller.site or ""):
            raise IdentityError(f"the hub has revoked site {caller.site}")
        return caller

    def _sent(self, size: int) -> None:
        self._counters.bytes_up += size


def _read(address: Address) -> tuple[str, bytes]:
    """Return the target and the CA of an address. Raises TransportError."""
    try:
        return _target(address["host"], address["port"]), address["ca"].encode()
    except (KeyError, TypeError, ValueError, AttributeError, OverflowError) as e:
        raise TransportError(f"invalid address: {e!r}") from None


def _target(host: str, port: int) -> str:
    """Return host:port. Only IP addresses pass: gRPC would also take the path of a local socket from another site."""
    address = ipaddress.ip_address(host)
    return f"{address}:{int(port)}" if address.version == 4 else f"[{address}]:{int(port)}"
