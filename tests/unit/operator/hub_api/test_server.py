"""The hub's endpoint over real TLS: its certificate and its trust follow the CA without a restart."""

from __future__ import annotations

import asyncio
import http.client
import socket
import ssl
import time
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from fedjob.api.config import Report
from fedjob.server.hub_reporter import push
from fedjob.telemetry.records import JobRef, Status
from fedjob.trust.security import certificates
from fedjob.trust.security.tls import client_context
from fedjob_operator.ca import pki
from fedjob_operator.hub_api.server import Endpoint
from fedjob_operator.kube.client import ApiServer
from fedjob_operator.telemetry.metrics import Metrics

UID = "uid-1"
HOUR = timedelta(hours=1)


class Hub:
    """An endpoint with a CA that the test rotates. Reports never reach the API server, as each names another job."""

    def __init__(self, folder: Path) -> None:
        self.authority = pki.create("fedjob.local", datetime.now(UTC), 24 * HOUR)
        self.folder = folder
        metrics = Metrics()
        free = ApiServer(metrics, may_write=lambda: None)
        self.endpoint = Endpoint(
            free, metrics, lambda: self.authority, "hub.test", "fedjob.local", HOUR, time.monotonic
        )
        self.port = 0

    def turn(self, step: Callable[[pki.Authority], pki.Authority]) -> None:
        """Take a step of a CA rotation."""
        self.authority = step(self.authority)
        self.endpoint.renew()

    async def report(self, by: pki.Authority) -> str:
        """Report as a server with a certificate from this CA. Return the hub's response, or the connection's error."""
        made = by.issue(UID, None, ("server.test",), datetime.now(UTC), HOUR)
        certificates.write(made, self.folder)
        where = Report(
            url=f"https://127.0.0.1:{self.port}/v1alpha1/namespaces/n/federatedjobs/j/progress", server_name="hub.test"
        )
        try:
            await asyncio.to_thread(push, where, self.folder, Status(job=JobRef("j", "another", 1)))
        except (OSError, ValueError) as e:
            return str(e)
        raise AssertionError("the hub accepted the report of another job")


def with_hub(folder: Path, test: Callable[[Hub], Awaitable[None]]) -> None:
    async def run() -> None:
        hub = Hub(folder)
        hub.port = await hub.endpoint.serve(0, "127.0.0.1")
        await test(hub)

    asyncio.run(run())


HEARD = "the hub refused the report: 403"


def test_the_endpoint_follows_a_ca_rotation(tmp_path: Path) -> None:
    async def rotation(hub: Hub) -> None:
        first = hub.authority
        assert HEARD in await hub.report(first)
        hub.turn(lambda a: pki.introduce(a, pki.new_signer("fedjob.local", datetime.now(UTC), 24 * HOUR)))
        introduced = hub.authority
        for late in (first, introduced):
            assert HEARD in await hub.report(late)
        hub.turn(pki.sign)
        signing = hub.authority
        for late in (introduced, signing):
            assert HEARD in await hub.report(late)
        assert "verify failed" in await hub.report(first), "a server that trusts only the old CA, which does not happen"
        hub.turn(pki.drop)
        assert HEARD in await hub.report(hub.authority)
        # A server that still trusts the hub, but has a certificate from the old CA: the hub closes the connection.
        old = pki.Authority("fedjob.local", introduced.current, introduced.next)
        assert HEARD not in await hub.report(old)
        assert "verify failed" not in await hub.report(old)

    with_hub(tmp_path, rotation)


def test_the_next_handshake_uses_a_renewed_certificate(tmp_path: Path) -> None:
    async def renewal(hub: Hub) -> None:
        shown = [await asyncio.to_thread(certificate_of, hub)]
        hub.endpoint.renew()
        shown.append(await asyncio.to_thread(certificate_of, hub))
        assert shown[0] != shown[1]
        assert hub.endpoint.metrics.ends["hub"] > time.time()

    with_hub(tmp_path, renewal)


def certificate_of(hub: Hub) -> bytes:
    context = client_context(hub.authority.issue(UID, None, ("server.test",), datetime.now(UTC), HOUR))
    with (
        socket.create_connection(("127.0.0.1", hub.port), 10) as plain,
        context.wrap_socket(plain, server_hostname="hub.test") as tls,
    ):
        return tls.getpeercert(binary_form=True) or b""


def test_a_client_without_a_certificate_is_rejected(tmp_path: Path) -> None:
    def call(port: int) -> None:
        context = ssl.create_default_context()
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        connection = http.client.HTTPSConnection("127.0.0.1", port, context=context, timeout=10)
        connection.request("PUT", "/v1alpha1/namespaces/n/federatedjobs/j/progress", "{}")
        connection.getresponse()

    async def refusal(hub: Hub) -> None:
        hub.endpoint.renew()
        with pytest.raises((OSError, http.client.HTTPException)):
            await asyncio.to_thread(call, hub.port)

    with_hub(tmp_path, refusal)
