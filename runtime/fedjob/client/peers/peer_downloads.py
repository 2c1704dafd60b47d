"""Downloads from other sites, and packets to them: directly where they can be reached, else through the server."""

from __future__ import annotations

import logging
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence

from ...api.v1alpha1.job import SERVER_NAME
from ...errors import CodecError, PeerFailed, StateError, TransportError
from ...model.held import MODEL, Held
from ...transport.objects.chunks import Chunk
from ...transport.objects.tensor_file import TensorFile
from ...transport.wire.status import Gone
from ...transport.wire.wire_pb2 import Packet
from ...workflows.decentralized.holding import LOCATE, RELAY
from ...workflows.decentralized.leader import LOST
from ...workflows.peers import Message, SitePeers
from ..outbound.purposes import Purpose
from . import sealed_files
from .held_files import HeldFiles
from .keyring import Keyring
from .peer_link import Address, Deliver, Link, download
from .sealed_files import Outgoing
from .site_peers import Line

_NO_WAY = "no direct connection, and spec.workflow.options.peers is Direct"
_TRIES = 3  # of each way to a holder
_RETRY_ROUNDS = 10  # after which a site that could not be reached is dialled again
_MANY_RELAYED = 8  # sites; any further one is dialled once, or a leader would exceed `limits.TASKS_OF_A_SITE`
log = logging.getLogger("fedjob")


class PeerDownloads:
    """Gets files into `files`, and serves these.

    link: None if this site makes no direct connections. relays: whether files may pass through the server.
    """

    def __init__(self, files: HeldFiles, link: Link | None, keyring: Keyring, line: Line, *, relays: bool) -> None:
        self._files, self._link, self._keyring, self._line, self._relays = files, link, keyring, line, relays
        self._addresses: dict[str, Address] = {}
        self._relayed_until: dict[str, int] = {}  # a round, by site
        self._received, self._lock = Counter[tuple[str, bool]](), threading.Lock()

    def serve(self, peers: SitePeers, deliver: Deliver) -> None:
        """Answer other sites. A task that is not served is declined, whatever the server asks for."""
        link = self._link
        address = link.listen(self._outgoing, deliver) if link else {}
        peers.serve(
            LOCATE.name, lambda task, _: Message(task.kind, task.round, meta=link.signed(address) if link else {})
        )
        if self._relays:
            peers.serve(RELAY.name, self._relay)

    def received(self) -> list[tuple[str, int, bool]]:
        """Return what has arrived since the last call, as `Header.received`."""
        with self._lock:
            found, self._received = self._received, Counter()
        return [(site, size, relayed) for (site, relayed), size in found.items()]

    def get(self, held: Held, peers: SitePeers) -> TensorFile:
        """Return a file. Raises PeerFailed if none of its holders delivers it, and OSError."""
        self._files.enter(peers.round)
        if found := self._files.find(held.digest):
            return found
        failures = []
        for site in held.holders:
            try:
                if site == peers.me:
                    raise Gone("this site no longer has it")
                self._check(site)
                with self._keyring.reporting():
                    return self._direct(site, held, peers) or self._relayed(site, held, peers)
            except PeerFailed as e:
                failures.append(f"{site}: {e.reason}: {e.message}")
            except (TransportError, StateError, CodecError) as e:
                failures.append(f"{site}: {e}")
        log.warning("cannot get the model %s: %s", held.digest[:12], "; ".join(failures))
        raise PeerFailed(peers.me, LOST, "; ".join(failures))

    def post(self, site: str, packets: Sequence[Packet], peers: SitePeers) -> bool:
        """Send packets directly; return False if they have to be relayed. Raises PeerFailed or TransportError."""

        def call(link: Link, address: Address) -> bool:
            link.post(site, address, packets)
            return True

        self._check(site)
        if not ((sent := self._reach(site, peers, call)) or self._relays):
            raise TransportError(_NO_WAY)
        return bool(sent)

    def count(self, site: str, size_bytes: int, relayed: bool) -> None:
        """Record that tensors have arrived from a site."""
        with self._lock:
            self._received[site, relayed] += size_bytes

    def _direct(self, site: str, held: Held, peers: SitePeers) -> TensorFile | None:
        def chunks(link: Link, address: Address) -> Iterator[Chunk]:
            for chunk in download(link, address, held, self._keyring.pair(site)):
                self._check(site)
                yield chunk

        file = self._reach(site, peers, lambda link, at: self._files.receive(held.digest, chunks(link, at)))
        return file and self._count(site, file, False)

    def _check(self, site: str) -> None:
        if not self._line.admits(site):
            raise PeerFailed(site, "PeerLost", "the hub has revoked the site")

    def _reach[T](self, site: str, peers: SitePeers, call: Callable[[Link, Address], T]) -> T | None:
        """Return the result of a call to a site; None if it cannot be reached. The server waits for one that restarts."""
        if self._link is None or (self._relays and peers.round < self._relayed_until.get(site, 0)):
            return None
        why, due = "it does not listen", 0.0
        relayed = sum(peers.round < until for until in self._relayed_until.copy().values())
        tries = 1 if self._relays and relayed >= _MANY_RELAYED else _TRIES
        for _ in range(tries + (site in self._addresses)):  # a known address may be that of a former process
            if not (address := self._addresses.get(site)):
                time.sleep(max(due - time.monotonic(), 0.0))
                address = peers.ask(site, Message(LOCATE.name, peers.round)).meta
                due = time.monotonic() + self._link.redial_seconds
            if not address:
                break
            self._addresses[site] = address
            try:
                return call(self._link, address)
            except Gone:
                raise
            except TransportError as e:
                why = str(e)
                self._addresses.pop(site, None)
        log.warning("no direct connection to %s: %s", site, why)
        self._relayed_until[site] = peers.round + _RETRY_ROUNDS
        return None

    def _relayed(self, site: str, held: Held, peers: SitePeers) -> TensorFile:
        if not self._relays:
            raise TransportError(_NO_WAY)
        for _ in range(_TRIES):
            challenge = sealed_files.challenge()
            try:
                task = Message(RELAY.name, peers.round, meta={"challenge": challenge}, held={MODEL: held})
                sent = peers.ask(site, task).parts["file"]
            except Gone:
                continue  # the server has restarted
            self._check(site)
            opener = sealed_files.opener(self._keyring.pair(site), held, challenge)
            chunks = sealed_files.opened(sent, opener, site)
            return self._count(site, self._files.receive(held.digest, chunks), True)
        raise TransportError("the server lost the file")

    def _relay(self, task: Message, peers: SitePeers) -> Message:
        if task.sender == SERVER_NAME:
            raise PeerFailed(peers.me, "NotAllowed", "only another site may ask for a held file")
        if (file := self._outgoing(task.held[MODEL].digest, task.sender, str(task.meta.get("challenge", "")))) is None:
            raise PeerFailed(peers.me, LOST, "this site does not hold the file")
        return Message(task.kind, task.round, {"file": file.tree()})

    def _outgoing(self, digest: str, site: str, challenge: str) -> Outgoing | None:
        """Return a file as a site gets it. Raises PeerFailed."""
        if (file := self._files.find(digest)) is None:
            return None
        with self._keyring.reporting():
            pair = self._keyring.pair(site)
        self._line.release(Purpose.PEER_MODEL, site, self._files.round, digest, file.size)
        return Outgoing(file, pair, challenge, self._files.doubt)

    def _count(self, site: str, file: TensorFile, relayed: bool) -> TensorFile:
        self.count(site, file.size, relayed)
        return file
