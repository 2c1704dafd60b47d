"""A real client and server in one process, with a line between them that can be slow or faulty."""

import asyncio
import contextlib
import threading
from datetime import UTC, datetime, timedelta

import grpc
import numpy as np

from fedjob.api import FedAvg
from fedjob.client import messages
from fedjob.client.connection import ServerConnection
from fedjob.model.header import Header
from fedjob.server.rounds.coordinator import Coordinator
from fedjob.server.rounds.limits import Limits
from fedjob.tensors.safetensors import Decoder, flatten
from fedjob.transport.objects.chunks import CHUNK_BYTES
from fedjob.transport.objects.tensor_file import write_values
from fedjob.transport.wire.options import SERVICE
from fedjob.trust.security import certificates
from fedjob.workflows import fedavg, trees
from harness.chaos.proxy import Line
from harness.patience import PATIENCE_SECONDS, wait_until

ELEMENTS = 6 * CHUNK_BYTES


class Proxy(Line):
    """A line that can be an HTTP proxy, and can refuse or ignore all but some connections."""

    http, most, hangs = False, float("inf"), False

    async def _carry(self, connection):
        loop, near = asyncio.get_running_loop(), connection.sinks["down"]
        self.most -= 1
        if self.most < 0:
            with near, contextlib.ExitStack() as stack:
                stack.callback(self._connections.discard, connection)
                return await asyncio.sleep(1000 if self.hangs else 0)
        if self.http:
            assert (await loop.sock_recv(near, 4096)).startswith(b"CONNECT hub.invalid:443 ")
            await loop.sock_sendall(near, b"HTTP/1.0 200 OK\r\n\r\n")
        return await super()._carry(connection)


class LinedJob:
    """A round of FedAvg with the sites a to i, of which a is enough."""

    def __init__(self, folder, serving, stack, elements=ELEMENTS):
        self._valid = {"now": datetime.now(UTC), "lifetime": timedelta(hours=1)}
        self._authority, self._stack = certificates.create_authority("c0ffee", **self._valid), stack
        self.values = np.arange(elements, dtype=np.float32)
        self.file, self.means = write_values(folder / "model", {"w": self.values}), []
        self.coordinator = Coordinator("abcdefghi", frozenset(), Limits(600.0, 0.0, 600.0, 0.0, 600.0), folder)
        self.address = stack.enter_context(serving(self.coordinator, folder, self._authority))
        self.line = Proxy(lambda: ("127.0.0.1", int(self.address.rpartition(":")[2])))
        self.line.latency = 0.02
        over = threading.Event()

        async def forward():
            async with self.line.listening():
                await asyncio.to_thread(over.wait)

        (thread := threading.Thread(target=asyncio.run, args=(forward(),))).start()
        stack.callback(thread.join)
        stack.callback(over.set)
        wait_until(lambda: self.line.port)

    def _credentials(self, site):
        return certificates.issue(self._authority, self._authority.site(site), **self._valid)

    def connect(self, site, address, proxy=""):
        """Return a new connection of a site."""
        connection = ServerConnection(address, "localhost", self._credentials(site), 1, 600.0, proxy=proxy)
        self._stack.callback(connection.close)
        return connection

    def join(self):
        """Connect site a through the line, and start the round."""
        line = f"127.0.0.1:{self.line.port}"
        address, proxy = ("hub.invalid:443", f"http://{line}") if self.line.http else (line, "")
        self.site = self.connect("a", address, proxy)
        wait_until(self.site.is_connected)
        states = fedavg.server(self.coordinator, fedavg.start(self.file), FedAvg(rounds=1, quorum=1, close="Quorum"))
        means = (trees.array(state.model, "w") for state in states)
        threading.Thread(target=self.means.extend, args=(means,), daemon=True).start()
        self.task = self.site.next_task(PATIENCE_SECONDS)
        self.result = messages.announce(
            self.task, Header(base=self.file.digest), {"params": flatten({"w": self.values + 1})}
        )

    def receive(self, kept=None):
        """Download the model, and check it."""
        decoder = Decoder({"w": "numpy"})
        self.site.fetch(self.task.parts[0], decoder.write_at, kept)
        assert np.array_equal(decoder.tree()["w"], self.values)

    def send(self):
        """Upload the result, and check the round's mean."""
        assert self.site.submit(*self.result).accepted
        assert np.array_equal(wait_until(lambda: self.means)[0], self.values + 1)

    def call(self, site, name):
        """Return a method on a direct connection of its own."""
        own = self._credentials(site)
        tls = grpc.ssl_channel_credentials(own.ca_pem, own.key_pem, own.cert_pem)
        options = {"ssl_target_name_override": "localhost", "enable_http_proxy": 0, "use_local_subchannel_pool": 1}
        options["http2.bdp_probe"] = 0  # else gRPC takes chunks that nobody reads
        channel = grpc.secure_channel(self.address, tls, [(f"grpc.{key}", value) for key, value in options.items()])
        return self._stack.enter_context(channel).stream_stream(f"/{SERVICE}/{name}")

    def kept_open(self, *first):
        """Yield messages, and then keep their call open."""
        self._stack.callback((over := threading.Event()).set)
        yield from first
        over.wait()
